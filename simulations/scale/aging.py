"""
Ages a cluster by days of deployments, drains and node changes, which fragment its pool.

Each day, all short-lived pods and a few of the others are replaced, with short jobs in between. DaemonSet
pods survive a drain, and so pin addresses on a cordoned node. A day takes only minutes of virtual time,
because the hours in which nothing happens are left out.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from enum import Enum, auto
from ipaddress import IPv4Network
from itertools import count
from random import Random
from typing import NamedTuple

from simulations.scale.elastic_cluster import COOLDOWN_S, SEEDS, ElasticCluster

DAEMON_SET_PODS = 2
"""The number of DaemonSet pods on each node."""
KUBELET_PODS_MAX = 110
LONG_LIVED_SHARE, LONG_LIFE_DAYS = 0.3, 30
"""The fraction of the other pods that are long-lived, and the mean lifetime of these and DaemonSet pods."""
JOBS = 5
"""The mean number of short jobs that a node runs for each pod that is replaced."""
WAVES, WAVE_S = 9, COOLDOWN_S + 2
"""A day's pods are replaced in waves, between which the cooldown of their addresses ends."""
NODE_LIFE_DAYS = 7
"""The days in which a rolling replacement replaces every node."""
SURGE_SHARE = 1 / 16
"""The fraction of the nodes that a rolling replacement replaces at a time."""
STEP_S = 3.0
"""Seconds between the steps of a drain."""


class NodeChurn(Enum):
    """The way in which nodes come and go."""

    ROLLING = "rolling replacement"
    """New nodes replace the oldest ones, which `kubectl drain` empties."""
    AUTOSCALER = "autoscaler"
    """Half of the nodes are drained and deleted each night, and new ones join in the morning."""


class History(NamedTuple):
    """The parameters of an aging cluster. They describe it during the day, when it has all its nodes."""

    churn: NodeChurn
    nodes: int
    pool: str
    utilization: float
    """The fraction of the pool that pods use."""


class Day(NamedTuple):
    """The readings of one day."""

    routes: float
    """The mean number of CIDRs per node at the end of the day."""
    routes_max: int
    """The number of CIDRs of the node that has the most, at the end of the day."""
    routes_peak: float
    """The highest number of CIDRs in the cluster, including during drains, divided by `History.nodes`."""
    ranges: float
    """The mean number of separate ranges per node at the end of the day."""


class _Kind(Enum):
    DAEMON_SET = auto()
    LONG_LIVED = auto()
    SHORT_LIVED = auto()


class _Pod(NamedTuple):
    name: str
    node: str
    kind: _Kind


