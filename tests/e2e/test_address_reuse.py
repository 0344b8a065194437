"""A pod that gets a used address is reachable immediately, and receives none of its predecessor's traffic."""

from __future__ import annotations

import select
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from ipaddress import ip_address
from itertools import count
from pathlib import Path
from typing import NamedTuple

import pytest

from cni.conflists import Example, NetworkKind
from cni.install import install_programs
from simulations.demo import why_no_namespaces
from simulations.testbeds.hosts.conflist import DEBIAN_PLUGINS, Attachment, ConflistRunner, addresses_of
from simulations.testbeds.hosts.namespaces import ping
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.routed_cluster import POD_MTU, RoutedCluster
from simulations.testbeds.waiting import wait_until
from support.patience import PATIENCE_S
from weaveipam.routing.kernel.nft_netlink import Connection, Kind

TCP, UDP = socket.SOCK_STREAM, socket.SOCK_DGRAM
PORT = 80
STALE = b"for the previous holder"
HOSTS = {"a": 11, "b": 12, "outside": 100}
NUMBERS = count(1)
ETH_P_ALL = 3
MISSING = [name for name in ("ip", "ip6tables", "iptables") if shutil.which(name) is None]

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(bool(MISSING), reason=f"not installed: {', '.join(MISSING)}"),
    pytest.mark.skipif(why_no_namespaces() is not None, reason=f"{why_no_namespaces()}"),
]


class Pod(NamedTuple):
    """A pod, whose `PORT` is also open as `host_port` on its node."""

    node: str
    attachment: Attachment
    addresses: tuple[str, ...]
    host_port: int

    @property
    def namespace(self) -> str:
        return Path(self.attachment.netns).name


class Flow(NamedTuple):
    """The two ends of a TCP connection or UDP stream, each connected to the other as it sees it."""

    client: socket.socket
    server: socket.socket


@dataclass
class Site:
    """Two nodes with the installed pod network, and a host outside the cluster."""

    cluster: RoutedCluster
    directory: Path
    sockets: ExitStack = field(default_factory=ExitStack)

    def runtime(self, node: str) -> ConflistRunner:
        """A runtime with the configuration of `cni install`."""
        example = Example(self.cluster.daemons[node].cni_socket, ["pods"], NetworkKind.VETH, POD_MTU)
        path = self.directory / f"{node}.conflist"
        path.write_bytes(example.content())
        return ConflistRunner(path, (self.directory / "bin", DEBIAN_PLUGINS), self.cluster.namespace(node))

    def add(self, node: str, *addresses: str, has_ports: bool = True) -> Pod:
        """Starts a pod, with these addresses if there are any."""
        number = next(NUMBERS)
        mapping = {"hostPort": 8000 + number, "containerPort": PORT}
        ports = [{**mapping, "protocol": name} for name in ("tcp", "udp") if has_ports]
        args = f"IP={','.join(addresses)}" if addresses else ""
        netns = self.cluster.lab.add_pod()
        attachment = Attachment(f"pod{number}", netns, args=args, capabilities={"portMappings": ports})
        return Pod(node, attachment, addresses_of(self.runtime(node).add(attachment)), 8000 + number)

    def open(self, namespace: str, *arguments: int) -> socket.socket:
        """A socket in a namespace, which is closed after the test."""
        opened = self.sockets.enter_context(within(namespace, partial(socket.socket, *arguments)))
        opened.settimeout(PATIENCE_S)
        return opened

    def connect(self, client: str, server: str, target: tuple[str, int], kind: int) -> Flow:
        """Exchanges a message between two namespaces. The client calls `target`, which leads to `PORT`."""
        family = socket.AF_INET6 if ":" in target[0] else socket.AF_INET
        caller, listener = self.open(client, family, kind), self.open(server, family, kind)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(("", PORT))
        if kind == TCP:
            listener.listen()
        caller.connect(target)
        caller.send(b"request")
        if kind == TCP:
            with listener:
                responder = self.sockets.enter_context(listener.accept()[0])
            assert responder.recv(64) == b"request"
        else:
            responder = listener
            responder.connect(listener.recvfrom(64)[1])
        responder.send(b"response")
        assert caller.recv(64) == b"response"
        return Flow(caller, responder)

    def set_endpoint(self, node: str, service: str, address: str, verb: str) -> None:
        """Adds (`-A`) or deletes (`-D`) a Service's rule, as kube-proxy does."""
        command = ["ip6tables" if ":" in address else "iptables", "-w", "-t", "nat", verb, "PREROUTING"]
        command += ["-d", service, "-j", "DNAT", "--to", address]
        within(self.cluster.namespace(node), partial(subprocess.run, command, check=True))

    def is_tracked(self, node: str, address: str) -> bool:
        """Whether a node has a conntrack entry for an address."""
        with within(self.cluster.namespace(node), Connection) as connection:
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            entries = [*connection.dump(Kind(0, {}, subsystem=1), family)]
        return any(ip_address(address).packed in entry.payload for entry in entries)


