"""Which host ports are reported because they can take the clients of a Service."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.daemon.kubernetes.services.host_ports import crio_ports_of, host_port_conflicts
from weaveipam.daemon.kubernetes.services.model import AnnouncedService


def pod(runtime: str = "cri-o", phase: str = "Running", *, host_network: bool = False, **port: Any) -> Any:
    """A pod with the host port 80, and a port that is only the container's."""
    ports = [{"containerPort": 8080, "hostPort": 80, **port}, {"containerPort": 443}]
    return {
        "spec": {"hostNetwork": host_network, "containers": [{"ports": ports}]},
        "status": {"phase": phase, "containerStatuses": [{"containerID": f"{runtime}://1"}]},
    }


def test_only_the_rules_of_crio_for_all_addresses_count() -> None:
    """Other runtimes, finished pods, the host network and a `hostIP` have no such rule."""
    others = [pod("containerd"), pod(phase="Failed"), pod(host_network=True), pod(hostIP="192.0.2.1")]

    assert ["80/TCP"] == crio_ports_of(pod())
    assert not any(map(crio_ports_of, others))


@pytest.mark.parametrize(
    ("name", "endpoint", "port", "count"),
    [
        ("shop/web", "a", "80/TCP", 1),
        ("shop/web", "a", "80/UDP", 0),
        ("ingress/web", "a", "80/TCP", 0),
        ("ingress/web", "b", "80/TCP", 1),
    ],
)
def test_a_conflict_needs_the_port_of_another_pod(name: str, endpoint: str, port: str, count: int) -> None:
    """A host port conflicts with the same port of a Service, unless its pod may be the endpoint."""
    service = AnnouncedService(name, [], is_local=False, endpoints=[endpoint], ports=[port])

    assert count == len(host_port_conflicts("a", {"80/TCP": ("ingress", "nginx")}, [("192.0.2.9", service)]))
