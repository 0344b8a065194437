"""
Finds the host ports that can take the clients of a Service on this node. This module performs no I/O.

A host port matches every address of its node, including Service addresses. `weaveipam routes` exempts those
from the rules of the `portmap` plugin. CRI-O writes rules of its own instead, and rewrites them for each pod,
so such a collision can only be reported.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from weaveipam.core.protocol.findings import FINDINGS_MAX, Problem
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key

KIND = "host-port-conflict"
_ALL_ADDRESSES = frozenset({"", "0.0.0.0", "::"})  # noqa: S104 - values of hostIP, which nothing binds here


def crio_ports_of(pod: Object) -> list[str]:
    """Returns the host ports, such as `80/TCP`, that CRI-O has opened for a pod on all addresses."""
    spec, status = pod.get("spec") or {}, pod.get("status") or {}
    identifiers = (entry.get("containerID", "") for entry in status.get("containerStatuses") or ())
    is_crio = any(identifier.startswith("cri-o://") for identifier in identifiers)
    if not is_crio or spec.get("hostNetwork") or status.get("phase") in {"Succeeded", "Failed"}:
        return []
    return [
        f"{port['hostPort']}/{port.get('protocol', 'TCP')}"
        for container in spec["containers"]
        for port in container.get("ports") or ()
        if port.get("hostPort") and port.get("hostIP", "") in _ALL_ADDRESSES
    ]


def host_port_conflicts(
    node: str, pods: Mapping[str, Key], held: Iterable[tuple[str, AnnouncedService]]
) -> list[Problem]:
    """
    Returns a finding for each port of a Service address that is also a host port.

    Args:
        node: The name of this node.
        pods: The namespace and name of the pod that has each port from `crio_ports_of`.
        held: The Service addresses on this node, each with a Service that uses it.
    """
    problems = []
    for address, service in held:
        for port in pods.keys() & (service.ports or ()):
            namespace, name = pods[port]
            # An ingress controller often has both a host port and a Service, which is harmless. Only the
            # nodes of the endpoints are known here, so assume that a pod in the same namespace is one.
            if not (service.name.startswith(f"{namespace}/") and node in service.endpoints):
                problems.append(_describe(port, f"{namespace}/{name}", service.name, address))
    return sorted(problems, key=lambda problem: problem.detail)[:FINDINGS_MAX]


def _describe(port: str, pod: str, service: str, address: str) -> Problem:
    summary = (
        f"CRI-O has opened the host port {port} of the pod {pod} on all addresses of this node, so that pod "
        f"can receive the clients of the Service {service} at {address}."
    )
    step = (
        "Set the port's hostIP to the node's address, remove the hostPort, or keep the address off this node "
        "with the pool's announcerSelector"
    )
    return Problem(
        KIND, summary, address, steps=(step,), services=(service,), pods=(pod,), addresses=(address,)
    )
