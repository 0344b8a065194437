"""Messages of a daemon that belongs to no cluster yet."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from ring.ring import Peer
from weaveipam.core.protocol.values import ClusterGenesis


@dataclass(frozen=True, slots=True)
class Inquiry:
    """
    Asks whether the receiver belongs to a cluster. `InquiryReply` answers it.

    A daemon without a cluster sends it to all endpoints that it was given.
    """

    seeds: tuple[str, ...]
    """The seed names of the sender's configuration, sorted; empty if it has none."""
    consensus: int = 0
    """How many daemons form the cluster together, by the sender's configuration. 0: not configured."""
    back: bool = False
    """Whether this answers an `Inquiry`. The sender may not have the receiver in its configuration."""


@dataclass(frozen=True, slots=True)
class InquiryReply:
    """Answers `Inquiry`, and brings the `ClusterGenesis` of the cluster to the seeds that wait for it."""

    asker: Peer
    """The identity that asked. Any other identity ignores the reply."""
    genesis: ClusterGenesis | None
    """None: the sender belongs to no cluster."""
    seeds: tuple[str, ...]
    """As in `Inquiry`, for the sender."""
    earlier: Peer | None
    """Another identity of the asker that the sender knows."""
    consensus: int = 0
    """As in `Inquiry`, for the sender."""
    back: bool = False
    """As in the `Inquiry` that it answers."""
    in_use: bool = False
    """Whether that identity is alive at another endpoint: two daemons have one name."""
    vote: Peer | None = None
    """The daemon that shall form the cluster, if the sender decides that together with others."""


FormingMessage: TypeAlias = Inquiry | InquiryReply
