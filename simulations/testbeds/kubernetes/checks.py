"""
Waits for a test cluster to become healthy, and reports the problems that remain after a timeout.

The checks compare the API server's pods with the daemons' allocations and the kernels' routes, and send real
packets between the pods.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from simulations.testbeds.kubernetes import findings, observe, probes, silent_outages, workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.findings import Pod
from simulations.testbeds.waiting import WaitTimeoutError, wait_until

SETTLE_S = 90.0
"""Seconds within which the cluster must recover from a fault."""

LEAK_S = 300.0
"""
Seconds within which a leaked address must be reclaimed.

A daemon scans every two minutes for pods that disappeared without a DEL, and must find a pod missing in two
scans. The addresses of a deleted node are reclaimed sooner.
"""

_RESPONSE_TIMEOUT_S = 2.0
"""Seconds within which a pod or a Service must respond."""

_PAUSE_S = 1.5


class _FinalError(Exception):
    """A violation that counts even if it is fixed later, so there is no point in waiting."""

    def __init__(self, messages: list[str]) -> None:
        super().__init__("; ".join(messages))
        self.messages = messages


def wait_healthy(cluster: Cluster, pods_count: int, timeout_s: float = SETTLE_S) -> list[str]:
    """
    Waits until the cluster is healthy, and returns a message for each problem that remains on timeout.

    An address that two daemons have allocated is reported immediately, because that must never happen, even
    temporarily.
    """
    previous: set[str] = set()

    def check() -> list[str]:
        nonlocal previous
        # The daemons are not polled simultaneously, so a duplicate only counts if it is seen twice in a row.
        duplicates = set(_find_duplicates(cluster))
        if duplicates & previous:
            raise _FinalError(sorted(duplicates & previous))
        previous = duplicates
        return _find_problems(cluster, pods_count)

    return _wait(check, timeout_s)


def wait_no_leaks(cluster: Cluster, timeout_s: float = LEAK_S) -> list[str]:
    """
    Waits until no address has leaked, and returns a message for each leak that remains on timeout.

    An address has leaked if it is allocated but no pod has it, or if its owner is unreachable.
    """

    def check() -> list[str]:
        pods = observe.pods(cluster)
        return findings.leaked_addresses(pods, observe.views(cluster, ())) + observe.unreachable_pools(
            cluster
        )

    return _wait(check, timeout_s)


def wait_no_findings(cluster: Cluster, timeout_s: float = SETTLE_S) -> list[str]:
    """Waits until `check --all` reports nothing, and returns the findings that remain on timeout."""
    return _wait(lambda: silent_outages.problems(cluster), timeout_s)


def _wait(check: Callable[[], list[str]], timeout_s: float) -> list[str]:
    try:  # an OSError means that a component is not responding yet
        return wait_until(
            check, accept=operator.not_, ignoring=OSError, timeout_s=timeout_s, pause_s=_PAUSE_S
        )
    except _FinalError as error:
        return error.messages
    except WaitTimeoutError as error:
        return [str(error.last)] if isinstance(error.last, OSError) else list(error.last)


def _find_duplicates(cluster: Cluster) -> list[str]:
    found = {}
    for node in cluster.nodes:
        with suppress(OSError):  # the node's daemon is not running
            found[node.name] = observe.pod_allocations(node)
    return findings.duplicate_allocations(found)


def _find_problems(cluster: Cluster, pods_count: int) -> list[str]:
    """Returns the problems from the first check that fails, because later checks would fail as a result."""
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
    problems = findings.wrong_addresses(ready, views) + findings.wrong_routes(ready, views)
    return problems or _check_connectivity(cluster, ready)


def _check_connectivity(cluster: Cluster, pods: Sequence[Pod]) -> list[str]:
    """Returns a message for each pod that cannot reach another pod, or the workload's Service."""
    nodes = {node.name: node for node in cluster.nodes}
    service = next(
        item["spec"]["clusterIP"]
        for item in observe.objects(cluster, "services")
        if item["metadata"]["name"] == workload.NAME
    )

    def probe_from(pod: Pod) -> list[str]:
        namespace = observe.network_namespace(nodes[pod.node], pod)
        others = {other.address: other for other in pods if other != pod}
        problems = [
            f"{pod.name} on {pod.node} cannot reach {others[address].name} on {others[address].node}: {why}"
            for address, why in probes.unreachable(namespace, others, _RESPONSE_TIMEOUT_S).items()
        ]
        why = probes.fetch(namespace, service, workload.SERVICE_PORT, _RESPONSE_TIMEOUT_S)
        if why is not None:
            problems.append(
                f"the Service {workload.NAME} does not respond to {pod.name} on {pod.node}: {why}"
            )
        return problems

    with ThreadPoolExecutor(max_workers=16) as pool:
        return [message for messages in pool.map(probe_from, pods) for message in messages]
