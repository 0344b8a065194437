"""The daemon's request to inspect this node's network. `weaveipam.daemon.check.network` sends it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum
from ipaddress import ip_address
from typing import Any, NamedTuple

from weaveipam.routing.model import Address


class Depth(StrEnum):
    """How much work a request asks for."""

    LAST = "last"
    """Run a round of the path monitor, and inspect the host only if a periodic inspection is due."""
    HOST = "host"
    """Reconcile the routes and firewall rules, and then inspect the host."""
    ADDRESSES = "addresses"
    """Make sure that this node has pool addresses that other nodes can probe."""
    PACKETS = "packets"
    """Send probes to the request's targets."""
    DROPS = "drops"
    """Only read how many packets the NetworkPolicies have dropped."""


class Target(NamedTuple):
    """A node to probe."""

    node: str
    addresses: Sequence[Address]
    skipped: str
    """Why the node cannot be probed, or an empty string."""
    forwards: bool
    """Whether the node forwards packets to its pods."""
    is_silent: bool
    """Whether the node's daemon has not responded for some time."""


class Request(NamedTuple):
    """One request of the daemon."""

    depth: Depth
    targets: Sequence[Target]
    down: frozenset[str]
    """The nodes that the last response listed as failing, and that gossip knows to be down."""


def parse_request(document: Mapping[str, Any]) -> Request:
    """Parses a request. Raises KeyError, TypeError or ValueError if it is malformed."""
    targets = [
        Target(
            str(target["node"]),
            [*map(ip_address, target["addresses"])],
            str(target["skipped"]),
            forwards=bool(target.get("forwards", True)),
            is_silent=bool(target.get("silent")),
        )
        for target in document.get("targets", ())
    ]
    return Request(Depth(document["depth"]), targets, frozenset(document.get("down", ())))
