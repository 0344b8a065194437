"""
Looks up the allocations of sticky names and cluster-wide keys.

A *sticky name* keeps its addresses after a release, and a *cluster-wide key* refers to the same allocation on
every daemon. Both must be unique in the cluster, and this module calls both *names*.

To give each name exactly one responsible daemon, the name is hashed to an internal IPv6 address, its *name
address*. The daemon that owns that address has the name's allocation. A query by name address therefore needs
a response only from that owner, not from every member.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Unpack

from ring.address import Family, format_address, format_range
from weaveipam.core.protocol.values import DEFAULT_NETWORK, NAMES

if TYPE_CHECKING:  # not imported at run time, so that CLI commands start faster
    from weaveipam.client.internal_client import InternalClient, Listed, ListFilters

NAMED_RANGE = format_range(Family.V6, NAMES)
"""The range of all name addresses. As the HTTP API's `range` filter, it selects the named allocations."""


def name_address_of(name: str) -> tuple[Family, int]:
    """
    Returns the name address of `name`, for use as the `address` of a lookup request to a node.

    For a cluster-wide key, pass `cluster_name(key)`.
    """
    from weaveipam.core.state.sticky_names import name_address  # noqa: PLC0415 - keeps CLI startup fast

    return Family.V6, name_address(name).start


async def list_named(daemon: InternalClient, **filters: Unpack[ListFilters]) -> Listed:
    """Lists the named allocations in one network. `filters` are passed to `InternalClient.listing`."""
    return await daemon.listing(within=NAMED_RANGE, **filters)


async def ask_owner(daemon: InternalClient, name: str, **filters: Unpack[ListFilters]) -> Listed:
    """
    Lists the allocations at one name's address, so that only the name's owner has to respond.

    `filters` are passed to `InternalClient.listing`. Two names can hash to the same address, so the caller
    must check the name or key of each result.
    """
    return await daemon.listing(within=format_address(*name_address_of(name)), **filters)


async def list_named_everywhere(daemon: InternalClient, name: str | None = None) -> Listed:
    """
    Lists the named allocations in all networks, with one request for each network.

    If `name` is given, the list is limited to that name's address, as in `ask_owner`.
    """
    within = NAMED_RANGE if name is None else format_address(*name_address_of(name))
    result = await daemon.listing(within=within)
    for network in await daemon.networks():
        if network["name"] != DEFAULT_NETWORK and network["pools"]:
            more = await daemon.listing(within=within, network=network["name"])
            result.allocations.extend(more.allocations)
            result.unanswered.extend(more.unanswered)
    return result
