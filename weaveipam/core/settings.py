"""The settings of a `Node`, the daemon's state machine."""

from __future__ import annotations

from dataclasses import dataclass, field
from random import Random

from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.protocol.keyring import UNSEALED, KeyRing
from weaveipam.core.protocol.values import Endpoint, Pool
from weaveipam.core.state.settings import AllocationSettings


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSettings:
    """The complete configuration of a node."""

    endpoint: Endpoint
    """The endpoint at which peers reach this node."""
    join: tuple[Endpoint, ...] = ()
    """The endpoints of the daemons to contact in order to join a cluster."""
    seeds: tuple[str, ...] = ()
    """
    The names of the daemons that bootstrap a cluster together, sorted.

    If the node is the only seed, it forms a cluster on its own. With neither seeds nor `consensus`, it only
    joins an existing cluster.
    """
    consensus: int = 0
    """The number of daemons, including this one, that elect the founder of a new cluster without `seeds`."""
    pools: tuple[Pool, ...] = ()
    """The initial pools if this node forms a cluster, sorted by name."""
    gossip: GossipSettings = field(default_factory=GossipSettings)
    allocation: AllocationSettings = field(default_factory=AllocationSettings)
    keyring: KeyRing = UNSEALED
    has_key: bool = True
    """If false, `keyring` is a placeholder, and the node joins or forms no cluster until `SetKeyring`."""
    session: bytes = b""
    """Eight random bytes that are regenerated at every start. May be empty if encryption is never enabled."""
    entropy: Random | None = None
    """
    Random numbers that do not repeat if the daemon's memory is reverted to a snapshot, such as the kernel's.

    If it is None, they are derived from `session`.
    """
    waits_for: str = ""
    """The reason to report while the node belongs to no cluster, until `SetWaitReason` replaces it."""
    stays_out: bool = False
    """
    Whether a daemon that has left the cluster keeps running until it is told to join, instead of exiting.
    """
    on_kubernetes: bool = False
    """Whether messages also suggest what to do with Node objects."""
    common_options: tuple[tuple[str, str], ...] = ()
    """The names and values of options that should be equal on all members, so that a mismatch is reported."""
