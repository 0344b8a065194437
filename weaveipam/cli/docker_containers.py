"""
Lists the Docker containers on this host that have addresses from weaveipam.

`weaveipam uninstall` needs this list after the daemon has stopped. The list therefore comes from dockerd or,
if dockerd is down too, from the daemon's database.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing, closing
from pathlib import Path

from weaveipam.core.protocol.records import Leased
from weaveipam.core.protocol.requests.history import CONTAINER_LABEL, MAC_LABEL
from weaveipam.daemon.storage.store import Store
from weaveipam.errors import StorageError
from weaveipam.integrations.docker.engine import TIMEOUT_S, Engine
from weaveipam.integrations.docker.errors import EngineError
from weaveipam.integrations.docker.keys import PREFIX


async def running_containers(run: Path) -> list[str] | None:
    """
    Asks dockerd for the containers on weaveipam networks, and returns their sorted names.

    `run` is the path of the host's /run directory. Returns None if dockerd does not respond.
    """
    try:
        async with aclosing(Engine(run / "docker.sock", run / "docker.pid")) as engine:
            await asyncio.wait_for(engine.connect(), TIMEOUT_S)
            our_networks = [
                network for network in await engine.networks() if network.ipam_driver == "weaveipam"
            ]
    except (EngineError, TimeoutError):
        return None
    return sorted({name for network in our_networks for name in network.endpoints.values()})


def stored_containers(store: Path) -> list[str]:
    """
    Returns the containers that have an allocation in a daemon's database, sorted.

    Each container is identified by its name if that is known, otherwise by its MAC address. The list is empty
    if the database is missing or unreadable.
    """
    try:
        if not store.exists():
            return []
        opened = Store.open(store)
    except StorageError:
        return []
    with closing(opened.store):
        allocations = [record.allocation for record in opened.records if isinstance(record, Leased)]
    label_sets = [dict(allocation.labels) for allocation in allocations if allocation.key.startswith(PREFIX)]
    return sorted(
        {labels.get(CONTAINER_LABEL, labels[MAC_LABEL]) for labels in label_sets if MAC_LABEL in labels}
    )
