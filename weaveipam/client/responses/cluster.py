"""
The response types under `/v1/cluster`, for which the daemon queries other members.

The docstrings become the descriptions in `openapi.json`. `$endings` and `$ended_max` are placeholders, which
`tools/openapi` fills in.
"""

from typing import Annotated, NotRequired, TypedDict

from weaveipam.client.responses.allocations import (
    Allocation,
    Finding,
    Released,
)
from weaveipam.client.responses.common import (
    Family,
    Identity,
    MemberState,
    OneOf,
    Time,
)
from weaveipam.client.responses.state import (
    Problem,
)


class SilentMember(Identity):
    """A member that did not respond."""

    state: MemberState
    """The member's state, as seen by this daemon."""
    seconds_in_state: float | None
    """How long the member has been in this state. 0 or null if unknown."""
    why: str
    """Why there is no response."""
    earlier: bool
    """Whether this is an earlier identity of a daemon that may still be running."""
    closed: bool
    """Whether the member's removal is decided, but is waiting for other members."""
    advice: str
    """For a dead member, the ways to resolve the problem, followed by a command."""


class ClusterFinding(Finding):
    """The result of looking up an address, a key or a pod on all members."""

    found: list[Allocation]
    """The matching allocations of all members."""
    unanswered: list[SilentMember]
    """The members that did not respond. If the list is empty, the result is complete."""


class HistoryEntry(TypedDict):
    """A current or past allocation of a member."""

    allocation: Allocation
    """The allocation, including `node`."""
    until: Time | None
    """When the allocation ended, by the clock of its host. Null if it still exists."""
    ended: str | None
    """Why the allocation ended: $endings. Later releases may add reasons."""


class MemberHistory(Identity):
    """How far back a member's history reaches."""

    since: Time
    """The history contains all allocations that ended after this time."""


class HistoryGap(TypedDict):
    """A reason why entries may be missing from the requested time."""

    reason: str
    """`unanswered`, `departed` (left or removed) or `not-recorded`. Later releases may add reasons."""
    nodes: list[str]
    """The nodes whose entries may be missing."""
    until: Time | None
    """For `not-recorded`: the time from which the history of all these nodes is complete."""
    detail: str
    """A human-readable explanation."""


class History(TypedDict):
    """Current and past allocations."""

    entries: list[HistoryEntry]
    """The current allocations, followed by up to $ended_max past ones, newest first."""
    more: bool
    """Whether older entries were omitted. To get them, request an earlier time."""
    members: list[MemberHistory]
    """The members that responded."""
    unanswered: list[SilentMember]
    """The members that did not respond, and whose entries are therefore missing."""
    address: str | None
    """The address that was searched for, or null if the subject was treated as a name."""
    gaps: list[HistoryGap]
    """Why entries may be missing. If the list is empty, the history of the requested time is complete."""
    why_empty: str | None
    """A human-readable explanation if there are no entries."""


class ClusterAllocations(TypedDict):
    """The allocations of all members."""

    allocations: list[Allocation]
    """The allocations, each including `node`."""
    unanswered: list[SilentMember]
    """The members that did not respond. If the list is empty, the result is complete."""


class ClusterReleased(Released):
    """The allocations that a member released."""

    unanswered: list[SilentMember]
    """The members that did not respond. If the list is empty, the result is complete."""


class RefusedClaim(TypedDict):
    """A claim that the member has rejected."""

    index: int
    """The claim's zero-based position in the request."""
    type: str
    """The type of the error, as in a problem document."""
    detail: str
    """A human-readable explanation of the error."""


class Restored(TypedDict):
    """The result of restoring allocations on a member."""

    refused: list[RefusedClaim]
    """The rejected claims. All other claims succeeded, unless the member is in `unanswered`."""
    unanswered: list[SilentMember]
    """The members that did not respond."""


class Pledge(Identity):
    """A member's promise to serve only the Service controller from some ranges."""

    ranges: list[str]
    """The ranges of the Service pools. Empty if the member runs outside Kubernetes."""
    shared: list[str]
    """The pools that the promise excludes, because other clients use them or have requested them."""


class PoolShare(Identity):
    """The addresses of a pool that one member owns."""

    owned: int
    """The number of addresses that the member owns."""
    used: int
    """The number of allocated addresses."""
    cooling: int
    """The number of released addresses that are in their cooldown."""
    free: int
    """The number of addresses that are available to any request."""
    refill_below: int
    """The member requests more addresses when it has fewer free ones than this. 0 means never."""


class ClusterPool(TypedDict):
    """The cluster-wide usage of a pool in one address family."""

    name: str
    """The name of the pool."""
    family: Family
    """The address family."""
    size: int
    """The number of allocatable addresses in the whole cluster."""
    used: int
    """The number of allocated addresses."""
    cooling: int
    """The number of released addresses that are in their cooldown."""
    free: int
    """The number of addresses that are available to any request."""
    set_apart: int
    """The number of addresses that are reserved, are gateways, or are withheld because of a conflict."""
    reserved: int
    """The number of addresses in `size` that a request must specify by address or by name."""
    unreachable: int
    """
    The number of addresses whose owner did not respond, or that are being transferred. In a pool that only
    Services use, the addresses of such an owner count as used or free instead.
    """
    nodes: list[PoolShare]
    """The members that own a part of the pool."""


class ClusterPools(TypedDict):
    """The cluster-wide usage of all pools."""

    pools: list[ClusterPool]
    """One entry for each pool and address family."""
    unanswered: list[SilentMember]
    """The members that did not respond. If the list is empty, the result is complete."""


class ClusterProblem(Problem):
    """A problem of the cluster, and what it affects."""

    nodes: list[str]
    """The affected nodes."""


class Probe(TypedDict):
    """The result of sending probe packets from one member to another."""

    to: str
    """The member that was probed."""
    family: Family
    """The address family."""
    size: int
    """The size of the large packet in bytes."""
    small_ms: float | None
    """The round-trip time of a small packet, or null if there was no response."""
    full_ms: float | None
    """The round-trip time of a packet of `size` bytes, or null if there was no response."""
    skipped: str
    """Why no packets were sent. Empty if they were sent."""


class MemberReport(Identity):
    """The state of a member."""

    version: str
    """The daemon's weaveipam version."""
    state: str
    """`forming`, `joining`, `syncing`, `ready`, `leaving` or `left`."""
    why_not_ready: str
    """Why the daemon is not ready. Empty if it is ready."""
    keys: list[str]
    """The IDs of the encryption keys that the member accepts, starting with the active key."""
    options: dict[str, str]
    """The daemon's options that should be equal on all members."""
    routes: dict[str, str]
    """The options of `weaveipam routes` that should be equal on all members. Empty if it is not running."""
    problems: list[Problem]
    """The member's problems."""
    probing: NotRequired[Annotated[str, OneOf(("done", "unfinished", "no-routes"))]]
    """How the probe ended. Present only after a probe."""
    probes: NotRequired[list[Probe]]
    """The results of the probe. Present only after a probe."""


class ClusterCheck(TypedDict):
    """The result of checking all members."""

    members: list[MemberReport]
    """The members that responded."""
    unanswered: list[SilentMember]
    """The members that did not respond. If the list is empty, the result is complete."""
    findings: NotRequired[list[ClusterProblem]]
    """The problems that this daemon found in Kubernetes resources."""
    restarting: NotRequired[list[str]]
    """The members in a Kubernetes rollout or scale-down. `problems` omits what that explains."""
    problems: NotRequired[list[ClusterProblem]]
    """All problems with each cause once, including full pools and the settings in which members differ."""
