"""The request with which `weaveipam routes` learns where to route each address of the pools."""

from __future__ import annotations

from dataclasses import dataclass

from ring.address import Family, Range
from weaveipam.core.protocol.values import Pool

ALL = "*"
"""A wildcard for all pools for pods that have a gateway, which routed pods need."""


@dataclass(frozen=True, slots=True)
class GetRouting:
    """Requests the addresses that each member has in the given pools. The response is a `RoutingView`."""

    pools: tuple[str, ...] = ()
    """Pool names, or `ALL`. If it is empty, every pool that can be routed is selected."""


@dataclass(frozen=True, slots=True)
class MemberAddresses:
    """A member and its addresses in the routed pools."""

    name: str
    host: str | None
    """The IP address or host name in the member's endpoint, or None if it is unknown."""
    owned: tuple[tuple[Family, Range], ...]
    """The ranges that the member owns, sorted and disjoint. Adjacent ranges are merged."""
    lent: tuple[tuple[Family, Range], ...]
    """
    The addresses that this daemon owns, but that keys use at that member, sorted.

    In this daemon's own entry, they are instead the addresses of other owners that keys use here. The owners
    forward packets for those addresses to this node, which must not send them back.
    """


@dataclass(frozen=True, slots=True)
class RoutingView:
    """
    The response to `GetRouting`: a consistent snapshot of who has which addresses.

    The node returns the same object for as long as nothing changes. Unless the pools change, successive
    views also share the objects of their unchanged `members`.
    """

    name: str
    """The name of this daemon."""
    state: str
    """This daemon's `Status.state`."""
    known: bool
    """Whether this daemon knows the owners of the addresses. If not, `pools` and `members` are empty."""
    pools: tuple[Pool, ...]
    """The routed pools, sorted by name."""
    unrouted: tuple[tuple[str, str], ...]
    """The names of the requested pools that are not routed, each with the reason, sorted."""
    members: tuple[MemberAddresses, ...]
    """This daemon, and all members that own or use addresses of the pools, sorted by name."""
    missing: tuple[str, ...] = ()
    """The names in `unrouted` for which no pool exists, sorted."""
    draining: tuple[tuple[Family, Range], ...] = ()
    """The addresses that a pending change removes from their pools, sorted."""
