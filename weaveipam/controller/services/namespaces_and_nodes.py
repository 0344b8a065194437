"""Follows what decisions need to know of namespaces and nodes."""

from __future__ import annotations

from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.log import Log
from weaveipam.controller.services.assignment import ClusterState
from weaveipam.controller.services.service import parse_ips
from weaveipam.controller.services.waiting_list import NODES as NODES_TOPIC
from weaveipam.controller.services.waiting_list import Waiting
from weaveipam.kube.client import NAMESPACES, NODES, Client, Object
from weaveipam.kube.objects import condition_of
from weaveipam.kube.watch import follow

MORE_ADDRESSES = "weaveipam.io/more-addresses"
"""An annotation of Nodes: their addresses on other interfaces, separated by commas."""


async def follow_namespaces(client: Client, state: ClusterState, waiting: Waiting, log: Log) -> None:
    """Keeps `state.namespaces` up to date, until cancelled."""
    async for changes in follow(client, NAMESPACES, keep=_labelled, failed=log.api_failed):
        if changes.version:
            state.namespaces.clear()
        for item in changes.deleted:
            state.namespaces.pop(item["metadata"]["name"], None)
        for item in changes.items:
            state.namespaces[item["metadata"]["name"]] = item["metadata"]["labels"] or {}
            waiting.wake(("namespace", item["metadata"]["name"]))


async def follow_nodes(client: Client, state: ClusterState, waiting: Waiting, log: Log) -> None:
    """Keeps `state.nodes` up to date, until cancelled."""
    nodes: dict[str, tuple[AddressRange, ...]] = {}
    async for changes in follow(client, NODES, keep=_addressed, failed=log.api_failed):
        if changes.version:
            nodes.clear()
        news = {item["metadata"]["name"]: item["addresses"] for item in changes.items}
        if changes.version or changes.deleted or any(nodes.get(name) != new for name, new in news.items()):
            nodes |= news
            for item in changes.deleted:
                nodes.pop(item["metadata"]["name"], None)
            state.nodes = [ip for ips in nodes.values() for ip in ips]
            waiting.wake(NODES_TOPIC)


def _labelled(item: Object) -> Object:
    return {"metadata": {key: item["metadata"].get(key) for key in ("name", "labels")}}


def _addressed(item: Object) -> Object:
    """A Node with its addresses if it is ready, and none otherwise."""
    about = item["metadata"]
    texts = [entry["address"] for entry in (item.get("status") or {}).get("addresses") or ()]
    texts += (text.strip() for text in (about.get("annotations") or {}).get(MORE_ADDRESSES, "").split(","))
    is_ready = condition_of(item, "Ready").get("status") == "True"
    return {"metadata": {"name": about["name"]}, "addresses": parse_ips(texts) if is_ready else ()}
