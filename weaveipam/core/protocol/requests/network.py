"""
The types for network inspections, with which `weaveipam check` diagnoses a node's network.

The routes process performs the inspection, and its daemon passes the results on to the client.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated

from ring.address import Family
from ring.limits import Between
from weaveipam.core.protocol.findings import Problem

_POD_BYTES_MAX = 63 + 1 + 253


class Depth(IntEnum):
    """How thorough an inspection is."""

    LAST = 0
    """Do nothing, and return the previous findings."""
    HOST = 1
    """Scan the host again."""
    ADDRESSES = 2
    """Make sure that the node has pool addresses to which other nodes can send probes."""
    PACKETS = 3
    """Send probes to some other members, which the node chooses itself."""


@dataclass(frozen=True, slots=True)
class Inspection:
    """Asks a node for the state of its network."""

    depth: Depth = Depth.LAST
    number: int = 0
    """A random ID. A repeated request has the same ID, and is executed only once."""
    pod: Annotated[str, Between(0, _POD_BYTES_MAX)] = ""
    """The pod whose current isolation to report, as `NAMESPACE/NAME`. The depth must then be `LAST`."""


@dataclass(frozen=True, slots=True)
class Probe:
    """The result of sending a small and a large test packet to another node, in one address family."""

    node: str
    """The name of the node that was probed."""
    family: Family
    size_bytes: int = 0
    """The size of the large packet, including its IP header."""
    small_us: int | None = None
    """The round-trip time of the small packet in microseconds, or None if there was no reply."""
    full_us: int | None = None
    """The round-trip time of the large packet in microseconds, or None if there was no reply."""
    skipped: str = ""
    """Why no packets were sent, or empty if they were."""


@dataclass(frozen=True, slots=True)
class PodIsolation:
    """The NetworkPolicies that isolate a pod in one direction."""

    pod: Annotated[str, Between(0, _POD_BYTES_MAX)]
    direction: str
    """`ingress` or `egress`."""
    policies: tuple[str, ...]
    """The names of the first policies, in order."""
    policy_count: int
    dropped: int | None
    """The number of packets that no policy has allowed, or None if the kernel's counter is unknown."""


@dataclass(frozen=True, slots=True)
class NodeNetwork:
    """The state of one node's network."""

    routes: bool = False
    """Whether the routes process is responding."""
    findings: tuple[Problem, ...] = ()
    settings: tuple[tuple[str, str], ...] = ()
    """The names and values of the settings that must be the same on all nodes."""
    addresses: tuple[str, ...] = ()
    """The node's own addresses in the pools, at most one per family."""
    probes: tuple[Probe, ...] = ()
    isolation: tuple[PodIsolation, ...] | None = None
    """None unless the node enforces NetworkPolicies. A response has only the pod of its inspection."""


@dataclass(frozen=True, slots=True)
class ReportNetwork:
    """
    Reports the state of the host's network to the node, so that `check` shows it.

    Each report replaces the previous one. The response is a `Check` that contains only these findings.
    """

    network: NodeNetwork
    done: tuple[Inspection, ...] = ()
    """The inspections that this report completes, because they were requested before the state was read."""
