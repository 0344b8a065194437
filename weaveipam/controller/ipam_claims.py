"""
Releases the addresses of deleted IPAMClaims.

The daemons keep a claim's addresses under a *sticky name*, which ties them to the claim so that they outlive
the pods that use it. Besides watching for deletions, this controller periodically compares all claims with
all sticky names, so it also finds claims that were deleted while no controller was running.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from weaveipam.client.errors import IncompleteError
from weaveipam.client.names import list_named_everywhere
from weaveipam.controller.manager import Controller, Manager
from weaveipam.controller.pool_cache import ranges_of
from weaveipam.core.protocol.keys import claim_name, claim_of_name, idle_name_key
from weaveipam.kube.client import IPAM_CLAIMS, NotFoundError, Reader
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Key, Source
from weaveipam.kube.objects import get_crd, only_identity
from weaveipam.kube.workqueue import DONE, Result

RESYNC_S = 300.0
"""Seconds between two comparisons of all claims with all sticky names."""
IN_USE_RETRY_S = 10.0
"""Seconds between two checks of whether a pod still uses the addresses of a deleted claim."""


def register(manager: Manager) -> None:
    """Registers the IPAMClaim controller, which runs while the IPAMClaim CRD is installed."""
    manager.add_while("claims", partial(_read_crd_uid, manager.cached), _setup, RESYNC_S)


async def _read_crd_uid(client: Reader) -> str:
    crd = await get_crd(client, IPAM_CLAIMS)
    return str(crd["metadata"]["uid"]) if crd else ""


async def _setup(controller: Controller, crd_uid: str) -> None:
    manager, claims = controller.manager, controller.informer(Source(IPAM_CLAIMS, only_identity))

    async def reconcile(key: Key) -> Result:
        if key in claims.objects:
            return DONE
        try:
            await manager.client.get(IPAM_CLAIMS, key[1], key[0])
        except NotFoundError:
            # Deleting the CRD deletes every claim, but is not a request to release their addresses.
            if await _read_crd_uid(manager.client) == crd_uid:
                return await _release(manager, *key)
        return DONE

    async def resync() -> None:
        listing = await list_named_everywhere(manager.daemon)
        claim_keys = (claim_of_name(allocation.name or "") for allocation in listing.allocations)
        queue.add_all(key for key in claim_keys if key is not None and key not in claims.objects)

    queue = controller.queue(reconcile)
    controller.watch(claims, queue.add)
    controller.every(RESYNC_S, resync, at_start=True)


async def _release(manager: Manager, namespace: str, name: str) -> Result:
    """Releases the addresses of a deleted claim, or requeues the claim while a pod still uses them."""
    sticky_name = claim_name(namespace, name)
    listing = await list_named_everywhere(manager.daemon, sticky_name)
    for allocation in listing.allocations:
        if allocation.name != sticky_name:
            continue
        # A name has the key from `idle_name_key` only while no pod uses its addresses.
        if allocation.key != idle_name_key(sticky_name):
            return Result(IN_USE_RETRY_S)
        with suppress(IncompleteError):  # the next resync retries
            await manager.daemon.release(allocation)
        addresses = ranges_of(allocation)
        message = f"the claim was deleted, and other pods can get {addresses}"
        manager.log.event(Event("Released", message, is_warning=False), f"IPAMClaim {namespace}/{name}")
    return DONE
