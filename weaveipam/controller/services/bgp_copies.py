"""Deletes the FRRConfigurations that the daemons of deleted Nodes have left behind."""

from __future__ import annotations

from contextlib import suppress

from weaveipam.controller.manager import Controller
from weaveipam.controller.shared_kinds import ALL_NODES
from weaveipam.kube import frr
from weaveipam.kube.client import NODES, Client, NotFoundError, Object
from weaveipam.kube.informer import Key
from weaveipam.kube.workqueue import DONE, Result

SWEEP_S = 600.0
"""Seconds between two sweeps. A daemon can outlive its Node briefly, and then creates its copies again."""


def delete_orphaned_copies(controller: Controller) -> None:
    """Sweeps the copies at the start of a run, after a Node is deleted, and periodically while BGP is on."""
    client, nodes = controller.manager.client, controller.informer(ALL_NODES)

    async def sweep(_: None) -> Result:
        namespace, is_allowed = await frr.find_namespace(client)
        if not is_allowed:
            return DONE
        with suppress(NotFoundError):  # FRR-K8s is not installed
            copies = await client.listing(frr.CONFIGURATIONS, namespace, labels=frr.NODE_KEY, keep=_strip)
            for item in copies.items:
                node = item["node"]
                if node and ("", node) not in nodes.objects and not await _exists(client, node):
                    with suppress(NotFoundError):
                        await client.delete(frr.CONFIGURATIONS, item["name"], namespace)
        return Result(SWEEP_S)

    def note_node(key: Key) -> None:
        if key not in nodes.objects:
            queue.add(None)

    queue = controller.queue(sweep)
    queue.add(None)
    controller.watch(nodes, note_node)


async def _exists(client: Client, node: str) -> bool:
    """Asks the API server, because the cache may not have a new Node yet."""
    return bool((await client.listing(NODES, fields=f"metadata.name={node}")).items)


def _strip(item: Object) -> Object:
    metadata = item["metadata"]
    return {"name": metadata["name"], "node": (metadata.get("annotations") or {}).get(frr.NODE_KEY)}
