"""Pods that are attached as `cni install --network routed` and `--network veth` configure it."""

from __future__ import annotations

import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from cni.conflists import Example, NetworkKind
from cni.install import install_conflist, install_programs
from simulations.demo import why_no_namespaces
from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.conflist import (
    DEBIAN_PLUGINS,
    Attachment,
    ConflistRunner,
    PluginError,
    addresses_of,
)
from simulations.testbeds.hosts.namespaces import Lab, ping
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.hosts.routed_cluster import RoutesProcess
from support.patience import PATIENCE_S
from weaveipam.client.sync_client import Client
from weaveipam.routing.state import read_state

HOST = "172.30.0.11"
PORT = 8080
ETH_P_ARP = 0x0806
FAMILIES = pytest.mark.parametrize("family", [0, 1], ids=["IPv4", "IPv6"])
"""The place of an address in the answer to an ADD."""

MISSING = [name for name in ("ip", "ip6tables", "iptables") if shutil.which(name) is None]

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(bool(MISSING), reason=f"not installed: {', '.join(MISSING)}"),
    pytest.mark.slow,
    pytest.mark.skipif(why_no_namespaces() is not None, reason=f"{why_no_namespaces()}"),
]


@pytest.fixture(scope="module", params=[NetworkKind.ROUTED, NetworkKind.VETH])
def kind(request: pytest.FixtureRequest) -> NetworkKind:
    """Each test runs with the standard plugins, and with our main plugin."""
    return NetworkKind(request.param)


@dataclass
class Node:
    """A host with a daemon and the installed network configuration."""

    lab: Lab
    namespace: str
    daemon: Daemon
    runner: ConflistRunner
    pods: list[Attachment] = field(default_factory=list)

    def add(self, **capabilities: Any) -> tuple[str, tuple[str, ...]]:
        """Starts a pod, and returns its namespace and addresses."""
        pod = Attachment(f"pod{len(self.pods)}", self.lab.add_pod(), capabilities=capabilities)
        self.pods.append(pod)
        return Path(pod.netns).name, addresses_of(self.runner.add(pod))

    def run(self, namespace: str, *command: str) -> str:
        """The output of a command in a namespace."""
        done = within(namespace, lambda: subprocess.run(command, check=True, capture_output=True, text=True))
        return done.stdout


def start(lab: Lab, directory: Path, kind: NetworkKind, *pools: str) -> Node:
    """Starts a node, and waits until its daemon is ready."""
    namespace = lab.add_host("a", f"{HOST}/24")
    (plan,) = plan_cluster("a", lab, directory, pools)
    daemon = Daemon(plan)
    daemon.start()
    install_programs(directory / "bin", kind)
    conflist = install_conflist(directory / "net.d", Example(daemon.cni_socket, ["pods"], kind))
    assert conflist is not None
    return Node(lab, namespace, daemon, ConflistRunner(conflist, (directory / "bin",), namespace))


@pytest.fixture(scope="module")
def node(program: Path, kind: NetworkKind, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A node whose pods have an address of each family. All tests share it."""
    assert program.exists()
    with Lab() as lab:
        node = start(lab, tmp_path_factory.mktemp("node"), kind, "pods=10.32.0.0/24,fd00:32::/112")
        with node.daemon:
            node.daemon.wait_ready()
            yield node


@pytest.fixture
def server(node: Node) -> Iterator[tuple[str, tuple[str, ...]]]:
    """A pod that reports each client's address back to it. It listens on its own port and on host port 80."""
    mappings = [{"hostPort": 80, "containerPort": PORT, "protocol": "tcp"}]
    namespace, addresses = node.add(portMappings=mappings)
    pod = node.pods[-1]
    with within(
        namespace, lambda: socket.create_server(("::", PORT), family=socket.AF_INET6, dualstack_ipv6=True)
    ) as listener:

        def answer() -> None:
            while True:
                try:
                    client, peer = listener.accept()
                except OSError:
                    return
                with client:
                    client.sendall(peer[0].removeprefix("::ffff:").encode())

        thread = threading.Thread(target=answer)
        thread.start()
        yield namespace, addresses
        listener.shutdown(socket.SHUT_RDWR)
        thread.join()
    node.runner.delete(pod)


def seen_as(namespace: str, address: str, port: int) -> str:
    """The client's address as a server sees it. The client runs in this namespace."""

    def call() -> str:
        with socket.create_connection((address, port), timeout=3) as connection:
            return connection.recv(64).decode()

    return within(namespace, call)


@FAMILIES
def test_pods_and_their_node_reach_each_other_at_once(node: Node, family: int) -> None:
    """The first packet between pod and node gets a reply each way, without waiting for IPv6 DAD."""
    (first, ours), (second, theirs) = node.add(), node.add()

    assert ping(node.namespace, theirs[family], timeout_s=0.2) is not None
    assert ping(first, theirs[family], timeout_s=0.2) is not None
    assert ping(second, ours[family], timeout_s=0.2) is not None
    assert ping(second, HOST, timeout_s=0.2) is not None


def test_a_virtual_machine_reaches_pods(node: Node, server: tuple[str, tuple[str, ...]]) -> None:
    """A guest that takes its subnet as on-link reaches pods, and the node does not claim its address."""
    guest, (address, _) = node.add()
    node.run(guest, "ip", "route", "replace", "10.32.0.0/24", "dev", "eth0")
    assert seen_as(guest, server[1][0], PORT) == address

    with within(guest, lambda: socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)) as arp:
        within(guest, lambda: arp.bind(("eth0", ETH_P_ARP)))
        arp.settimeout(PATIENCE_S)
        own, other = socket.inet_aton(address), socket.inet_aton(server[1][0])
        header = bytes.fromhex("0001 0800 06 04 0001") + within(guest, arp.getsockname)[4]
        # An address conflict probe, an announcement, and an ordinary request.
        for sender, target in ((bytes(4), own), (own, own), (own, other)):
            request = header + sender + bytes(6) + target
            within(guest, partial(arp.sendto, request, ("eth0", ETH_P_ARP, 0, 0, b"\xff" * 6)))
        while (claimed := arp.recv(64)[14:18]) != other:
            assert claimed != own


