"""
Models of the Kubernetes API server and of the controller process, for the simulations in `formations`.

The controller model makes its decisions with the production code in `weaveipam.controller`, based on the
responses of one daemon.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from itertools import count
from random import Random
from typing import Any

from simulations.simulator.faults.nodepool import members_of
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.timeline import Timeline
from weaveipam.controller.nodes.bindings import NodesConfigMap
from weaveipam.controller.nodes.cluster_end import ClusterEndDetector, find_unbound
from weaveipam.controller.nodes.removal import NodeInfo, RemovalPlanner
from weaveipam.core.protocol.requests.membership import RemovePeers
from weaveipam.core.protocol.requests.status import FormationStatus, GetFormationStatus
from weaveipam.kube.discovery import Agent, Entry

TIMEOUT_S = 2.0
"""Seconds for which a client waits for the API server."""
FAILED = object()
"""The result of a request to which the API server did not respond."""
CHECK_S = 5.0
"""Seconds between two checks by the controller."""
GRACE_S = 20.0
"""Seconds for which the controller waits before it removes a daemon whose Node is gone."""


class ApiServer:
    """
    An API server that stores the Nodes and weaveipam's two ConfigMaps, and can be restored from a backup.

    Requests that are in progress during a restore fail.
    """

    def __init__(self, timeline: Timeline, rng: Random) -> None:
        self.is_up = True
        self.entry = Entry("1")
        """The ConfigMap in which the daemons record the founder and the cluster ID."""
        self.noted = NodesConfigMap()
        """The ConfigMap in which the controller records which Node each member runs on."""
        self.nodes: tuple[NodeInfo, ...] = ()
        self.hosts: tuple[NodeInfo, ...] = ()
        """The hosts that really exist. After a restore, `nodes` differs from this for a while."""
        self.agents: tuple[Agent, ...] = ()
        """The daemons whose pods have an address."""
        self.wanted = 0
        """The number of daemons that the DaemonSet wants."""
        self._timeline = timeline
        self._rng = rng
        self._backups: list[tuple[Entry, NodesConfigMap, tuple[NodeInfo, ...]]] = []
        self._take_backup()
        self._versions = count(2)
        self._starts = 0
        """The number of restores so far. A request fails if this number changes while it is in progress."""
        self._listed: tuple[Agent, ...] = ()
        """The list that `list_agents` returned last."""

    def ask(self, act: Callable[[], object], callback: Callable[[Any], None]) -> None:
        """Runs `act` on the server after a delay, and then passes its result or `FAILED` to `callback`."""
        self._timeline.after(self._delay_s(), self._handle_request, self._starts, act, callback)

    def write(self, entry: Entry) -> Entry | None:
        """Updates the daemons' ConfigMap and returns it, or returns None on a version conflict."""
        if entry.version != self.entry.version:
            return None
        return self.store(entry)

    def store(self, entry: Entry) -> Entry:
        """Overwrites the daemons' ConfigMap regardless of its version, and returns it."""
        self.entry = replace(entry, version=str(next(self._versions)))
        self._take_backup()
        return self.entry

    def note(self, config_map: NodesConfigMap) -> None:
        """Stores the controller's ConfigMap."""
        self.noted = config_map
        self._take_backup()

    def list_agents(self) -> tuple[Agent, ...]:
        """Returns the list of daemons or, half of the time, the previous list, which may be stale."""
        if not self._rng.randrange(2):
            self._listed = self.agents
        return self._listed

    def restore(self) -> None:
        """
        Restores all objects and their versions from a random backup, which also restarts the server.

        After a while, the Nodes match the hosts again, because kubelets register and Nodes without a host are
        deleted.
        """
        self._starts += 1
        backup = self._rng.choice((self._backups[0], self._rng.choice(self._backups)))
        self.entry, self.noted, self.nodes = backup
        self._timeline.after(self._rng.uniform(0, 20), self.register)

    def register(self) -> None:
        """Updates the Nodes to match the hosts."""
        self.nodes = self.hosts
        self._take_backup()

    def _take_backup(self) -> None:
        self._backups.append((self.entry, self.noted, self.nodes))

    def _handle_request(
        self, starts: int, act: Callable[[], object], callback: Callable[[Any], None]
    ) -> None:
        result = act() if self.is_up and starts == self._starts else FAILED
        delay_s = self._delay_s() if result is not FAILED else TIMEOUT_S
        self._timeline.after(delay_s, self._deliver_response, starts, result, callback)

    def _deliver_response(self, starts: int, result: object, callback: Callable[[Any], None]) -> None:
        callback(result if starts == self._starts and self.is_up else FAILED)

    def _delay_s(self) -> float:
        return min(self._rng.paretovariate(1.2) * 0.001, TIMEOUT_S)


