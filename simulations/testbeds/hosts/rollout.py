"""
Replaces the only pod of a `Local` Service on an `AnnouncingCluster`, and counts the connections that fail.

The real kube-proxy runs on the nodes. Each node's test server stands for the pod, which exits when its
endpoint is removed, because kube-proxy then drops the Service's traffic on that node.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from simulations.testbeds.hosts.announcing_cluster import PORT, AnnouncingCluster
from simulations.testbeds.hosts.pod_cluster import PodCluster
from simulations.testbeds.hosts.processes import Process
from simulations.testbeds.kubernetes.programs import program
from weaveipam.kube.discovery import SLICES

PRE_STOP_S = 15.0
"""Seconds for which the old pod serves after its replacement has become ready, as the BGP guide advises."""
START_S = 3.0
"""Seconds from an eviction until the new pod is ready."""
AFTER_S = 10.0
"""Seconds for which connections are counted after the old pod has exited."""
INTERVAL_S = 0.2
"""Seconds between two connections."""


class Connections(NamedTuple):
    """The new connections during one change."""

    failed: int
    total: int


@contextmanager
def kube_proxy(cluster: PodCluster, name: str, kubeconfig: Path, mode: str) -> Iterator[Process]:
    """Runs the real kube-proxy on a node."""
    options = [f"--kubeconfig={kubeconfig}", f"--hostname-override={name}", f"--proxy-mode={mode}"]
    daemon = cluster.daemons[name]
    command = [program("kube-proxy"), *options, "--conntrack-max-per-core=0"]
    process = daemon.launch(command, cluster.directory / f"kube-proxy-{name}.log")
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def count_connections(cluster: AnnouncingCluster, service: str, address: str) -> dict[str, Connections]:
    """Moves a Service's pod from node-1 to node-2 by a `rollout`, and back by a `drain`."""
    moves = _Moves(cluster, service, address)
    with ExitStack() as stack:
        moves.set_pods("node-1")
        for name in cluster.daemons:
            stack.enter_context(kube_proxy(cluster, name, cluster.kubeconfig, "iptables"))
        cluster.wait(lambda: cluster.reach(address) == "node-1", "kube-proxy serves the Service")
        time.sleep(AFTER_S)  # any earlier route has gone
        rollout = moves.replace("node-1", "node-2", 0)
        with cluster.cordoned("node-2"):
            return {"rollout": rollout, "drain": moves.replace("node-2", "node-1", START_S)}


class _Moves(NamedTuple):
    cluster: AnnouncingCluster
    service: str
    address: str

    def replace(self, old: str, new: str, start_s: float) -> Connections:
        """Terminates the old pod, and makes the new one ready after `start_s`."""
        results: list[str | None] = []
        for ready, terminating, seconds in (
            (None, old, start_s),
            (new, old, PRE_STOP_S),
            (new, None, AFTER_S),
        ):
            if seconds:
                self.set_pods(ready, terminating)
                results += self._connect_for(seconds)
        assert results[-1] in (new, None), "the old pod has exited"
        return Connections(results.count(None), len(results))

    def set_pods(self, ready: str | None, terminating: str | None = None) -> None:
        """Writes the Service's EndpointSlice."""
        endpoints = [
            {
                "addresses": [self.cluster.addresses[node]],
                "nodeName": node,
                "conditions": {"ready": node == ready, "serving": True, "terminating": node != ready},
            }
            for node in filter(None, (ready, terminating))
        ]
        change = {"endpoints": endpoints, "ports": [{"name": "", "port": PORT}]}
        self.cluster.administer(lambda client: client.patch(SLICES[0], self.service, change, "default"))

    def _connect_for(self, seconds: float) -> Sequence[str | None]:
        began, results = time.monotonic(), []
        for number in range(round(seconds / INTERVAL_S)):
            time.sleep(max(0, began + number * INTERVAL_S - time.monotonic()))
            results.append(self.cluster.reach(self.address))
        return results
