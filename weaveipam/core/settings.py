"""The settings of a node."""

from __future__ import annotations

from dataclasses import dataclass, field

from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.keyring import UNSEALED, KeyRing
from weaveipam.core.protocol.values import Endpoint, Pool
from weaveipam.core.state.settings import AllocationSettings


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSettings:
    """Everything that is configured for a node."""

    endpoint: Endpoint
    """Where peers reach this node."""
    join: tuple[Endpoint, ...] = ()
    """Daemons to ask for a cluster."""
    seeds: tuple[str, ...] = ()
    """
    Names of the daemons that form a cluster together, sorted.

    With its own name alone the node forms a cluster at once. Without names it only joins.
    """
    consensus: int = 0
    """Without `seeds`: the number of daemons, this one included, that agree on a new cluster."""
    pools: tuple[Pool, ...] = ()
    """The pools of a cluster that this node forms, sorted by name."""
    gossip: GossipSettings = field(default_factory=GossipSettings)
    allocation: AllocationSettings = field(default_factory=AllocationSettings)
    wire: codec.Wire = codec.WIRE
    """The protocol versions of this release. Simulated upgrades use others."""
    keyring: KeyRing = UNSEALED
    session: bytes = b""
    """8 random bytes, new at every start. May be empty if packets are never encrypted."""
    waits_for: str = ""
    """As `reason` in `SetWaitReason`, from the start."""
    stays_out: bool = False
    """Whether a daemon that has left goes on running until it is told to join. Otherwise it exits."""
    on_kubernetes: bool = False
    """Whether messages also suggest what to do with Node objects."""
    common_options: tuple[tuple[str, str], ...] = ()
    """Names and values of options that all members should have in common. They are only compared."""
