"""Checks that an operation does not disrupt running pods: no ping is lost, and no pod restarts."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

from simulations.testbeds.kubernetes import observe, probes, workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.findings import Pod
from simulations.testbeds.kubernetes.steps import FaultError, Say


@contextmanager
def undisturbed(cluster: Cluster, say: Say) -> Iterator[None]:
    """
    Checks that the workload's pods stay connected and keep running throughout a `with` block.

    One pod on each node sends pings, and all pods' containers are compared before and after the block.

    Raises:
        FaultError: a ping was lost, or a pod was restarted, deleted, or is not Ready.
    """
    before = _running(cluster)
    with pinging(cluster, list({pod.node: pod for pod in before}.values()), say):
        yield
        after = _running(cluster)
        if changed := [pod.name for pod, containers in before.items() if after.get(pod) != containers]:
            raise FaultError(f"restarted, deleted or not Ready: {', '.join(changed)}")
    say(f"none of {len(before)} pods was restarted")


@contextmanager
def pinging(cluster: Cluster, pods: Sequence[Pod], say: Say) -> Iterator[None]:
    """
    Makes each of the given pods ping the next one throughout a `with` block.

    Raises:
        FaultError: a ping was lost, or none was sent.
    """
    nodes = {node.name: node for node in cluster.nodes}
    namespaces = [observe.network_namespace(nodes[pod.node], pod) for pod in pods]
    stop = Event()
    with ThreadPoolExecutor(len(pods)) as threads:
        counts = [
            threads.submit(probes.count_lost, namespace, target.address, stop)
            for namespace, target in zip(namespaces, [*pods[1:], pods[0]], strict=True)
        ]
        try:
            yield
        finally:
            stop.set()
    sent, lost = map(sum, zip(*(count.result() for count in counts), strict=True))
    message = f"{lost} of {sent} pings were lost"
    if lost or not sent:
        raise FaultError(message)
    say(message)


def _running(cluster: Cluster) -> dict[Pod, list[str | None]]:
    """Returns the container IDs of each Ready pod in the workload. A restart changes a container's ID."""
    containers = {
        item["metadata"]["uid"]: [
            each.get("containerID") for each in item["status"].get("containerStatuses", ())
        ]
        for item in observe.objects(cluster, "pods")
    }
    ready = [pod for pod in observe.pods(cluster) if pod.is_ready and workload.has(pod.name)]
    return {pod: containers.get(pod.uid, []) for pod in ready}
