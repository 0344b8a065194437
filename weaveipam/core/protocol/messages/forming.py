"""
Messages with which a new daemon finds a cluster to join, or forms one with other daemons.

The *seeds* are the daemons that are configured to form a cluster together, and the *genesis* is the initial
state of the cluster that they form. `weaveipam.core.forming.formation` implements the protocol.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from ring.ring import Peer
from weaveipam.core.protocol.values import ClusterGenesis


@dataclass(frozen=True, slots=True)
class Inquiry:
    """
    Asks whether the receiver belongs to a cluster. The response is an `InquiryReply`.

    A daemon without a cluster sends this message to all its configured endpoints.
    """

    seeds: tuple[str, ...]
    """The names of the seeds in the sender's configuration, if any, sorted."""
    consensus: int = 0
    """The number of daemons that the sender expects to form the cluster together, or 0 if not configured."""
    back: bool = False
    """
    Whether the receiver contacted the sender first. The sender's configuration may not list the receiver.
    """


@dataclass(frozen=True, slots=True)
class InquiryReply:
    """The response to an `Inquiry`. It also delivers the `ClusterGenesis` to the waiting seeds."""

    asker: Peer
    """The identity that sent the inquiry. Any other identity ignores the reply."""
    genesis: ClusterGenesis | None
    """The genesis of the sender's cluster, or None if the sender does not belong to one."""
    seeds: tuple[str, ...]
    """The sender's own `Inquiry.seeds`."""
    earlier: Peer | None
    """Another identity with the asker's name, if the sender knows one."""
    consensus: int = 0
    """The sender's own `Inquiry.consensus`."""
    back: bool = False
    """The `back` flag of the inquiry."""
    in_use: bool = False
    """Whether `earlier` is alive at another endpoint, which means that two daemons have the same name."""
    vote: Peer | None = None
    """The sender's vote for the daemon that should form the cluster, if it takes part in such an election."""


FormingMessage: TypeAlias = Inquiry | InquiryReply
