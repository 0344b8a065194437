"""What a host and its neighbours can find out about its fitness, in a real kernel."""

from __future__ import annotations

import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing
from ipaddress import ip_address
from pathlib import Path

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments, set_sysctl
from support.holding import V4, V6, Node, local
from support.patience import PATIENCE_S
from weaveipam.core.protocol.fitness import BRIDGE_DROPS, DEFAULT_ROUTE
from weaveipam.routing.check.cilium import cilium_findings
from weaveipam.routing.check.findings import findings_of
from weaveipam.routing.check.unanswered import unanswered_findings
from weaveipam.routing.services.filter_watch import FOREIGN
from weaveipam.routing.services.messages import Place, ProbeFilter, ReadHost
from weaveipam.routing.services.node_probe import Target

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(not shutil.which("nft"), reason="needs nft"),
]

NEIGHBOUR = Target("b", ip_address("172.30.0.2"), "02:00:00:00:00:02", "eth0", ip_address("172.30.0.1"))
BRIDGE = f"""
ip address flush dev eth0; ip link add br0 up type bridge; ip link set eth0 master br0
ip address add 172.30.0.1/24 dev br0; ip route add 10.9.0.0/24 via 172.30.0.2
nft 'table ip proxy {{
  chain before {{ type nat hook prerouting priority -100; ip daddr {V4} dnat to 10.9.0.5; }}
  chain after {{ type nat hook postrouting priority 100; ip daddr 10.9.0.5 masquerade; }}
}}'
"""


def run(namespace: str, script: str) -> None:
    """Runs shell commands on a host."""
    within(namespace, lambda: subprocess.run(["sh", "-ec", script], check=True))


@pytest.fixture
def node(segments: Segments) -> Iterator[Node]:
    """A host that has read its kernel."""
    with closing(Node(segments.add("a", 0, 1))) as made:
        made.reconcile()
        yield made


def test_the_default_route(node: Node) -> None:
    """The kernel reports its loss, unused tables do not count, and routes to pods cause no read."""

    def has_route_after(script: str) -> bool:
        run(node.namespace, script)
        node.take()
        return node.announcer.profile().local.observed[DEFAULT_ROUTE[4]]

    assert not has_route_after("ip route flush exact 0/0")
    assert not has_route_after("ip route add default via 172.30.0.2 table 7")
    assert has_route_after("ip route add default via 172.30.0.2")
    node.actions.clear()
    assert has_route_after("ip route add 10.9.0.0/24 via 172.30.0.2; ip route add 10.8.0.1 dev eth0")
    assert not any(isinstance(action, ReadHost) for action in node.actions)


@pytest.mark.parametrize(
    ("version", "gateway", "source"),
    [(4, "172.30.0.2", "all"), (4, "172.30.0.2", "172.30.0.0/24"), (6, "fd30::2", "fd30::/64")],
)
def test_a_default_route_in_a_policy_table(node: Node, version: int, gateway: str, source: str) -> None:
    """A default route counts while a rule selects its table."""

    def has_route_after(words: str) -> bool:
        run(node.namespace, f"ip -{version} {words}")
        return node.read_profile().local.observed[DEFAULT_ROUTE[version]]

    assert not has_route_after("route flush default")
    assert not has_route_after(f"route add default via {gateway} table 1000")
    assert has_route_after(f"rule add from {source} table 1000")
    assert not has_route_after("route flush table 1000")


@pytest.mark.parametrize("device", ["kube-dummy-if", "any-name"])
def test_an_address_that_a_proxy_has_added_is_not_probed(node: Node, device: str) -> None:
    """The other nodes have such an address too, so their silence would prove no filter."""
    run(node.namespace, f"ip link add {device} up type bridge; ip address add {V4} dev {device} scope link")
    choices = [local(text)._replace(mode="layer2") for text in (V4, "172.30.0.201")]
    node.watched = [NEIGHBOUR]
    node.reconcile(*choices)
    node.reconcile(*choices, now=10)

    probes = [it for it in node.actions if isinstance(it, ProbeFilter)]
    assert {choices[1].address, FOREIGN} == {address for it in probes for address in it.addresses}


def test_kube_routers_addresses_are_not_the_nodes(node: Node) -> None:
    """An IPv6 address always has global scope, and no node would announce another node's own address."""
    before = node.read_profile().links
    run(node.namespace, f"ip link add kube-dummy-if up type bridge; ip address add {V6} dev kube-dummy-if")

    assert before == node.read_profile().links
    assert ip_address(V6) not in node.announcer.host.own


@pytest.mark.skipif(not Path("/proc/sys/net/bridge").exists(), reason="needs the module br_netfilter")
@pytest.mark.parametrize("cure", ["", "echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables"])
def test_a_bridge(segments: Segments, node: Node, cure: str) -> None:
    """A bridge has a fault exactly if a client gets no response from a pod on the neighbour."""
    run(segments.add("b", 0, 2), "ip address add 10.9.0.5 dev lo")
    run(client := segments.add("client", 0, 3), f"ip route add {V4} via 172.30.0.1")
    for name in ("net.ipv4.ip_forward", "net.bridge.bridge-nf-call-iptables"):
        set_sysctl(node.namespace, name, "1")
    run(node.namespace, BRIDGE + cure)
    with pytest.raises(ConnectionRefusedError if cure else TimeoutError):
        within(client, lambda: socket.create_connection((V4, 80), PATIENCE_S if cure else 2))

    node.watched = [NEIGHBOUR._replace(device="br0")]
    node.announcer.note_proxy_rules({4: True}, 0)
    node.reconcile()

    found = [(fault.kind, fault.device) for fault in node.read_profile().local.evidence]
    assert ([] if cure else [(BRIDGE_DROPS, "br0")]) == found


@pytest.mark.parametrize(
    ("dropped", "expected"),
    [("udp dport 9", []), (f"arp daddr ip {V4}", [V4]), ("ip6 daddr ff02::1:ff00:200", [V6]), ("", [])],
    ids=["healthy", "wi-fi", "mld-snooping", "node-is-down"],
)
def test_an_unanswered_address(segments: Segments, node: Node, dropped: str, expected: list[str]) -> None:
    """A neighbour's address is reported if requests for it are lost, but not those for the neighbour."""
    choices = {ip_address(text): local(text)._replace(mode="layer2", node="b") for text in (V4, V6)}
    links = {link.name: link for link in node.read_profile().links}
    chain = f"chain pass {{ type filter hook forward priority 0; {dropped} drop; }}"
    run(segments.switch, f"nft 'table bridge chip {{ {chain}; }}'")
    with closing(Node(segments.add("b", 0, 2))) as holder:
        holder.reconcile(*choices.values())
        reports = within(node.namespace, lambda: unanswered_findings(lambda: choices, [NEIGHBOUR], links))

    assert expected == [finding.subject for finding in findings_of(reports)]


def test_an_interface_that_cilium_ignores(node: Node) -> None:
    """An interface without an address is reported beside Cilium, until it has a route."""
    held = {ip_address("203.0.113.1"): frozenset(Place("layer2", name, 32) for name in ("eth0", "eth1"))}

    def count_after(script: str) -> int:
        run(node.namespace, script)
        links = {link.name: link for link in node.read_profile().links}
        return within(node.namespace, lambda: len([*cilium_findings(held, links)]))

    assert 0 == count_after("ip link add eth1 up type bridge")
    assert 1 == count_after("ip link add cilium_host type bridge")
    assert 0 == count_after("ip route add 203.0.113.0/24 dev eth1")