class AgingCluster:
    """A new cluster with its first pods. The history and the seed determine all its days."""

    def __init__(self, history: History, seed: int) -> None:
        self.cluster = ElasticCluster(history.pool, f"aging/{seed}")
        self._history = history
        self._rng = Random(f"aging/{seed}/pods")
        pods_count = history.utilization * IPv4Network(history.pool).num_addresses
        self._pods_per_node = round(pods_count / history.nodes) - DAEMON_SET_PODS
        """The mean number of pods on a node, without those of DaemonSets."""
        self._pods: dict[str, _Pod] = {}
        self._load: Counter[str] = Counter()
        """The number of pods on each node."""
        self._pod_numbers = count(1)
        self._days = 0
        self._routes_peak = 0
        self._night_nodes = history.nodes // 2 if history.churn is NodeChurn.AUTOSCALER else history.nodes
        self._start_daemon_sets(self.cluster.nodes)
        self._add_nodes(self._night_nodes - SEEDS)
        self.cluster.run(WAVE_S)
        for _ in range(self._night_nodes * self._pods_per_node):
            is_long_lived = self._rng.random() < LONG_LIVED_SHARE
            self._schedule([_Kind.LONG_LIVED if is_long_lived else _Kind.SHORT_LIVED], self.cluster.nodes)
        self.cluster.run(WAVE_S)

    def run_day(self) -> Day:
        """Changes the nodes, replaces the day's pods, and returns the readings."""
        self._days += 1
        self._routes_peak = 0
        if self._history.churn is NodeChurn.ROLLING:
            self._replace_nodes()
        else:
            self._scale_down()
            self._scale_up()
        self._replace_pods()
        nodes, routes = self._history.nodes, self.cluster.count_routes()
        peak = max(self._routes_peak, sum(routes))
        return Day(sum(routes) / nodes, max(routes), peak / nodes, sum(self.cluster.count_ranges()) / nodes)

    # Nodes

    def _replace_nodes(self) -> None:
        nodes = self._history.nodes
        due = nodes * self._days // NODE_LIFE_DAYS - nodes * (self._days - 1) // NODE_LIFE_DAYS
        surge = max(1, round(nodes * SURGE_SHARE))
        for done in range(0, due, surge):
            new = self._add_nodes(min(surge, due - done))
            self._retire(self.cluster.nodes[: len(new)], new)

    def _scale_down(self) -> None:
        """Deletes the day's additional pods, and mostly those nodes that have few long-lived pods."""
        surplus = len(self.cluster.nodes) - self._night_nodes
        if not surplus:
            return
        for pod in self._rng.sample(self._pods_of(_Kind.SHORT_LIVED), surplus * self._pods_per_node):
            self._stop(pod)
        long_lived = Counter(pod.node for pod in self._pods_of(_Kind.LONG_LIVED))
        ranked = sorted(self.cluster.nodes, key=lambda node: long_lived[node] + 3 * self._rng.random())
        self._retire([*ranked[: surplus - 1], self._rng.choice(ranked[surplus - 1 :])], new=())
        self.cluster.run(WAVE_S)

    def _scale_up(self) -> None:
        new = self._add_nodes(self._history.nodes - self._night_nodes)
        self._schedule([_Kind.SHORT_LIVED] * len(new) * self._pods_per_node, new)
        self.cluster.run(STEP_S)

    def _add_nodes(self, amount: int) -> list[str]:
        new = self.cluster.add_nodes(amount)
        self._start_daemon_sets(new)
        return new

    def _retire(self, old: Sequence[str], new: Sequence[str]) -> None:
        """Cordons, drains and deletes nodes. If there are `new` nodes, half of the evicted pods go there."""
        self.cluster.cordon(old, may_stay=self._history.churn is NodeChurn.ROLLING)
        self._run_drain_step()
        evicted = [pod for pod in self._pods_of(_Kind.LONG_LIVED, _Kind.SHORT_LIVED) if pod.node in old]
        for pod in evicted:
            self._stop(pod)
        self._run_drain_step()
        kinds, half = [pod.kind for pod in evicted], len(evicted) // 2 if new else 0
        self._schedule(kinds[:half], new)
        self._schedule(kinds[half:], [node for node in self.cluster.nodes if node not in old])
        self._run_drain_step()
        self._pods = {name: pod for name, pod in self._pods.items() if pod.node not in old}
        self.cluster.delete_nodes(old)

    def _run_drain_step(self) -> None:
        self.cluster.run(STEP_S)
        self._routes_peak = max(self._routes_peak, sum(self.cluster.count_routes()))

    # Pods

    def _replace_pods(self) -> None:
        rng = self._rng
        due = [
            pod
            for pod in self._pods.values()
            if pod.kind is _Kind.SHORT_LIVED or rng.random() < 1 / LONG_LIFE_DAYS
        ]
        rng.shuffle(due)
        for wave in range(WAVES):
            for pod in due[wave::WAVES]:
                self._stop(pod)
            for pod in due[wave::WAVES]:
                node = pod.node if pod.kind is _Kind.DAEMON_SET else self._choose_node(self.cluster.nodes)
                self.cluster.run_jobs(node, rng.randint(0, 2 * JOBS))
                self._start(node, pod.kind)
            self.cluster.run(WAVE_S)

    def _start_daemon_sets(self, nodes: Sequence[str]) -> None:
        for node in [*nodes] * DAEMON_SET_PODS:
            self._start(node, _Kind.DAEMON_SET)

    def _schedule(self, kinds: Sequence[_Kind], nodes: Sequence[str]) -> None:
        for kind in kinds:
            self._start(self._choose_node(nodes), kind)

    def _choose_node(self, nodes: Sequence[str]) -> str:
        """Returns the emptier of two random nodes that have room for a pod."""
        with_room = [node for node in nodes if self._load[node] < KUBELET_PODS_MAX]
        return min(self._rng.choices(with_room, k=2), key=self._load.__getitem__)

    def _pods_of(self, *kinds: _Kind) -> list[_Pod]:
        return [pod for pod in self._pods.values() if pod.kind in kinds]

    def _start(self, node: str, kind: _Kind) -> None:
        name = f"pod-{next(self._pod_numbers)}"
        self._pods[name] = _Pod(name, node, kind)
        self._load[node] += 1
        self.cluster.start_pod(node, name)

    def _stop(self, pod: _Pod) -> None:
        del self._pods[pod.name]
        self._load[pod.node] -= 1
        self.cluster.stop_pod(pod.node, pod.name)
