"""
Forwarded connections, and how a node finds its own in conntrack, in a real kernel.

    client -- router -- three nodes, which translate the address to the server, like kube-proxy
"""

from __future__ import annotations

import io
import os
import shutil
import socket
import struct
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from ipaddress import ip_address

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments, bridge_of, set_sysctl
from simulations.testbeds.waiting import wait_until
from support.holding import ip
from support.patience import PATIENCE_S
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.firewall.reconciler import Firewall, FirewallInputs, try_forwarding
from weaveipam.routing.kernel.iptables import VARIANTS, Iptables, of_host
from weaveipam.routing.services.driver.connections import read_connections
from weaveipam.routing.services.messages import ReadConnections
from weaveipam.system.log import PlainLog

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(not shutil.which("conntrack"), reason="needs conntrack"),
]


class Network:
    """The hosts for one IP version. The address starts on node 1."""

    def __init__(self, lab: Segments, stack: ExitStack, version: int) -> None:
        self.lab, self._stack, self._version = lab, stack, version
        self._start = "172.30.0." if version == 4 else "fd30::"
        self.address = ip_address(f"{self._start}200")
        self.client = lab.add("client", 1, 100)
        self.nodes = {number: lab.add(f"node{number}", 0, number) for number in (1, 2, 3)}
        family = socket.AF_INET if version == 4 else socket.AF_INET6
        server = lab.add("server", 0, 20)
        self._listener = stack.enter_context(
            within(server, lambda: socket.create_server(("", 80), family=family))
        )
        for node in self.nodes.values():
            self._proxy(node)
        self.move(1)

    def _proxy(self, node: str) -> None:
        set_sysctl(node, "net.ipv4.ip_forward", "1")
        set_sysctl(node, "net.ipv6.conf.all.forwarding", "1")
        translate = f"-d {self.address} -p tcp -j DNAT --to {self._start}20"
        rules = f"*nat\n-A PREROUTING {translate}\n-A OUTPUT {translate}\n"
        rules += f"-A POSTROUTING -d {self._start}20 -j MASQUERADE\nCOMMIT\n"
        rules += "*filter\n-A FORWARD -m conntrack --ctstate INVALID -j DROP\nCOMMIT\n"
        within(node, lambda: of_host().restore(self._version, rules))

    def move(self, *order: int) -> None:
        """Sends the clients to the first node, and has each node forward to the next."""
        for number, previous in zip(order, [*order[1:], None], strict=True):
            self.forward(number, previous)
        ip(self.lab.switch, f"route replace {self.address} via {self._start}{order[0]}")

    def forward(self, number: int, previous: int | None) -> None:
        """Sets the rules of one node."""
        log = PlainLog("json", Level.WARNING, io.StringIO())
        firewall = Firewall(masquerade=False, forward_accept=False, log=log)
        moved = {self.address: ip_address(f"{self._start}{previous}")} if previous else {}
        within(self.nodes[number], lambda: firewall.reconcile(FirewallInputs(services={}, moved=moved)))
        assert not [*log.standing()]

    def connect(self, host: str = "") -> tuple[socket.socket, socket.socket]:
        """Returns the client's and the server's end of a new connection."""
        client = within(
            host or self.client, lambda: socket.create_connection((str(self.address), 80), PATIENCE_S)
        )
        server = self._listener.accept()[0]
        server.settimeout(PATIENCE_S)
        return self._stack.enter_context(client), self._stack.enter_context(server)

    def is_connected(self, number: int) -> bool:
        """Whether a node finds an open connection, both in a search for the address and in one for any."""
        requests = ReadConnections(None), ReadConnections(frozenset([self.address, self.address + 1]))
        (result,) = within(self.nodes[number], lambda: {*map(read_connections, requests)})
        assert result.is_supported
        assert result.addresses <= {self.address}
        return bool(result.addresses)

    def tracked(self, number: int) -> str:
        """The conntrack entries of a node for the address."""
        command = ["ip", "netns", "exec", self.nodes[number], "conntrack", "-L", "-d", str(self.address)]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout


@pytest.fixture(params=[4, 6])
def network(segments: Segments, request: pytest.FixtureRequest) -> Iterator[Network]:
    """The hosts, in each IP version."""
    with ExitStack() as stack:
        yield Network(segments, stack, request.param)


