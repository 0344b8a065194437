"""
Keeps a container from getting the address of a node, or of a router in its own routes.

A pool often covers a whole LAN, and so contains such addresses. They are skipped instead of reserved, because
the router may be a pod that requests its address as a static IP. A pod network has no routers in its pools,
and `weaveipam routes` reports the nodes in them.
"""

from __future__ import annotations

import math
import socket
import time
from collections.abc import Callable, Iterable
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import replace

from cni.add_request import AddRequest
from cni.codes import CniError, Code
from cni.routed import needs_routes
from ring.address import Family, Range, parse_address, subtract
from weaveipam.core.protocol.node_profile import NodeProfile, decode_profile
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.allocation import Allocate, Release, Want
from weaveipam.core.protocol.requests.status import GetMembers, MemberList
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Allocation, MemberState
from weaveipam.daemon.transport.host_addresses import reachable_addresses

CACHE_S = 5.0
"""Seconds for which the addresses of the nodes are cached."""

_Address = tuple[Family, int]


class KnownAddresses:
    """Recognizes the addresses of routers and nodes. `read_own` returns those of this host."""

    def __init__(self, ask: Ask, read_own: Callable[[], Iterable[str]] = tuple) -> None:
        self._ask = ask
        self._read_own = read_own
        self._nodes: set[_Address] = set()
        self._expires_at = -math.inf

    async def correct(self, add: AddRequest, request: Allocate, allocation: Allocation) -> Allocate | None:
        """Returns a request that skips the known addresses if `allocation` has one by chance, or None."""
        if needs_routes(add.network):
            return None
        chosen = {(it.family, it.range.start) for it in allocation.client_addresses}
        chosen -= {
            (want.family, want.within[0].start) for want in request.wants if want.family and _is_static(want)
        }
        known = {parse_address(route.gw) for route in add.ipam.routes if route.gw}
        if request.network == DEFAULT_NETWORK:  # other networks may reuse the nodes' addresses
            known |= await self._node_addresses()
        if chosen.isdisjoint(known):
            return None
        wants = tuple(_without(want, allocation, known) for want in _explicit_wants(request, allocation))
        if wants == request.wants:  # the ranges have no other address
            await self._ask(Release(key=request.key, network=request.network))
            raise CniError(
                Code.EXHAUSTED, "each address of the range belongs to a router or a node", "widen the range"
            )
        return replace(request, wants=wants, other_families=False, exchange=True)

    async def _node_addresses(self) -> AbstractSet[_Address]:
        if time.monotonic() >= self._expires_at and isinstance(
            listing := await self._ask(GetMembers()), MemberList
        ):
            self._nodes = _addresses_of(listing).union(map(parse_address, self._read_own()))
            self._expires_at = time.monotonic() + CACHE_S
        return self._nodes


def host_addresses() -> list[str]:
    """Returns the addresses of this host, which no profile lists unless `weaveipam routes` runs."""
    return [text for family in (socket.AF_INET, socket.AF_INET6) for text in reachable_addresses(family)]


def _addresses_of(listing: MemberList) -> set[_Address]:
    addresses: set[_Address] = set()
    for member in listing.members:
        if member.removed or member.state is MemberState.LEFT:
            continue
        links = (decode_profile(member.profile) or NodeProfile()).links
        addresses |= {(Family(own.version), int(own.ip)) for link in links for own in link.addresses}
        with suppress(ValueError):  # a host name
            addresses.add(parse_address(member.endpoint.host))
    return addresses


def _is_static(want: Want) -> bool:
    return sum(part.size for part in want.within) == 1


def _explicit_wants(request: Allocate, allocation: Allocation) -> list[Want]:
    """Returns one want with a family for each address that a request has received."""
    families = [it.family for it in allocation.client_addresses]
    wants = [replace(want, family=want.family or families[0]) for want in request.wants]
    return wants + [
        Want(it) for it in dict.fromkeys(families) if all(want.family is not it for want in wants)
    ]


def _without(want: Want, allocation: Allocation, known: AbstractSet[_Address]) -> Want:
    assert want.family is not None, "see `_explicit_wants`"
    if _is_static(want):
        return want
    holes = [Range(address, address + 1) for family, address in known if family is want.family]
    if want.within:
        remaining = tuple(part for addresses in want.within for part in subtract([addresses], holes))
        return replace(want, within=remaining) if remaining else want
    pools = want.pools or tuple(
        {it.pool: None for it in allocation.client_addresses if it.family is want.family}
    )
    return replace(want, pools=pools, within=subtract([Range(0, want.family.size)], holes))