def test_later_interfaces_look_for_duplicates(node: Node) -> None:
    """Only `eth0` skips duplicate address detection, as other interfaces may meet unknown hosts."""
    namespace, _ = node.add()
    settings = [f"/proc/sys/net/ipv6/conf/{name}/accept_dad" for name in ("default", "eth0")]

    assert node.run(namespace, "cat", *settings).split() == ["1", "0"]
    assert node.run(node.namespace, "cat", settings[0]).split() == ["1"]


@FAMILIES
def test_a_service_is_reached_from_everywhere(
    node: Node, server: tuple[str, tuple[str, ...]], family: int
) -> None:
    """
    With kube-proxy's rules, another pod, the node and the pod itself reach a Service.

    Pods keep their source address.
    """
    own, addresses = server
    other, others = node.add()
    program, service = (("iptables", "10.96.0.1"), ("ip6tables", "fd00:96::1"))[family]
    target = f"{addresses[family]}:{PORT}" if family == 0 else f"[{addresses[family]}]:{PORT}"
    for chain in ("PREROUTING", "OUTPUT"):
        match = ("-d", service, "-p", "tcp", "--dport", "80")
        node.run(node.namespace, program, "-t", "nat", "-A", chain, *match, "-j", "DNAT", "--to", target)
    hairpin = ("-s", addresses[family], "-d", addresses[family], "-j", "MASQUERADE")
    node.run(node.namespace, program, "-t", "nat", "-A", "POSTROUTING", *hairpin)
    if family == 1:
        node.run(node.namespace, "ip", "-6", "route", "add", "default", "dev", "cni0")
    else:
        node.run(node.namespace, "ip", "route", "add", "default", "via", "172.30.0.1")

    assert seen_as(other, service, 80) == others[family]
    assert seen_as(node.namespace, service, 80)
    assert seen_as(own, service, 80) != addresses[family]


def test_a_host_port_leads_to_the_pod(
    node: Node, kind: NetworkKind, server: tuple[str, tuple[str, ...]]
) -> None:
    """Another pod, the node and the pod itself reach a host port, which closes with the pod."""
    own, _ = server
    pod = node.pods[-1]
    other, (address, _) = node.add()

    assert seen_as(other, HOST, 80) == (address if kind is NetworkKind.VETH else "10.32.0.1")
    assert seen_as(node.namespace, HOST, 80)
    assert seen_as(node.namespace, "127.0.0.1", 80)
    assert seen_as(own, HOST, 80)
    node.runner.delete(pod)
    with pytest.raises(ConnectionRefusedError):
        seen_as(node.namespace, HOST, 80)


def test_a_pod_leaves_nothing(node: Node) -> None:
    """
    After CHECK and DEL, the node has none of its addresses, routes and interfaces.

    A second DEL succeeds.
    """

    def state() -> tuple[Any, ...]:
        tables = [node.run(node.namespace, "ip", family, "route") for family in ("-4", "-6")]
        return node.daemon.ask("GET", "/v1/allocations"), node.run(node.namespace, "ip", "-o", "link"), tables

    before = state()
    node.add()
    node.runner.check(node.pods[-1])
    assert state() != before
    for _ in range(2):
        node.runner.delete(node.pods[-1])

    assert state() == before


def test_addresses_name_their_pod(node: Node) -> None:
    """`weaveipam lookup` and `weaveipam allocations` show pod and namespace without more options."""
    pod = Attachment("web", node.lab.add_pod(), args="K8S_POD_NAMESPACE=shop;K8S_POD_NAME=web-0")
    address = addresses_of(node.runner.add(pod))[0]
    for command in (("lookup", address), ("allocations",)):
        program = (sys.executable, "-m", "weaveipam", "--socket", str(node.daemon.socket))
        (line,) = [
            line for line in node.run(node.namespace, *program, *command).splitlines() if address in line
        ]
        assert "shop/web-0" in line
    node.runner.delete(pod)