def transfer(sender: socket.socket, receiver: socket.socket, size: int = 2_000_000) -> None:
    """Asserts that bulk data arrives intact."""
    data = os.urandom(size)
    with ThreadPoolExecutor(1) as pool, receiver.makefile("rb") as stream:
        sent = pool.submit(sender.sendall, data)
        is_intact = stream.read(size) == data
        sent.result()
    assert is_intact


def test_connections_pass_several_nodes(network: Network) -> None:
    """Data, FIN and RST reach the node that has the connection, and the nodes before it keep no state."""
    (client, server), (aborted, aborted_server) = network.connect(), network.connect()
    network.move(2, 1)
    second = network.connect()
    network.move(3, 2, 1)
    for ends in ((server, client), (client, server), second):
        transfer(*ends)
    assert not network.tracked(3)
    assert 1 == len(network.tracked(2).splitlines())

    aborted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    aborted.close()
    with pytest.raises(ConnectionResetError):
        aborted_server.recv(1)
    client.shutdown(socket.SHUT_WR)
    assert b"" == server.recv(1)
    transfer(server, client)
    assert [True, True, False] == [*map(network.is_connected, network.nodes)]

    server.close()
    assert b"" == client.recv(1)
    wait_until(lambda: not network.is_connected(1))
    assert "TIME_WAIT" in wait_until(lambda: network.tracked(1), accept=lambda it: "LAST_ACK" not in it)


def test_path_mtu_discovery(network: Network) -> None:
    """The router's ICMP error goes to the new node, and must reach the server through the old one."""
    client, server = network.connect()
    network.move(2, 1)
    hop = "172.30.1.100" if network.address.version == 4 else "fd30:1::100"
    ip(network.lab.switch, f"route add {hop} dev {bridge_of(1)} mtu lock 1300")

    transfer(server, client, 100_000)

    assert server.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) < 1300


def test_a_connection_survives_nodes_that_disagree(network: Network) -> None:
    """A packet that circles is lost, but resets nothing. The last node does reset an unknown connection."""
    client, server = network.connect()
    network.move(3, 2)
    network.forward(2, 3)
    client.sendall(b"?")
    wait_until(lambda: "[0:0]" not in within(network.nodes[2], lambda: _drop_counter(network)))
    network.move(3, 2, 1)
    assert b"?" == server.recv(1)

    network.move(3, 2)
    client.sendall(b"?")
    with pytest.raises(ConnectionResetError):
        client.recv(1)


def _drop_counter(network: Network) -> str:
    lines = of_host().save(network.address.version, ["-c", "-t", "mangle"]).splitlines()
    return next(line for line in lines if line.endswith("-j DROP"))


def test_only_outside_clients_count(network: Network) -> None:
    """The node's own processes and pods never need another node to forward their packets."""
    node, pod = network.nodes[1], network.lab.add_pod().rpartition("/")[2]
    own, gateway, flag = ("10.32.0.1", "10.32.0.254", "")
    if network.address.version == 6:
        own, gateway, flag = ("fd00:32::1", "fd00:32::254", "nodad")
    ip(node, f"link add veth1 up type veth peer name eth0 netns {pod}")
    ip(pod, "link set eth0 up")
    for host, device, near, far in ((node, "veth1", gateway, own), (pod, "eth0", own, gateway)):
        ip(host, f"address add {near} dev {device} {flag}")
        ip(host, f"route add {far} dev {device}")
    ip(pod, f"route add {network.address} via {gateway}")
    for host in (node, pod):
        network.connect(host)
    assert 2 == network.tracked(1).count("ESTABLISHED")
    assert not network.is_connected(1)

    network.connect()
    assert network.is_connected(1)


@pytest.mark.parametrize("variant", VARIANTS)
def test_the_trial_leaves_no_rule(host: str, variant: str) -> None:
    """The kernel accepts the rules in both variants of iptables."""
    iptables = Iptables(variant)
    if not shutil.which(iptables.program(4)):
        pytest.skip(f"needs {iptables.program(4)}")
    within(host, lambda: iptables.run(4, ["-t", "mangle", "-N", "KUBE-KUBELET-CANARY"]))

    for version in (4, 6):
        within(host, partial(try_forwarding, version))
        assert "WEAVEIPAM" not in within(host, partial(iptables.save, version))
