"""
Looks after the FRRConfigurations (*copies*) that no daemon maintains.

The copies of a deleted Node are deleted. Those of a Node whose daemon is down lose the addresses that the
node can no longer serve, because it would keep drawing their traffic. No address is ever added.
"""

from __future__ import annotations

import copy
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

from weaveipam.client.responses import Announcement, Member
from weaveipam.controller.manager import Controller
from weaveipam.controller.services.service import NOT_ANNOUNCED
from weaveipam.controller.shared_kinds import ALL_NODES
from weaveipam.kube import frr
from weaveipam.kube.client import NODES, Client, ConflictError, Kind, NotFoundError, Object
from weaveipam.kube.discovery import SERVICE_NAME, SLICES, node_of
from weaveipam.kube.informer import Informer, Key, key_of
from weaveipam.kube.objects import condition_of, difference, patch_unchanged, selectors_for
from weaveipam.kube.service_status import announced_by, is_announced
from weaveipam.kube.workqueue import DONE, Result

SWEEP_S = 600.0
"""Seconds between two sweeps. A daemon can outlive its Node briefly, and then creates its copies again."""
PRUNE_S = 3.0
"""Seconds between two looks at the copies and their endpoints, while a ready Node's daemon is down."""
PAUSE_FACTOR = 4.0
"""The minimum pause after such a look, as a multiple of its duration."""
_NOT_IN_COPY = "the daemon is down on its nodes, and none of them is ready and still has the route"


class UnattendedCopies:
    """Prunes the copies of the nodes whose daemon is down, and knows which addresses remain in them."""

    def __init__(self, controller: Controller, services: Informer) -> None:
        self._client = controller.manager.client
        self._nodes = controller.informer(ALL_NODES)
        self._services = services
        self._absent: Collection[str] = ()
        self._remaining: Container[str] | None = None
        """The addresses in the copies of the ready Nodes among `_absent`. None until they have been read."""
        self._prune_soon = controller.every(PRUNE_S, self._prune, pause_factor=PAUSE_FACTOR)
        controller.report_unserved(services, _why_unadvertised)

    def note_members(self, members: Sequence[Member]) -> None:
        """Records which daemons are down. A suspected one usually responds again within seconds."""
        running = {member["name"] for member in members if member["state"] in {"alive", "suspect"}}
        if (absent := {member["name"] for member in members} - running) != self._absent:
            self._absent, self._remaining = absent, None
            self._prune_soon()

    def resolve(self, entry: Announcement) -> Announcement:
        """Returns an announcement that the daemon calls unknown as an outage, if no copy serves it."""
        if not entry.get("is_unknown") or self._remaining is None or entry["address"] in self._remaining:
            return entry
        return {**entry, "announced": False, "reason": "NoNode", "why": _NOT_IN_COPY}

    async def _prune(self) -> None:
        absent = self._absent
        # FRR-K8s on a node that is not ready would not receive the change.
        nodes = {name: self._nodes.objects.get(("", name), {}) for name in absent}
        nodes = {name: it for name, it in nodes.items() if condition_of(it, "Ready").get("status") == "True"}
        copies = await self._list_copies(nodes)
        # The endpoints are read after the copies, so they are at least as new as those that the daemon saw.
        users = self._services_with({address for item in copies for address in _addresses_in(item["spec"])})
        endpoints = await self._list_endpoints(item for items in users.values() for item in items)
        remaining: set[str] = set()
        for item in copies:
            name = item["metadata"]["annotations"][frr.NODE_KEY]
            kept = {
                address
                for address in _addresses_in(item["spec"])
                if any(_can_serve(name, service, endpoints) for service in users.get(address, ()))
            }
            remaining |= kept
            if change := difference(item["spec"], _restrict(item["spec"], kept)):
                with suppress(ConflictError, NotFoundError):  # the daemon is back
                    await patch_unchanged(self._client, frr.CONFIGURATIONS, item, {"spec": change})
        if absent is self._absent:
            self._remaining = remaining

    async def _list_copies(self, nodes: Collection[str]) -> list[Object]:
        if not nodes:
            return []
        namespace, is_allowed = await frr.find_namespace(self._client)
        items: list[Object] = []
        if is_allowed:
            with suppress(NotFoundError):  # FRR-K8s is not installed
                labels = map(frr.node_label, nodes)
                items = await self._list(frr.CONFIGURATIONS, namespace, frr.NODE_KEY, labels)
        return [item for item in items if _strip(item)["node"] in nodes and "spec" in item]

    def _services_with(self, addresses: Collection[str]) -> dict[str, list[Object]]:
        """Returns the Services that have each of these addresses in the mode `bgp`."""
        users: dict[str, list[Object]] = {}
        for item in filter(is_announced, self._services.objects.values() if addresses else ()):
            for entry in announced_by(item):
                if entry.mode == "bgp" and entry.address in addresses:
                    users.setdefault(entry.address, []).append(item)
        return users

    async def _list_endpoints(self, services: Iterable[Object]) -> dict[Key, set[str]]:
        """Returns the nodes with a serving endpoint, for each of the Services that has an EndpointSlice."""
        endpoints: dict[Key, set[str]] = {}
        names = (service["metadata"]["name"] for service in services)
        for item in await self._list(SLICES[0], None, SERVICE_NAME, names):
            key = item["metadata"]["namespace"], item["metadata"]["labels"][SERVICE_NAME]
            serving = filter(_is_serving, item.get("endpoints") or ())
            endpoints.setdefault(key, set()).update(map(node_of, serving))
        return endpoints

    async def _list(self, kind: Kind, namespace: str | None, key: str, values: Iterable[str]) -> list[Object]:
        """Lists the objects whose label `key` has one of these values."""
        items: list[Object] = []
        for labels in selectors_for(key, values):
            items += (await self._client.listing(kind, namespace, labels=labels)).items
        return items


