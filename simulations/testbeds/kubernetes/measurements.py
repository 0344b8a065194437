"""Measures weaveipam on a real cluster, and compares it with the standard CNI plugins where possible."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from statistics import mean
from threading import Event
from typing import NamedTuple

from simulations.testbeds.kubernetes import faults, install, observe, probes, reference, workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.findings import Pod
from simulations.testbeds.kubernetes.layout import Variant
from simulations.testbeds.kubernetes.processes import resources
from simulations.testbeds.kubernetes.programs import CannotStartError
from simulations.testbeds.kubernetes.runner import Plan
from simulations.testbeds.waiting import WaitTimeoutError, wait_until

PODS_COUNT = 100
_IDLE_S = 30.0
_READY_TIMEOUT_S = 600.0
_RESTART_S = 15.0
"""Seconds to keep pinging after containers are killed, long enough for the kubelet to restart them."""

_REACH_TIMEOUT_S = 10.0
_MIB = 1 << 20
Say = Callable[[str], None]


class Measure(NamedTuple):
    """A measured value, and the limit (`bar`) that it must not exceed."""

    name: str
    value: float
    bar: float
    unit: str

    @property
    def holds(self) -> bool:
        """Whether the value is within its limit."""
        return self.value <= self.bar

    def line(self) -> str:
        """Formats the measurement as one line of the report."""
        verdict = "held" if self.holds else "MISSED"
        return f"{self.name:<52}{self.value:8.2f} {self.unit:<4} bar {self.bar:.2f}  {verdict}"


def measure(cluster: Cluster, plan: Plan, say: Say) -> list[Measure]:
    """
    Starts a cluster and takes all measurements. The cluster is left running.

    Raises:
        CannotStartError: the cluster did not start, or pods were not ready in time.
    """
    cluster.start(plan.nodes, say, plan.images, with_image=True, variant=Variant(plan.proxy_mode))
    results: list[Measure] = []
    for step in (
        partial(_measure_install, plan),
        _measure_idle,
        _measure_reachability,
        _measure_packet_loss,
        _measure_pod_startup,
    ):
        measures = step(cluster, say)
        results += measures
        for measurement in measures:
            say(measurement.line())
    return results


def _measure_install(plan: Plan, cluster: Cluster, _say: Say) -> list[Measure]:
    elapsed_s = install.install(cluster, plan.manifests)
    return [Measure("from apply to every node Ready", elapsed_s, 20, "s")]


def _measure_idle(cluster: Cluster, say: Say) -> list[Measure]:
    """Measures the highest memory and CPU usage among the idle daemons."""
    say(f"observe idle daemons for {_IDLE_S:.0f} s")
    pids = [pid for node in cluster.nodes for pid in faults.container_processes(cluster, node, "weaveipam")]
    before = {pid: resources(pid) for pid in pids}
    time.sleep(_IDLE_S)
    after = {pid: resources(pid) for pid in pids}
    share = max(after[pid].cpu_s - before[pid].cpu_s for pid in pids) / _IDLE_S
    memory = max(usage.memory_bytes for usage in after.values()) / _MIB
    return [
        Measure("memory of an idle daemon", memory, 80, "MiB"),
        Measure("processor time of an idle daemon", 100 * share, 1, "%"),
    ]


def _measure_reachability(cluster: Cluster, say: Say) -> list[Measure]:
    """Measures the longest delay from two pods becoming Ready until they can reach each other."""
    say("start pods, and send packets between them as soon as they are Ready")
    count = 4 * len(cluster.nodes)
    workload.start(cluster, count)
    nodes = {node.name: node for node in cluster.nodes}
    known: dict[str, Pod] = {}
    waits = [0.0]

    def reach(pod: Pod, others: Collection[str]) -> float:
        began = time.monotonic()
        namespace = observe.network_namespace(nodes[pod.node], pod)
        unreachable = probes.unreachable(namespace, others, _REACH_TIMEOUT_S)
        return _READY_TIMEOUT_S if unreachable else time.monotonic() - began

    def reach_new_pods(pool: ThreadPoolExecutor) -> int:
        fresh = {pod.address: pod for pod in observe.pods(cluster) if pod.is_ready}
        new = [pod for address, pod in fresh.items() if address not in known]
        known.update(fresh)
        waits.extend(pool.map(reach, new, [known.keys() - {pod.address} for pod in new]))
        return len(known)

    with ThreadPoolExecutor(max_workers=16) as pool:
        _wait_for_pods(lambda: reach_new_pods(pool) >= count, pause_s=0)
    return [Measure("from two pods Ready until they reach each other", max(waits), 1, "s")]


def _measure_packet_loss(cluster: Cluster, say: Say) -> list[Measure]:
    """Counts the pings lost between two nodes while weaveipam's containers are killed on both."""
    found = []
    for containers in (("weaveipam",), ("routes",), ("weaveipam", "routes")):
        say(f"kill {' and '.join(containers)} on two nodes while a pod pings another")
        nodes = {node.name: node for node in cluster.nodes}
        pods = {pod.node: pod for pod in observe.pods(cluster) if pod.is_ready}
        one, other = sorted(pods)[:2]
        namespace = observe.network_namespace(nodes[one], pods[one])
        stop = Event()
        with ThreadPoolExecutor(max_workers=1) as pool:
            counts = pool.submit(probes.count_lost, namespace, pods[other].address, stop)
            time.sleep(1)
            for name in (one, other):
                for container in containers:
                    faults.kill_container(cluster, nodes[name], container)
            time.sleep(_RESTART_S)
            stop.set()
        sent, lost = counts.result()
        found.append(Measure(f"pings lost of {sent}, {' and '.join(containers)} killed", lost, 0, ""))
    return found


def _measure_pod_startup(cluster: Cluster, say: Say) -> list[Measure]:
    """Compares how long many pods take to become Ready with weaveipam and with the `reference` network."""
    times: dict[bool, list[float]] = {True: [], False: []}
    for uses_weaveipam in (True, False, False, True):
        _remove_pods(cluster)
        if uses_weaveipam:
            reference.remove(cluster)
        else:
            reference.install(cluster)
        began = time.monotonic()
        workload.start(cluster, PODS_COUNT)
        _wait_for_pods(lambda: sum(pod.is_ready for pod in observe.pods(cluster)) >= PODS_COUNT)
        times[uses_weaveipam].append(time.monotonic() - began)
        name = "weaveipam" if uses_weaveipam else "bridge and host-local"
        say(f"{PODS_COUNT} pods were Ready after {times[uses_weaveipam][-1]:.1f} s with {name}")
    name = f"{PODS_COUNT} pods Ready; the bar is bridge and host-local"
    return [Measure(name, mean(times[True]), mean(times[False]), "s")]


def _remove_pods(cluster: Cluster) -> None:
    workload.start(cluster, 0)
    _wait_for_pods(lambda: not observe.pods(cluster))


def _wait_for_pods(condition: Callable[[], bool], pause_s: float = 0.5) -> None:
    try:
        wait_until(condition, timeout_s=_READY_TIMEOUT_S, pause_s=pause_s)
    except WaitTimeoutError:
        raise CannotStartError(f"pods were not as expected after {_READY_TIMEOUT_S:.0f} s") from None
