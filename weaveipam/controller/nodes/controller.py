"""
The work of the leading controller: it removes the daemons of deleted nodes, and those that lost their disk.

If all nodes were deleted, it allows another cluster to form.

The evidence comes from the API server and from the daemon on the same host. `deletion` plans, and the
daemon's cluster decides.  If the API server or the daemon does not answer, nothing happens until they do.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from functools import partial
from itertools import islice
from typing import Any

from weaveipam.client.blocking import Client as Daemon
from weaveipam.client.blocking import path_of
from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.log import Log
from weaveipam.controller.nodes import bindings
from weaveipam.controller.nodes.advice import NAMED_MAX, OFF, Advice, identities
from weaveipam.controller.nodes.cluster_end import ClusterEndDetector, ended_event, unbound
from weaveipam.controller.nodes.old_pods import pods_of
from weaveipam.controller.nodes.removal import MemberInfo, NodeInfo, RemovalPlan, RemovalPlanner, name_of
from weaveipam.errors import ConfigError
from weaveipam.kube.client import NODES, PODS, ApiError, Client, ConflictError, Object
from weaveipam.kube.discovery import Discovery, Entry
from weaveipam.kube.events import Event
from weaveipam.kube.node import is_cordoned, taints_of
from weaveipam.kube.watch import watch

LOOK_S = 5.0
"""Seconds between two checks."""

SOON_S = 0.5
"""The same while nodes are being cordoned."""

RESIGN_S = 30.0
"""Seconds without an answer of its daemon after which a leader lets another controller lead."""


class NodeController:
    """
    Watches the nodes of one cluster while its controller leads.

    Args:
        client: Connected to the API server.
        daemon: Connected to the daemon on this host.
        namespace: Where bindings are stored.
        deletions: Plans the removals. Must be new, because grace times begin when this controller starts
            to lead.
        recorder: Shows events to operators.
        log: Writes the log.
    """

    def __init__(
        self,
        client: Client,
        daemon: Daemon,
        namespace: str,
        deletions: RemovalPlanner,
        recorder: EventRecorder,
        log: Log,
    ) -> None:
        self._client = client
        self._daemon = daemon
        self._namespace = namespace
        self._deletions = deletions
        self._ending = ClusterEndDetector(deletions.grace_s)
        self._discovery = Discovery(client, namespace)
        self._recorder = recorder
        self._log = log
        self._nodes: tuple[NodeInfo, ...] | None = None
        self._cordoned = asyncio.Event()
        self._heard_at = time.monotonic()
        """When the daemon last answered as a member, or its cluster seemed to have ended."""
        self._unknown: set[str] = set()
        """Identities that the daemon does not know, although another controller's daemon may."""

    async def run(self) -> None:
        """Checks again and again, until cancelled, or until the daemon on this host is unusable."""
        async with asyncio.TaskGroup() as group:
            following = group.create_task(self._follow_nodes())
            while time.monotonic() < self._heard_at + RESIGN_S:
                await self._rest()
                try:
                    await self._look()
                except ConflictError:
                    continue  # another controller has just taken over, or an operator has edited the bindings
                except (ApiError, ConfigError) as error:
                    self._log.api_failed(error)
                except DaemonError as error:
                    self._log.daemon_failed(error)
            following.cancel()

    async def _rest(self) -> None:
        """Waits for the next check. An elector whose node was cordoned may be gone within seconds."""
        await asyncio.sleep(SOON_S)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._cordoned.wait(), LOOK_S - SOON_S)
        self._cordoned.clear()

    async def _follow_nodes(self) -> None:
        cordoned: set[str] = set()
        async for nodes in watch(self._client, NODES, keep=_trimmed, failed=self._log.api_failed):
            self._nodes = tuple(map(node_of, nodes.values()))
            before, cordoned = cordoned, {node.name for node in self._nodes if node.is_leaving}
            if cordoned - before:
                self._cordoned.set()

    async def _look(self) -> None:
        cluster = (await self._ask("GET", "/v1/status"))["cluster_id"]
        if not cluster:
            await self._look_for_end()
            return
        members = members_of(await self._ask("GET", "/v1/members"))
        self._heard_at = time.monotonic()
        if self._nodes is None:
            return
        stored = await bindings.read(self._client, self._namespace)
        if stored.cluster not in {"", cluster}:
            entry = await self._discovery.read_entry() or Entry("")
            if entry.cluster != cluster:
                if entry.cluster or not entry.founder:  # otherwise the founder is about to write the id
                    await self._tell([_foreign(stored.cluster, cluster)])
                return
            stored = bindings.NodesConfigMap(source=stored.source)  # they belong to the previous cluster
        await self._keep(cluster, members, self._nodes, stored)

    async def _keep(
        self,
        cluster: str,
        members: Collection[MemberInfo],
        nodes: Collection[NodeInfo],
        stored: bindings.NodesConfigMap,
    ) -> None:
        """Plans, stores the bindings, removes daemons, and tells operators."""
        view = await self._ask("GET", "/v1/decisions")
        plan = self._plan(members, nodes, stored, view)
        if plan.remove or plan.earlier:
            # The watch may be late, and a node may have registered again.
            plan = self._plan(members, await self._list_nodes(), stored, view)
        others = unbound(members, plan.bindings, stored.unbound)
        noted = bindings.NodesConfigMap(cluster, plan.bindings, stored.status, others)
        stored = await bindings.write(self._client, self._namespace, stored, noted)
        if plan.leaving:
            await self._ask("POST", "/v1/electors/replace", {"names": list(plan.leaving)})
        pods = await self._old_pods(set(plan.earlier).difference(identities(view["fenced"])))
        names = sorted({*plan.remove, *plan.earlier}.difference(pods, self._unknown))
        view = await self._remove(names) if names else view
        advice = Advice(plan, members, view, self._namespace)
        of_nodes = advice.away()
        of_nodes |= {name_of(old): advice.pods_in_the_way(old, its) for old, its in pods.items() if its}
        events = [*plan.events, *advice.progress(names), *advice.unknown()]
        events += islice(of_nodes.values(), NAMED_MAX)
        removed = identities(view["removed"])
        left = {identity: uid for identity, uid in plan.bindings.items() if identity not in removed}
        await self._tell([advice.shortened(event) for event in events])
        for node in self._nodes or ():
            if event := of_nodes.get(node.name):
                subject = {"metadata": {"name": node.name, "uid": node.uid}}
                await self._recorder.record(NODES, subject, advice.shortened(event))
        noted = bindings.NodesConfigMap(cluster, left, bindings.status_of(events), others)
        await bindings.write(self._client, self._namespace, stored, noted)

    async def _look_for_end(self) -> None:
        """If the daemon waits for a cluster, and the previous one has ended, allows the next one."""
        entry = await self._discovery.read_entry()
        if entry is None or self._nodes is None:
            return
        stored = await bindings.read(self._client, self._namespace)
        seems_over = partial(self._ending.seems_over, entry.cluster, stored)
        if not seems_over(self._nodes, time.monotonic()):
            return
        self._heard_at = time.monotonic()
        if self._ending.is_due(self._heard_at) and seems_over(await self._list_nodes(), time.monotonic()):
            written = await self._discovery.write_entry(Entry(entry.version, ended=entry.cluster))
            if written is not None:
                await self._tell([ended_event(entry.cluster)])

    async def _list_nodes(self) -> tuple[NodeInfo, ...]:
        """Lists the nodes now, because the watch may be late."""
        listing = await self._client.listing(NODES, keep=_trimmed)
        self._nodes = tuple(map(node_of, listing.items))
        return self._nodes

    def _plan(
        self,
        members: Collection[MemberInfo],
        nodes: Collection[NodeInfo],
        stored: bindings.NodesConfigMap,
        view: Object,
    ) -> RemovalPlan:
        absent = identities(view.get("absent", ()))  # earlier releases do not list them
        now, wall_s = time.monotonic(), time.time()
        return self._deletions.plan(members, nodes, stored.bindings, now, wall_s, absent=absent)

    async def _old_pods(self, earlier: Collection[str]) -> dict[str, list[str]]:
        """The identities that must stay, each with the pods that have its addresses; none if unknown."""
        runs = await self._ask("GET", "/v1/ring") if earlier else ()
        found: dict[str, list[str]] = {}
        for identity in sorted(earlier):
            try:
                listing = await self._client.listing(PODS, fields=f"spec.nodeName={name_of(identity)}")
            except ApiError as error:  # other removals go on
                self._log.api_failed(error)
                found[identity] = []
                continue
            if pods := pods_of(identity, listing.items, runs):
                found[identity] = pods
        return found

    async def _remove(self, names: Sequence[str]) -> Any:
        """Begins or repeats the removal of some identities. Returns a *roll call* of the HTTP API."""
        try:
            return await self._ask("POST", path_of("v1", "peers", names[0], "remove"), {"also": names[1:]})
        except RefusedError as error:
            self._unknown.update(identity for identity in names if f"no member {identity}." in str(error))
            raise

    async def _tell(self, events: Collection[Event]) -> None:
        for event in events:
            await self._recorder.record_for_nodes(event)

    async def _ask(self, method: str, target: str, body: object = None) -> Any:
        return await asyncio.to_thread(self._daemon.ask, method, target, body)


