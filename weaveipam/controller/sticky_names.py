"""Releases a sticky name whose owner in Kubernetes has been deleted."""

from __future__ import annotations

from weaveipam.client.errors import IncompleteError
from weaveipam.client.results import Allocation
from weaveipam.controller.manager import Manager
from weaveipam.controller.pool_cache import ranges_of
from weaveipam.core.protocol.keys import IDLE_NAME_PREFIX
from weaveipam.kube.events import Event


async def release_idle_name(manager: Manager, allocation: Allocation, owner: str, why: str) -> bool:
    """Releases a name unless a terminating pod still uses it. Returns False if that must be retried."""
    if not allocation.key.startswith(IDLE_NAME_PREFIX):
        return False
    try:
        released = await manager.daemon.release(allocation)
    except IncompleteError:
        return False
    if released is not None:
        message = f"{why}, and others can get {ranges_of(released)}"
        manager.log.event(Event("Released", message, is_warning=False), owner)
    return released is not None  # None means that the name has just moved to another daemon