def test_a_pool_that_is_not_routed_is_named(program: Path, kind: NetworkKind, tmp_path: Path) -> None:
    """ADD names a pool that `weaveipam routes` leaves out, because nothing could reach its addresses."""
    assert program.exists()
    with Lab() as lab:
        node = start(lab, tmp_path, kind, "pods=10.32.0.0/24", "lan=10.33.0.0/24")
        with node.daemon, RoutesProcess(node.daemon, ["--pool", "lan"]) as routes:
            node.daemon.wait_ready()
            routes.start()
            node.daemon.wait(lambda: read_state(str(node.daemon.socket)).ready, "in all routes")
            with pytest.raises(PluginError, match="does not route pool pods, so 10"):
                node.add()
            assert node.daemon.ask("GET", "/v1/allocations?pool=pods") == []


def test_deleted_routes_to_a_pod_come_back(program: Path, kind: NetworkKind, tmp_path: Path) -> None:
    """Deleted pod routes are restored, even if `routes` was down, and `check` reports repeated deletions."""
    assert program.exists()
    with Lab() as lab:
        node = start(lab, tmp_path, kind, "pods=10.32.0.0/24,fd00:32::/112")
        with node.daemon, RoutesProcess(node.daemon, ["--pool", "pods"]) as routes:
            node.daemon.wait_ready()
            routes.start()
            node.daemon.wait(lambda: read_state(str(node.daemon.socket)).ready, "in all routes")
            _, (_, addresses) = node.add(), node.add()

            def is_reached() -> bool:
                return all(ping(node.namespace, address, timeout_s=0.2) is not None for address in addresses)

            for address in addresses:
                node.run(node.namespace, "ip", "route", "del", address)
                node.daemon.wait(is_reached, "connected to its pod")
            check = [sys.executable, "-m", "weaveipam", "--socket", str(node.daemon.socket), "check"]
            done = subprocess.run(check, check=False, capture_output=True, text=True)
            assert "pod-routes-deleted" in done.stdout

            routes.kill()
            node.runner.delete(node.pods.pop(0))
            for address in addresses:
                node.run(node.namespace, "ip", "route", "del", address)
            routes.start()
            node.daemon.wait(is_reached, "connected to its pod")
            assert 1 == node.run(node.namespace, "ip", "route").count("dev veth")


@pytest.mark.parametrize(
    ("network", "distinct"), [(NetworkKind.VETH, 17), (NetworkKind.BRIDGE, 20), (None, 20)]
)
def test_only_routed_pods_reuse_addresses_early(
    program: Path, tmp_path: Path, network: NetworkKind | None, distinct: int
) -> None:
    """Bridge and HTTP clients get the longest idle address, because neighbours remember MAC addresses."""
    assert program.exists()
    paths = (tmp_path / "bin", DEBIAN_PLUGINS)
    with Lab() as lab:
        node = start(lab, tmp_path, network or NetworkKind.BRIDGE, "pods=10.32.0.0/25")
        with node.daemon, Client(str(node.daemon.socket)) as client:
            node.daemon.wait_ready()
            client.update_pool("pods", cooldown=0)
            (conflist,) = (tmp_path / "net.d").glob("*.conflist")
            runner = ConflistRunner(conflist, paths, node.namespace)
            pod, addresses = Attachment("pod", lab.add_pod()), set()
            for _ in range(20):
                if network is None:
                    addresses.add(str(client.allocate("vm").addresses[0].address))
                    client.release("vm")
                else:
                    addresses.update(addresses_of(runner.add(pod)))
                    runner.delete(pod)

    assert len(addresses) == distinct


def test_the_routes_process_restores_host_ports(program: Path, tmp_path: Path) -> None:
    """A host port returns even if its pod started, and its rules were deleted, while `routes` was down."""
    assert program.exists()
    with Lab() as lab:
        node = start(lab, tmp_path, NetworkKind.VETH, "pods=10.32.0.0/24")
        with node.daemon, RoutesProcess(node.daemon, ["--pool", "pods"]) as routes:
            node.daemon.wait_ready()
            pod, _ = node.add(portMappings=[{"hostPort": 80, "containerPort": PORT, "protocol": "tcp"}])
            node.run(node.namespace, "iptables", "-t", "nat", "-F")
            routes.start()
            node.daemon.wait(lambda: "host-ports-restored" in str(routes.events()), "serving host ports")
            with within(pod, lambda: socket.create_server(("", PORT))):
                within(node.namespace, lambda: socket.create_connection((HOST, 80), PATIENCE_S)).close()


def test_a_pool_without_a_gateway_is_named(program: Path, kind: NetworkKind, tmp_path: Path) -> None:
    """The plugin needs a gateway. The error names the pool without one, and the command that sets it."""
    assert program.exists()
    with Lab() as lab:
        node = start(lab, tmp_path, kind, "pods=10.32.0.0/31")
        with node.daemon:
            node.daemon.wait_ready()
            with pytest.raises(
                PluginError, match=r"pool pods has no gateway .* weaveipam pool change pods --gateway"
            ):
                node.add()
