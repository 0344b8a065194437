"""The response of `/v1/cluster/describe`, which the command line, the Python client and the web UI share."""

from typing import Annotated, TypedDict

from weaveipam.client.documents import SUBJECT_KINDS
from weaveipam.client.responses.cluster import ClusterProblem, SilentMember
from weaveipam.client.responses.common import OneOf, Time


class Thing(TypedDict):
    """Something that can be described."""

    kind: Annotated[str, OneOf(SUBJECT_KINDS)]
    """What it is. A `claim` is that of a machine, a virtual machine or a network instance."""
    name: str
    """The name that its user gave it. That of a Service, pod or claim is `NAMESPACE/NAME`."""


class Fact(TypedDict):
    """One line of a description, for people. The wording can change between releases."""

    label: str
    """What the line is about, such as `Serves` or `Reason`."""
    text: str
    """The text. It can quote users' text, and commands are in backticks."""


class AddressUse(TypedDict):
    """An address and what uses it, or a Service that is waiting for an address."""

    address: str | None
    """The address or block. Null for a pending Service."""
    pool: str | None
    """The pool that contains the address, if any."""
    users: list[Thing]
    """What uses the address. Several Services can share one."""
    state: Annotated[str, OneOf(("in-use", "kept", "pending", "announced", "unannounced", "unknown"))]
    """
    `in-use`, or `kept` while a sticky address is idle. A Service is `pending`, `announced` or `unannounced`.
    It is `in-use` if another program announces it, and `unknown` if this daemon cannot see its announcement.
    """
    why: str
    """Why a Service has this state. Empty for other users."""
    nodes: list[str]
    """The first nodes that announce a Service's address, or the node of a pod or container."""
    node_count: int
    """The number of those nodes, including the ones that `nodes` omits."""
    standby: list[str]
    """The first nodes that can take over a layer 2 address."""
    standby_count: int
    """The number of those nodes, including the ones that `standby` omits."""
    interface: str
    """The interface of the pod, or that of the announcing node. Empty if it is unknown."""
    assignment: str
    """`static`, `sticky`, `static, sticky` or `dynamic`. Empty if it is unknown."""
    since: Time | None
    """When the address was allocated, if that is known."""


class EarlierUse(TypedDict):
    """An allocation that has ended."""

    address: str
    """The address or block."""
    network: str | None
    """The network, if the description covers several."""
    users: list[Thing]
    """What used the address. Of the Services that shared one, only the first is known."""
    since: Time | None
    """When the address was allocated, if that is known."""
    until: Time
    """When the allocation ended."""


class Description(TypedDict):
    """What the cluster knows about one pool, Service, pod, node, address, claim, container or key."""

    subject: Thing | None
    """What is described. Null unless exactly one thing has the name, and `matches` then lists the choices."""
    matches: list[Thing]
    """The things that have the name, or else those whose names contain it. Empty if there is a `subject`."""
    facts: list[Fact]
    """The lines to show first, in order."""
    addresses: list[AddressUse]
    """Pending Services, followed by the addresses in order. For a node, those that it announces are first."""
    earlier: list[EarlierUse]
    """The previous users of an address, or the previous addresses of a user, newest first."""
    more: bool
    """Whether a list was shortened. To get all entries, set `all`."""
    findings: list[ClusterProblem]
    """The problems that concern the subject, except for one that `facts` has as `Reason` and `Fix`."""
    missing: list[str]
    """Sentences that say which parts may be missing, and why. Empty if the description is complete."""
    unanswered: list[SilentMember]
    """The members that did not respond."""