class Controller:
    """The leading controller replica. Occasionally, leadership moves to a replica on another node."""

    def __init__(
        self, server: ApiServer, machines: Mapping[str, Machine], timeline: Timeline, rng: Random
    ) -> None:
        self._server = server
        self._machines = machines
        self._timeline = timeline
        self._rng = rng
        self._numbers = count(rng.getrandbits(60))
        self._leader = ""
        self._removal_planner = RemovalPlanner()
        self._end_detector = ClusterEndDetector()
        self._check()

    def _check(self) -> None:
        self._timeline.after(CHECK_S, self._check)
        running = sorted(name for name, machine in self._machines.items() if machine.running and machine.idle)
        if not running:
            return
        # Leadership also moves at random, on one check in 20.
        if self._leader not in running or not self._rng.randrange(20):
            self._leader = self._rng.choice(running)
            self._removal_planner = RemovalPlanner(grace_s=GRACE_S)
            self._end_detector = ClusterEndDetector(GRACE_S)
        machine = self._machines[self._leader]
        node = machine.show(GetFormationStatus())
        if isinstance(node, FormationStatus):
            handle = self._reconcile_members if node.cluster_id else self._detect_cluster_end
            self._server.ask(
                lambda: (self._server.entry, self._server.noted),
                lambda config_maps: handle(config_maps, node),
            )

    def _reconcile_members(self, config_maps: Any, node: FormationStatus) -> None:
        """Records which Node each member runs on, and removes the members whose Nodes were deleted."""
        machine = self._machines.get(node.peer.name)
        if config_maps is FAILED or machine is None or not machine.running or not machine.idle:
            return
        entry, config_map = config_maps
        if config_map.cluster not in {"", node.cluster_id}:
            if entry.cluster != node.cluster_id:
                return
            config_map = NodesConfigMap()
        members, now = members_of(machine), self._timeline.now
        plan = self._removal_planner.plan(members, self._server.nodes, config_map.bindings, now, now)
        updated = NodesConfigMap(
            node.cluster_id, plan.bindings, unbound=find_unbound(members, plan.bindings, config_map.unbound)
        )
        if updated != config_map:
            self._server.ask(lambda: self._server.note(updated), lambda _result: None)
        if plan.remove:
            machine.ask(next(self._numbers), RemovePeers(plan.remove), lambda _result: None)

    def _detect_cluster_end(self, config_maps: Any, _node: FormationStatus) -> None:
        """Marks the cluster as ended if all its nodes are gone, so that a new cluster can form."""
        if config_maps is FAILED:
            return
        entry, config_map = config_maps

        def on_nodes(nodes: Any) -> None:
            now = self._timeline.now
            if nodes is FAILED or not self._end_detector.seems_ended(entry.cluster, config_map, nodes, now):
                return
            if self._end_detector.is_due(now):
                ended = Entry(entry.version, ended=entry.cluster)
                self._server.ask(lambda: self._server.write(ended), lambda _result: None)

        self._server.ask(lambda: self._server.nodes, on_nodes)
