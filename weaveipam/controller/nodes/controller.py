"""
The node controller, which removes the daemons of deleted Nodes and daemons that have lost their disk.

Removing a daemon lets the other daemons reuse its addresses. The controller reads the Nodes from the API
server and the members from the local daemon. `removal` turns them into a plan, and the daemons then agree on
each removal by consensus. While the API server or the local daemon is unreachable, the controller does
nothing. If all Nodes were deleted, it allows a new cluster to form (see `cluster_end`).

A daemon's *identity* is its name and incarnation number, and its *binding* records the Node on which it runs.
A daemon that loses its disk restarts with a new identity, and its *earlier* identity must be removed.

A plan covers all Nodes, so there is no work queue. Watches only record that something has changed, and the
next periodic check handles all changes together.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from itertools import islice

from weaveipam.client.errors import RefusedError
from weaveipam.client.responses import Member, RollCall
from weaveipam.controller.manager import Controller, Manager
from weaveipam.controller.nodes import bindings
from weaveipam.controller.nodes.advice import NAMED_MAX, Advice, identities
from weaveipam.controller.nodes.bindings import NodesConfigMap
from weaveipam.controller.nodes.cluster_end import ClusterEndDetector, ended_event, find_unbound
from weaveipam.controller.nodes.old_pods import pods_of
from weaveipam.controller.nodes.registrations import Registrations, with_registered
from weaveipam.controller.nodes.removal import (
    GRACE_S,
    DecisionInfo,
    MemberInfo,
    NodeInfo,
    RemovalPlan,
    RemovalPlanner,
    electors_suffice,
    name_of,
)
from weaveipam.controller.nodes.survivors import Survivors, select_daemon_nodes, survivors_of
from weaveipam.controller.shared_kinds import ALL_NODES, DAEMON_PODS
from weaveipam.core.protocol.refusals import Cause
from weaveipam.kube.client import CONFIG_MAPS, NODES, PODS, ApiError, NotFoundError, Object
from weaveipam.kube.discovery import Discovery, Entry
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Key
from weaveipam.kube.node import OUT_OF_SERVICE, is_terminating, taints_of
from weaveipam.kube.objects import condition_of, only_identity

CHECK_S = 5.0
"""Seconds between two checks."""
FAST_CHECK_S = 0.5
"""Seconds between two checks while Nodes are being deleted, so that their electors are replaced in time."""
RESYNC_S = 30.0
"""Seconds for which checks are skipped if there was nothing to do, unless the daemon or a Node changes."""
RESIGN_S = 30.0
"""Seconds without a response from its daemon after which the leader resigns in favour of another replica."""


def register(manager: Manager, grace_s: float = GRACE_S, outside: Sequence[str] = ()) -> None:
    """Registers the node controller. See `RemovalPlanner` for `grace_s` and `outside`."""

    async def setup(controller: Controller) -> None:
        NodeController(controller, RemovalPlanner(grace_s, outside))  # grace periods restart with each run

    manager.add("nodes", setup)


class NodeController:
    """Periodically compares the members with the Nodes, and removes daemons that are permanently gone."""

    def __init__(self, controller: Controller, planner: RemovalPlanner) -> None:
        self._manager = manager = controller.manager
        self._client, self._daemon, self._clock = manager.client, manager.daemon, manager.clock
        self._namespace = manager.namespace
        self._planner = planner
        self._end_detector = ClusterEndDetector(planner.grace_s)
        self._registrations = Registrations(planner.grace_s)
        self._discovery = Discovery(manager.client, manager.namespace)
        self._nodes: dict[Key, NodeInfo] = {}
        self._has_changes = True
        """Whether a Node has changed, or the daemon has reported an event, since the last check began."""
        self._steady: NodesConfigMap | None = None
        """The bindings after the last check, which began at `_checked_at`, if it found nothing to do."""
        self._checked_at = 0.0
        self._responded_at = self._clock.now()
        """When the daemon last responded as a member, or its cluster last appeared to have ended."""
        self._informer = controller.informer(ALL_NODES, optional=True)
        self._check_soon = controller.every(
            CHECK_S, self._check_or_resign, at_start=True, pause_s=FAST_CHECK_S
        )
        controller.watch(self._informer, self._node_changed)
        controller.watch_pools(self._daemon_changed)

    def _node_changed(self, key: Key) -> None:
        before, item = self._nodes.pop(key, None), self._informer.objects.get(key)
        if item is not None:
            self._nodes[key] = node = node_of(item)
            if node.is_leaving and not (before and before.is_leaving):
                self._check_soon()
        self._has_changes |= self._nodes.get(key) != before

    def _daemon_changed(self, _pools: Collection[str]) -> None:
        self._has_changes = True

    async def _check_or_resign(self) -> None:
        now = self._clock.now()
        steady = self._steady
        if (
            steady
            and not self._has_changes
            and now < self._checked_at + self._manager.pools.stretched(RESYNC_S)
        ):
            self._responded_at = now  # a lost connection would have been reported as an event
            return
        self._has_changes, self._steady, self._checked_at = False, None, now
        try:
            await self._check(steady)
        finally:
            if self._clock.now() >= self._responded_at + RESIGN_S:
                self._manager.resign()

    async def _check(self, steady: NodesConfigMap | None) -> None:
        cluster = (await self._daemon.pool_changes())["cluster_id"]
        if not cluster:
            await self._check_cluster_end()
            return
        members = members_of(await self._daemon.members())
        self._responded_at = self._clock.now()
        if not self._informer.synced.is_set():
            return
        stored = await self._read_bindings(steady)
        if stored.cluster not in {"", cluster}:
            entry = await self._discovery.read_entry() or Entry("")
            if entry.cluster != cluster:
                if entry.cluster or not entry.founder:  # otherwise the founder is about to write the ID
                    await self._manager.recorder.record_for_nodes(_mismatch_event(stored.cluster, cluster))
                return
            # The bindings belong to the previous cluster.
            stored = NodesConfigMap(source=stored.source, registered=stored.registered)
        await self._reconcile(cluster, members, stored)

    async def _read_bindings(self, steady: NodesConfigMap | None) -> NodesConfigMap:
        """Reads the ConfigMap, unless the cache, which may lag behind a write, shows that it is `steady`."""
        with suppress(NotFoundError):
            if steady and steady.source == await self._manager.cached.get(
                CONFIG_MAPS, bindings.NAME, self._namespace
            ):
                return steady
        return await bindings.read(self._client, self._namespace)

    async def _reconcile(self, cluster: str, members: Collection[MemberInfo], stored: NodesConfigMap) -> None:
        """Plans the removals, stores the bindings, removes daemons, and records events for operators."""
        nodes, progress = tuple(self._nodes.values()), await self._daemon.decisions()
        plan = self._plan(members, nodes, stored, progress)
        if plan.remove or plan.earlier:
            nodes = await self._list_nodes()  # a Node may have registered again
            plan = self._plan(members, nodes, stored, progress)
        no_binding = find_unbound(members, plan.bindings, stored.unbound)
        pending = self._registrations.pending(stored.registered, plan.bindings, nodes, self._clock.now())
        updated = NodesConfigMap(cluster, plan.bindings, stored.status, no_binding, registered=pending)
        stored = await bindings.write(self._client, stored, updated)
        if plan.leaving:
            await self._daemon.replace_electors(plan.leaving)
        # The daemon reports an identity as `fenced` once its removal is in progress.
        pods = await self._find_old_pods(set(plan.earlier).difference(identities(progress["fenced"])))
        names = sorted({*plan.remove, *plan.earlier}.difference(pods, self._planner.rejected))
        survivors = (
            await self._find_survivors(plan, members, nodes, progress, names, no_binding) if names else None
        )
        progress = await self._remove(names, survivors) if names else progress
        advice = Advice(plan, members, progress, self._namespace)
        node_events = advice.unreachable_node_events()
        node_events |= {
            name_of(old): advice.blocking_pods_event(old, pod_names)
            for old, pod_names in pods.items()
            if pod_names
        }
        events = [*plan.events, *advice.progress(names, survivors), *advice.unknown_daemon_events()]
        events += islice(node_events.values(), NAMED_MAX)
        removed = identities(progress["removed"])
        remaining = {identity: uid for identity, uid in plan.bindings.items() if identity not in removed}
        for event in events:
            await self._manager.recorder.record_for_nodes(advice.truncate(event))
        for node in nodes:
            if node.name in node_events:
                subject = {"metadata": {"name": node.name, "uid": node.uid}}
                await self._manager.recorder.record(NODES, subject, advice.truncate(node_events[node.name]))
        updated = NodesConfigMap(
            cluster, remaining, bindings.status_of(events), no_binding, registered=pending
        )
        stored = await bindings.write(self._client, stored, updated)
        if plan.is_steady:
            self._steady = stored

    async def _check_cluster_end(self) -> None:
        """Allows a new cluster to form if the previous one has ended. The local daemon is waiting to join."""
        entry = await self._discovery.read_entry()
        if entry is None or not self._informer.synced.is_set():
            return
        stored = await bindings.read(self._client, self._namespace)
        seems_ended = partial(self._end_detector.seems_ended, entry.cluster, stored)
        if not seems_ended(self._nodes.values(), self._clock.now()):
            return
        self._responded_at = self._clock.now()
        if self._end_detector.is_due(self._responded_at) and seems_ended(
            await self._list_nodes(), self._clock.now()
        ):
            written = await self._discovery.write_entry(Entry(entry.version, ended=entry.cluster))
            if written is not None:
                await self._manager.recorder.record_for_nodes(ended_event(entry.cluster))

    async def _list_nodes(self) -> tuple[NodeInfo, ...]:
        """Lists the Nodes directly from the API server, because the informer's cache may be stale."""
        return tuple(map(node_of, (await self._client.listing(NODES, keep=ALL_NODES.keep)).items))

    def _plan(
        self,
        members: Collection[MemberInfo],
        nodes: Collection[NodeInfo],
        stored: NodesConfigMap,
        progress: RollCall,
    ) -> RemovalPlan:
        absent = identities(progress["absent"])
        now, wall_s = self._clock.now(), self._clock.wall().timestamp()
        electors = identities(progress["electors"])
        known_identities = {*find_unbound(members, {}, stored.unbound), *absent}
        bound = with_registered(stored.bindings, stored.registered, known_identities)
        awaited: dict[str, Collection[str]] = {}
        for reclaim in progress.get("reclaims", ()):
            awaited |= dict.fromkeys(identities(reclaim["closed"]), identities(reclaim["awaited"]))
        decisions = DecisionInfo(absent=absent, electors=electors, awaited=awaited)
        return self._planner.plan(members, nodes, bound, now, wall_s, decisions)

    async def _find_survivors(
        self,
        plan: RemovalPlan,
        members: Collection[MemberInfo],
        nodes: Collection[NodeInfo],
        progress: RollCall,
        names: Collection[str],
        no_binding: Collection[str],
    ) -> Survivors | None:
        """
        Returns the daemons that remain after `names` are removed, or None if the quorum is intact.

        `no_binding` has the identities that were never seen on a Node.
        """
        gone = {*names, *plan.remove, *identities(progress["fenced"])}
        if not progress["needs_survivors"] and electors_suffice(gone, identities(progress["electors"])):
            return None
        survivors_among = partial(
            survivors_of, plan, members, gone=gone, unbound=no_binding, patterns=self._planner.outside
        )
        if not (survivors := survivors_among(nodes)).unresponsive_nodes:
            return survivors
        desired_count = await self._discovery.count_agents()
        pods = await self._client.listing(PODS, self._namespace, labels=DAEMON_PODS, keep=_pod_placement)
        return survivors_among(select_daemon_nodes(nodes, {pod["node"] for pod in pods.items}, desired_count))

    async def _find_old_pods(self, earlier: Collection[str]) -> dict[str, list[str]]:
        """
        Returns the earlier identities that must not be removed yet, with the pods using their addresses.

        An identity also stays, with an empty list, if its node's pods cannot be listed.
        """
        ring = await self._daemon.ring() if earlier else []
        pods_by_identity: dict[str, list[str]] = {}
        for identity in sorted(earlier):
            try:
                listing = await self._client.listing(PODS, fields=f"spec.nodeName={name_of(identity)}")
            except ApiError as error:  # this must not block other removals
                self._manager.log.api_failed(error)
                pods_by_identity[identity] = []
                continue
            if pods := pods_of(identity, listing.items, ring):
                pods_by_identity[identity] = pods
        return pods_by_identity

    async def _remove(self, names: Sequence[str], survivors: Survivors | None) -> RollCall:
        """Requests the removal of some identities, or repeats the request, and returns its progress."""
        survivor_names = survivors.names if survivors is not None and survivors.is_complete else ()
        try:
            return await self._daemon.remove_members(names, survivor_names)
        except RefusedError as error:
            if error.cause == Cause.UNKNOWN_MEMBER:
                self._planner.rejected.add(error.subject)
            raise


