"""
Finds the allocations of sticky names and of cluster-wide keys.

Each name has a hidden address, and the owner of that address has its allocation. So these requests need
answers only from owners of names. Callers need not know which addresses these are.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ring.address import Family, format_address, format_range
from weaveipam.core.protocol.values import DEFAULT_NETWORK, NAMES

if TYPE_CHECKING:  # so that commands start sooner
    from weaveipam.client.internal_client import InternalClient, Listed

NAMED_RANGE = format_range(Family.V6, NAMES)
"""The parameter `range` of the HTTP API that selects the allocations with a name."""


def place_of(name: str) -> tuple[Family, int]:
    """The `address` for a request to a node that finds a name. A cluster-wide key has its `cluster_name`."""
    from weaveipam.core.state.sticky_names import name_address  # noqa: PLC0415 - it slows the start of commands

    return Family.V6, name_address(name).start


async def list_named(daemon: InternalClient, **filters: Any) -> Listed:
    """The allocations of one network that have a name. The filters are those of `InternalClient.listing`."""
    return await daemon.listing(within=NAMED_RANGE, **filters)


async def ask_owner(daemon: InternalClient, name: str, **filters: Any) -> Listed:
    """
    As `list_named`, for one name. Only its owner must answer.

    Two names can have the same place, so check the name or the key of the result.
    """
    return await daemon.listing(within=format_address(*place_of(name)), **filters)


async def list_named_everywhere(daemon: InternalClient, name: str | None = None) -> Listed:
    """As `list_named`, or as `ask_owner` if a name is given, for all networks. It asks once for each."""
    within = NAMED_RANGE if name is None else format_address(*place_of(name))
    listed = await daemon.listing(within=within)
    for network in await daemon.networks():
        if network["name"] != DEFAULT_NETWORK and network["pools"]:
            more = await daemon.listing(within=within, network=network["name"])
            listed.allocations.extend(more.allocations)
            listed.unanswered.extend(more.unanswered)
    return listed
