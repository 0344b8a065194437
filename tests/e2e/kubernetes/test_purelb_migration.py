"""The guide docs/services/migration.md leads from the real PureLB to weaveipam, and back."""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.base_image import BUSYBOX
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.waiting import wait_until
from support import add_on, purelb
from support.chart import ROOT, needs_helm
from support.kubernetes_page import PATIENCE_S, User, sections, user_of_new_cluster
from support.load_balancer import holders
from support.supplied import supplied

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]

GUIDE = sections(ROOT / "docs" / "services" / "migration.md")
STOP_ALLOCATOR, PREFLIGHT, WAIT, STOP_AGENTS = GUIDE["Migrate from PureLB"]
(ROLL_BACK,) = GUIDE["Roll back to PureLB"]
GROUPS = {
    "default": {"local": {"v4pool": {"pool": "192.0.2.200-192.0.2.209", "subnet": "192.0.2.0/24"}}},
    "near": {"remote": {"v4pool": {"pool": "192.0.2.210-192.0.2.219", "subnet": "192.0.2.0/24"}}},
    "far": {"remote": {"v4pool": {"pool": "198.51.100.1-198.51.100.9", "subnet": "198.51.100.0/24"}}},
}
SERVICES = {
    "a": ("purelb.io/allow-shared-ip=key", "192.0.2.200", 7001),
    "b": ("purelb.io/allow-shared-ip=key", "192.0.2.200", 7002),
    "c": ("purelb.io/node-affinity=service-endpoints", "192.0.2.201", 7003),
    "d": ("purelb.io/service-group=near", "192.0.2.210", 7004),
    "e": ("purelb.io/service-group=far", "198.51.100.1", 7005),
}
"""The annotation, address and port of each Service. Only the last address is outside the nodes' subnet."""
ADDRESSES = [address for _, address, _ in SERVICES.values()]
GAP_MAX_S = 30.0


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A user of two nodes with another pod network, PureLB, and Services that echo."""
    for name in purelb.BINARIES:
        supplied(name)
    with user_of_new_cluster("purelb", 2, tmp_path) as user:
        for node in user.nodes:
            add_on.configure_pod_network(user, node)
        user.run(f"kubectl run echo --image {BUSYBOX} --command -- nc -ll -p 7007 -e cat")
        purelb.install_purelb(user, GROUPS)
        for name, (annotation, address, port) in SERVICES.items():
            user.run(f"kubectl expose pod echo --name {name} --port {port} --target-port 7007")
            user.run(f"kubectl annotate service {name} {annotation}")
            user.run(f"""kubectl patch service {name} -p '{{"spec":{{"type":"LoadBalancer"}}}}'""")
            user.repeat(f"kubectl get service {name} | grep -w {address}")
        user.run("kubectl annotate service b purelb.io/allow-shared-ip-")
        yield user


def is_reachable(user: User) -> bool:
    """Whether a client without cached MAC addresses reaches every Service in the nodes' subnet."""
    outside = user.cluster.network.control
    user.run(f"nsenter --net={outside} ip neighbour flush all")
    with suppress(OSError):
        for _, address, port in [*SERVICES.values()][:-1]:
            with in_network(outside, partial(socket.create_connection, (address, port), 3)) as connection:
                connection.sendall(b"x")
                assert b"x" == connection.recv(1)
        return True
    return False


def wait_until_served(user: User) -> None:
    """Waits until clients connect, and only the address outside the nodes' subnet is on both nodes."""
    wait_until(
        lambda: [len(holders(user.cluster, user.nodes, address)) for address in ADDRESSES],
        accept=lambda counts: counts == [1, 1, 1, 1, 2],
        timeout_s=PATIENCE_S,
        details=partial(user.run, f"kubectl -n {purelb.NAMESPACE} logs -l app=purelb --prefix --tail 30"),
    )
    wait_until(partial(is_reachable, user), timeout_s=PATIENCE_S)
    assert ADDRESSES == user.run("kubectl get services -o jsonpath={..ingress[*].ip}").split()


def test_there_and_back(user: User) -> None:
    """No step changes an address, and the Services are reachable except briefly after the agents stop."""
    wait_until_served(user)
    assert "Scale the Deployment purelb-system/allocator" in user.run(PREFLIGHT, fails=True)
    user.run(STOP_ALLOCATOR)
    user.run(user.run(PREFLIGHT))
    announcements = user.run(WAIT)
    assert all(f"default/{name}" in announcements for name in SERVICES), announcements
    assert is_reachable(user)

    user.run(STOP_AGENTS)
    stopped_at = time.monotonic()
    wait_until_served(user)
    assert time.monotonic() - stopped_at < GAP_MAX_S
    user.repeat("kubectl weaveipam check --all")
    user.repeat("kubectl events --for service/c | grep node-affinity")

    user.run(ROLL_BACK)
    user.repeat("kubectl get service c -o yaml | grep purelb.io/announcing")
    wait_until_served(user)