def _pod_placement(pod: Object) -> Object:
    return {**only_identity(pod), "node": pod["spec"].get("nodeName")}


def _mismatch_event(stored: str, cluster: str) -> Event:
    return Event(
        "AnotherCluster",
        f"no daemon is removed, because the ConfigMap {bindings.NAME} describes cluster {stored}, and the "
        f"daemon on this host belongs to {cluster}. If this cluster is new, delete the ConfigMap's data",
    )


def members_of(rows: Collection[Member]) -> list[MemberInfo]:
    """Converts the members from the HTTP API."""
    return [
        MemberInfo(row["name"], row["incarnation"], row["state"], row["removed"], row["seconds_in_state"])
        for row in rows
    ]


def node_of(item: Object) -> NodeInfo:
    """Extracts the fields that removals depend on from a Node object."""
    metadata = item["metadata"]
    return NodeInfo(
        metadata["name"],
        metadata["uid"],
        datetime.fromisoformat(metadata["creationTimestamp"]).timestamp(),
        is_leaving=is_terminating(item),
        is_out_of_service=OUT_OF_SERVICE in taints_of(item),
        is_reporting=condition_of(item, "Ready").get("status") != "Unknown",
        is_running=condition_of(item, "Ready").get("status") in {"True", "False"},
    )
