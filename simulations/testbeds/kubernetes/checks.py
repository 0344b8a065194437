"""Compares pods, daemons, kernels and packets of a cluster until they agree, or time is up."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from simulations.testbeds.kubernetes import findings, observe, probes, silent_outages, workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.findings import Pod

SETTLE_S = 90.0
"""Seconds after a fault within which a cluster must be healthy again."""

LEAK_S = 300.0
"""
Seconds for which an address may be lost to all pods.

A daemon looks every two minutes for pods that are gone without a deletion, and must miss them twice. The
addresses of a deleted node return sooner.
"""

_ANSWER_S = 2.0
"""How long a pod or a Service may take to answer."""

_PAUSE_S = 0.5


class _FinalError(Exception):
    """A problem that no later event can repair."""

    def __init__(self, sentences: list[str]) -> None:
        super().__init__("; ".join(sentences))
        self.sentences = sentences


def wait_well(cluster: Cluster, pods_count: int, timeout_s: float = SETTLE_S) -> list[str]:
    """
    The problems that are left when the time is up, in sentences; none if all was well before.

    An address that two daemons have allocated is reported at once: it may never be repaired.
    """
    before: set[str] = set()

    def wrong() -> list[str]:
        nonlocal before
        # Daemons are not asked at the same instant, so a duplicate counts if it is seen twice in a row.
        twice = set(_given_twice(cluster))
        if twice & before:
            raise _FinalError(sorted(twice & before))
        before = twice
        return _wrong(cluster, pods_count)

    return _wait(wrong, timeout_s)


def wait_nothing_lost(cluster: Cluster, timeout_s: float = LEAK_S) -> list[str]:
    """Addresses that have no pod, or belong to a lost node, when the time is up; in sentences."""

    def wrong() -> list[str]:
        pods = observe.pods(cluster)
        return findings.without_pod(pods, observe.views(cluster, ())) + observe.out_of_reach(cluster)

    return _wait(wrong, timeout_s)


def wait_quiet(cluster: Cluster, timeout_s: float = SETTLE_S) -> list[str]:
    """The findings that `check --all` still reports when the time is up."""
    return _wait(lambda: silent_outages.problems(cluster), timeout_s)


def _wait(wrong: Callable[[], list[str]], timeout_s: float) -> list[str]:
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            sentences = wrong()
        except OSError as error:  # something does not answer yet
            sentences = [str(error)]
        except _FinalError as error:
            return error.sentences
        if not sentences or time.monotonic() > deadline:
            return sentences
        time.sleep(_PAUSE_S)


def _given_twice(cluster: Cluster) -> list[str]:
    found = {}
    for node in cluster.nodes:
        with suppress(OSError):  # it does not run at the moment
            found[node.name] = observe.allocated(node)
    return findings.given_twice(found)


def _wrong(cluster: Cluster, pods_count: int) -> list[str]:
    """The first kind of problem that is found; later kinds would follow from it."""
    nodes = observe.objects(cluster, "nodes")
    waiting = [node["metadata"]["name"] for node in nodes if not observe.is_true(node, "Ready")]
    if waiting:
        return [f"{name} is not Ready" for name in waiting]
    pods = observe.pods(cluster)
    ready = [pod for pod in pods if pod.is_ready]
    ready_count = sum(workload.has(pod.name) for pod in ready)
    if ready_count < pods_count:
        return [f"{ready_count} of {pods_count} pods are Ready"]
    views = observe.views(cluster, {pod.address for pod in ready})
    wrong = findings.wrong_addresses(ready, views) + findings.wrong_routes(ready, views)
    return wrong or _silent(cluster, ready)


def _silent(cluster: Cluster, pods: Sequence[Pod]) -> list[str]:
    """Pods and Services that do not answer a pod."""
    nodes = {node.name: node for node in cluster.nodes}
    service = next(
        item["spec"]["clusterIP"]
        for item in observe.objects(cluster, "services")
        if item["metadata"]["name"] == workload.NAME
    )

    def ask(pod: Pod) -> list[str]:
        namespace = observe.network_namespace(nodes[pod.node], pod)
        others = {other.address: other for other in pods if other != pod}
        wrong = [
            f"{pod.name} on {pod.node} does not reach {others[address].name} on {others[address].node}: {why}"
            for address, why in probes.unreachable(namespace, others, _ANSWER_S).items()
        ]
        why = probes.fetch(namespace, service, workload.SERVICE_PORT, _ANSWER_S)
        if why is not None:
            wrong.append(f"the Service {workload.NAME} does not answer {pod.name} on {pod.node}: {why}")
        return wrong

    with ThreadPoolExecutor(max_workers=16) as pool:
        return [sentence for sentences in pool.map(ask, pods) for sentence in sentences]
