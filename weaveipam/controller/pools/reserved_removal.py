"""
Prepares draining addresses for removal from their pool.

A range *drains* before it is removed: it is reserved, which stops new allocations, and pods release their
addresses as they terminate. `weaveipam routes` then releases its node's addresses. The allocations of
gateways would stay indefinitely, so they are released here.
"""

from __future__ import annotations

from weaveipam.client.internal_client import InternalClient
from weaveipam.client.results import Allocation
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.controller.address_set import AddressSet, texts_of
from weaveipam.controller.pool_cache import user_of
from weaveipam.core.protocol.keys import GATEWAY, is_node_key
from weaveipam.core.protocol.wording import listed


async def vacate(daemon: InternalClient, pool: PoolDefinition, addresses: AddressSet) -> str:
    """
    Releases the nodes' own allocations among `addresses`, provided that nothing else uses any of them.

    `weaveipam routes` allocates a new address for its node after the pool has changed.

    Returns:
        A description of what prevents the removal, or an empty string if nothing does.
    """
    node_allocations: list[Allocation] = []
    for text in texts_of(addresses):
        allocations, unresponsive = await daemon.listing(
            network=pool["network"], pool=pool["name"], within=text
        )
        if users := [
            user_of(allocation) for allocation in allocations if not _is_node_allocation(allocation)
        ]:
            return f"still in use: {listed(users)}"
        if unresponsive:
            return (
                f"no response from {listed([member.name for member in unresponsive])}, which may use some "
                "of the addresses"
            )
        node_allocations += allocations
    for allocation in node_allocations:
        await daemon.release(allocation)
    return ""


def _is_node_allocation(allocation: Allocation) -> bool:
    return is_node_key(allocation.key, allocation.node or "") or allocation.key.startswith(GATEWAY)