def _foreign(stored: str, cluster: str) -> Event:
    return Event(
        "AnotherCluster",
        f"no daemon is removed, as the ConfigMap {bindings.NAME} describes cluster {stored}, and the "
        f"daemon on this host belongs to {cluster}. If this cluster is new, delete the ConfigMap's data",
    )


def members_of(rows: Collection[Mapping[str, Any]]) -> list[MemberInfo]:
    """
    Converts the members from the HTTP API.

    Raises:
        RefusedError: the daemon's release does not say which members are removed.
    """
    if any("removed" not in row for row in rows):
        detail = "the daemon on this host is older than this controller. Upgrade it, or wait for its upgrade"
        raise RefusedError("unsupported", detail)
    return [MemberInfo(row["name"], row["incarnation"], row["state"], row["removed"]) for row in rows]


def node_of(item: Object) -> NodeInfo:
    """Converts a Node object."""
    about = item["metadata"]
    return NodeInfo(
        about["name"],
        about["uid"],
        datetime.fromisoformat(about["creationTimestamp"]).timestamp(),
        is_leaving=is_cordoned(item),
        is_off=OFF in taints_of(item),
        is_reporting=all(condition["status"] != "Unknown" for condition in _readiness(item)),
    )


def _trimmed(item: Object) -> Object:
    """
    Only keeps what `node_of` reads.

    Other fields, mostly about images, would need much memory in a large cluster.
    """
    names = ("name", "uid", "resourceVersion", "creationTimestamp", "deletionTimestamp")
    about = {name: item["metadata"].get(name) for name in names}
    spec = item.get("spec") or {}
    kept = {name: spec.get(name) for name in ("unschedulable", "taints")}
    return {"metadata": about, "spec": kept, "status": {"conditions": _readiness(item)}}


def _readiness(node: Object) -> list[Object]:
    """The condition `Ready`, if there is one. It is `Unknown` while the kubelet is silent."""
    conditions = (node.get("status") or {}).get("conditions") or ()
    return [{"type": "Ready", "status": found["status"]} for found in conditions if found["type"] == "Ready"]
