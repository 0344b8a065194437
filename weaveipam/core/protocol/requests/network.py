"""The state of a node's network, which the routes process finds out and its daemon passes on."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum

from ring.address import Family
from weaveipam.core.protocol.requests.conflicts import Problem


class Depth(IntEnum):
    """How much a node does for an inspection."""

    LAST = 0
    """Nothing: it answers with its last findings."""
    HOST = 1
    """It looks at its host again."""
    ADDRESSES = 2
    """It makes sure that it has addresses of the pools, to which others can send probes."""
    PACKETS = 3
    """It sends probes to some other members, which it chooses itself."""


@dataclass(frozen=True, slots=True)
class Inspection:
    """Asks a node for the state of its network."""

    depth: Depth = Depth.LAST
    number: int = 0
    """A random number. A repeated request has the same, and is done only once."""


@dataclass(frozen=True, slots=True)
class Probe:
    """The result of packets from a node to another one, in one family."""

    node: str
    """The name of the receiver."""
    family: Family
    size_bytes: int = 0
    """Of the large packet, with its IP header."""
    small_us: int | None = None
    """Until the answer to the small packet. None: there was none."""
    full_us: int | None = None
    """The same for the large packet."""
    skipped: str = ""
    """Why no packets were sent. Empty: they were."""


@dataclass(frozen=True, slots=True)
class NodeNetwork:
    """The state of one node's network."""

    routes: bool = False
    """Whether the routes process answers."""
    findings: tuple[Problem, ...] = ()
    settings: tuple[tuple[str, str], ...] = ()
    """Values that all nodes must have in common, by name."""
    addresses: tuple[str, ...] = ()
    """The node's own addresses of the pools, one for each family at most."""
    probes: tuple[Probe, ...] = ()


@dataclass(frozen=True, slots=True)
class ReportNetwork:
    """
    Tells the node the state of its network, so that checks show it.

    Replaces the last such report. The answer is a `Check` with these findings alone.
    """

    network: NodeNetwork
    done: tuple[Inspection, ...] = ()
    """The inspections that were wanted before the state was read."""