def _is_serving(endpoint: Object) -> bool:
    """Returns whether an endpoint accepts connections, which a terminating one can still do."""
    conditions = endpoint.get("conditions") or {}
    return conditions.get("ready") is not False or bool(conditions.get("serving"))


def _can_serve(node: str, service: Object, endpoints: Mapping[Key, Collection[str]]) -> bool:
    """
    Returns whether a node can serve a Service.

    This must be true whenever a daemon would advertise the address. Otherwise, the controller would undo the
    writes of a daemon that is only cut off from gossip.
    """
    nodes = endpoints.get(key_of(service))
    if nodes is None:
        return not service["spec"].get("selector")
    if service["spec"].get("externalTrafficPolicy") != "Local":
        return bool(nodes)
    return node in nodes or "" in nodes  # Cilium's Ingress has an endpoint without a node


def _addresses_in(spec: Object) -> Iterator[str]:
    for router in frr.routers_of(spec):
        yield from (prefix.partition("/")[0] for prefix in router.get("prefixes") or ())


def _restrict(spec: Object, addresses: Container[str]) -> Object:
    """Returns the spec of a copy without any other than these addresses."""

    def prune(entry: Object) -> bool:
        if prefixes := entry.get("prefixes"):
            entry["prefixes"] = [prefix for prefix in prefixes if prefix.partition("/")[0] in addresses]
        return bool(entry.get("prefixes"))

    spec = copy.deepcopy(spec)
    for router in frr.routers_of(spec):
        prune(router)
        for neighbor in router.get("neighbors") or ():
            advertise = neighbor.get("toAdvertise") or {}
            prune(advertise.get("allowed") or {})
            # FRR-K8s refuses an attribute without prefixes.
            for key in advertise.keys() & {"withCommunity", "withLocalPref"}:
                advertise[key] = [entry for entry in advertise[key] if prune(entry)]
    return spec


def _why_unadvertised(service: Object) -> str:
    """Returns the outage that `resolve` has found for a Service, or "". The daemons report all others."""
    message = condition_of(service, NOT_ANNOUNCED).get("message", "")
    return message if _NOT_IN_COPY in message else ""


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
