"""The guide docs/services/migration.md leads from the real MetalLB to weaveipam, back, and there again."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds import metallb
from simulations.testbeds.background import repeating
from simulations.testbeds.hosts.responding import read_responding
from simulations.testbeds.kubernetes.base_image import BUSYBOX
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.waiting import TIMEOUT_S, wait_until
from support import add_on
from support.chart import ROOT, needs_helm
from support.kubernetes_page import PATIENCE_S, User, sections, user_of_new_cluster
from support.metallb import install_metallb
from support.supplied import supplied
from weaveipam.config.cluster_facts import EXCLUDED

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]

GUIDE = sections(ROOT / "docs" / "services" / "migration.md")
PREFLIGHT, PREVIEW, IMPORT, STOP_SPEAKERS = GUIDE["Migrate from MetalLB"]
START_METALLB, UNINSTALL = GUIDE["Roll back to MetalLB"]
PORT, COUNT = 7007, 8


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A user of two control plane nodes with another pod network, MetalLB, and Services that echo."""
    for name in metallb.BINARIES:
        supplied(name)
    with user_of_new_cluster("metallb", 2, tmp_path) as user:
        for node in user.nodes:
            add_on.configure_pod_network(user, node)
        user.run(f"kubectl label nodes --all {EXCLUDED}=")
        user.run(f"kubectl run echo --image {BUSYBOX} --command -- nc -ll -p {PORT} -e cat")
        install_metallb(user, "192.0.2.200-192.0.2.219")
        for number in range(COUNT):
            user.run(f"kubectl expose pod echo --name s{number} --type LoadBalancer --port {PORT}")
        wait_for_speakers(user)
        yield user


def addresses_of(user: User) -> list[str]:
    """The addresses of the Services, in the order of their names."""
    return user.run("kubectl get services -o jsonpath={..ingress[*].ip}").split()


def count_held(user: User) -> int:
    """The number of addresses for which weaveipam responds, summed over the nodes."""
    return sum(len(in_network(user.cluster.network.node(it.number), read_responding)) for it in user.nodes)


@contextmanager
def open_connections(user: User, addresses: Iterable[str]) -> Iterator[None]:
    """Keeps using one connection to each address, and fails if any of them breaks or stalls."""
    outside = user.cluster.network.control

    def connect(address: str) -> socket.socket | None:
        with suppress(OSError):
            return in_network(outside, partial(socket.create_connection, (address, PORT), 10))
        return None

    def echo() -> None:
        for connection in connections:
            connection.sendall(b"x")
            assert b"x" == connection.recv(1)

    with ExitStack() as stack:
        connections = [
            stack.enter_context(wait_until(partial(connect, it), timeout_s=TIMEOUT_S + PATIENCE_S))
            for it in addresses
        ]
        with repeating(echo, pause_s=0.1):
            yield
        user.run(f"nsenter --net={outside} ip neighbour flush all")
        echo()


def wait_for_speakers(user: User) -> None:
    """Waits until MetalLB reports a node for each Service."""
    user.repeat(f"test $(kubectl get servicel2statuses -A -o jsonpath={{..status.node}} | wc -w) = {COUNT}")


def migrate(user: User) -> None:
    """Follows all steps, and waits until the speakers are gone."""
    user.run(user.run(PREFLIGHT))
    preview = user.run(PREVIEW)
    logs = (
        "kubectl -n kube-system logs -l app.kubernetes.io/name=weaveipam --all-containers --prefix --tail 60"
    )
    assert COUNT == preview.count("it stays on its node"), preview + user.run(logs)
    assert COUNT == user.run(IMPORT).count(" announced ") == count_held(user)
    user.run(STOP_SPEAKERS)
    user.repeat(f'test -z "$(kubectl -n {metallb.NAMESPACE} get pods -o name)"')


def test_there_and_back_and_there_again(user: User) -> None:
    """The preview stops a wrong install, and no step changes an address or resets a connection."""
    addresses = addresses_of(user)
    with open_connections(user, addresses):
        user.run(user.run(PREFLIGHT).replace("ControlPlane=true", "ControlPlane=false"))
        assert "no node will announce 192.0.2.2" in user.run(PREVIEW, fails=True)
        migrate(user)
    with open_connections(user, addresses):
        user.run(START_METALLB)
        wait_for_speakers(user)
        user.run(UNINSTALL)
        wait_until(lambda: count_held(user) == 0, timeout_s=TIMEOUT_S + PATIENCE_S)
    assert addresses == addresses_of(user)

    for name, address in (("s0", "192.0.2.219"), ("s1", addresses[0]), ("s0", addresses[1])):
        user.run(f"kubectl annotate service {name} metallb.io/loadBalancerIPs={address}")
        user.repeat(f"kubectl get service {name} | grep -w {address}")
        user.run(f"kubectl annotate service {name} metallb.io/loadBalancerIPs-")
    swapped = [addresses[1], addresses[0], *addresses[2:]]
    assert "Scale the Deployment metallb-system/controller" in user.run(PREFLIGHT, fails=True)
    user.run(IMPORT.partition("&&")[0])
    with open_connections(user, swapped):
        migrate(user)
    assert swapped == addresses_of(user)