def host_address(name: str, family: int) -> str:
    """The address of a host on the segment. `family` is 0 for IPv4, and 1 for IPv6."""
    return ("172.30.0.{}", "fd30::{}")[family].format(HOSTS[name])


@pytest.fixture(scope="module")
def shared_site(program: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """The site that all tests share."""
    directory = tmp_path_factory.mktemp("site")
    nodes = {name: (0, HOSTS[name]) for name in "ab"}
    with RoutedCluster(directory, program, nodes, ["10.32.0.0/24", "fd00:32::/112"]) as cluster:
        cluster.lab.add("outside", 0, HOSTS["outside"])
        install_programs(directory / "bin", NetworkKind.VETH)
        cluster.start()
        yield Site(cluster, directory)


@pytest.fixture
def site(shared_site: Site) -> Iterator[Site]:
    """The shared site, whose sockets are closed after the test."""
    with shared_site.sockets:
        yield shared_site


@pytest.mark.parametrize("family", [0, 1], ids=["IPv4", "IPv6"])
@pytest.mark.parametrize("node", ["a", "b"], ids=["same node", "other node"])
def test_the_next_holder_starts_clean(site: Site, node: str, family: int) -> None:
    """No flow of a deleted pod reaches the next holder of its address, which all kinds of clients reach."""
    outside = site.cluster.namespace("outside")
    old, near, far = site.add("a"), site.add("a", has_ports=False), site.add("b", has_ports=False)
    address = old.addresses[family]
    service, new_service = (("10.96.0.{}", "fd00:96::{}")[family].format(next(NUMBERS)) for _ in range(2))
    for name in "ab":
        site.set_endpoint(name, service, address, "-A")
    senders = []
    for kind in (TCP, UDP):
        host_port, server = (
            (host_address("a", family), old.host_port),
            (host_address("outside", family), PORT),
        )
        senders.append(site.connect(outside, old.namespace, host_port, kind).client)
        senders.append(site.connect(far.namespace, old.namespace, host_port, kind).client)
        senders.append(site.connect(near.namespace, old.namespace, (service, PORT), kind).client)
        senders.append(site.connect(old.namespace, outside, server, kind).server)
    # Other nodes do not learn of the deletion. kube-proxy deletes their UDP entries, and TCP is reset.
    remote = site.connect(far.namespace, old.namespace, (service, PORT), TCP).client
    bystander = site.connect(near.namespace, outside, (host_address("outside", family), PORT), TCP)

    for name in "ab":
        site.set_endpoint(name, service, address, "-D")
    site.runtime("a").delete(old.attachment)
    wait_until(lambda: not site.is_tracked("a", address), "the entries are deleted", timeout_s=PATIENCE_S)
    new = site.add(node, *old.addresses)
    capture = site.open(new.namespace, socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
    if node != old.node:
        wait_until(
            lambda: ping(near.attachment.netns, address) is not None, "the route moves", timeout_s=PATIENCE_S
        )

    for sender in senders:
        sender.send(STALE)
    for name in "ab":
        site.set_endpoint(name, new_service, address, "-A")
    for kind in (TCP, UDP):
        site.connect(outside, new.namespace, (host_address(node, family), new.host_port), kind)
        site.connect(new.namespace, outside, (host_address("outside", family), PORT), kind)
        for client in (near, far):
            site.connect(client.namespace, new.namespace, (address, PORT), kind)
            site.connect(client.namespace, new.namespace, (new_service, PORT), kind)
    while select.select([capture], [], [], 0)[0]:
        assert STALE not in capture.recv(2048)
    remote.send(STALE)
    with pytest.raises(ConnectionResetError):
        remote.recv(64)
    bystander.server.send(b"unaffected")
    assert bystander.client.recv(64) == b"unaffected"


def test_connections_to_an_address_in_use_survive(site: Site) -> None:
    """A holder that gets an address before its predecessor's end is noticed keeps its connections."""
    outside, routes = site.cluster.namespace("outside"), site.cluster.routes["a"]
    old = site.add("a")
    site.connect(old.namespace, outside, (host_address("outside", 1), PORT), UDP)
    saved = site.cluster.daemons["a"].socket.with_name("pod-routes.json")
    wait_until(
        lambda: saved.exists() and f'"{old.addresses[0]}"' in saved.read_text(),
        "it is seen",
        timeout_s=PATIENCE_S,
    )
    routes.close()
    site.runtime("a").delete(old.attachment)
    new = site.add("a", *old.addresses)
    connection = site.connect(new.namespace, outside, (host_address("outside", 0), PORT), TCP)
    assert site.is_tracked("a", old.addresses[1])
    routes.start()
    site.cluster.wait_ready("a")
    wait_until(
        lambda: not site.is_tracked("a", old.addresses[1]), "the stream is deleted", timeout_s=PATIENCE_S
    )

    connection.server.send(b"unaffected")
    assert connection.client.recv(64) == b"unaffected"
