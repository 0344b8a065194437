"""Which packets our chains let through, in a real kernel and with both variants of iptables."""

from __future__ import annotations

import io
import itertools
import json
import re
import select
import shutil
import socket
import struct
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from ipaddress import ip_address, ip_network
from pathlib import Path
from random import Random

import pytest

from simulations.testbeds.hosts.namespaces import ping
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments, set_sysctl
from simulations.testbeds.waiting import wait_until
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.firewall.chains import SERVICE_TREES, Pods
from weaveipam.routing.firewall.expiry import EXPIRY_S, has_service_rules, set_expiry
from weaveipam.routing.firewall.reconciler import Firewall, FirewallInputs, remove_rules
from weaveipam.routing.kernel.iptables import VARIANTS, Iptables
from weaveipam.routing.model import Port
from weaveipam.routing.services.holdings import LIFETIME_S
from weaveipam.system.log import PlainLog

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(
        not all(shutil.which(f"iptables-{variant}") for variant in VARIANTS),
        reason="there are no programs of both variants of iptables",
    ),
]

PREFIXES = (ip_network("10.32.0.0/16"), ip_network("fd00:32::/64"))
CLOSED = (Port("tcp", 6783), Port("udp", 6783), Port("udp", 6785))
OPEN = Port("tcp", 80)
OTHERS = (Port("tcp", 22), Port("udp", 53), Port("tcp", 6785))
ALL = {*CLOSED, OPEN, *OTHERS}
NEEDS = FirewallInputs(PREFIXES, Pods(PREFIXES, by_device=True), CLOSED, {})
PATIENCE_S = 30.0
PORTMAP = shutil.which("portmap", path="/usr/lib/cni:/opt/cni/bin")
_KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}


def ip(namespace: str, *lines: str) -> None:
    """Runs commands of `ip`."""
    subprocess.run(["ip", "-netns", namespace, "-batch", "-"], input="\n".join(lines), text=True, check=True)


class Network:
    """Two nodes with one pod each. Node N has 172.30.0.N and fd30::N, its pod 10.32.0.N and fd00:32::N."""

    def __init__(self, lab: Segments, variant: str) -> None:
        self.iptables = Iptables(variant)
        self.one, self.two = (lab.add(f"node{number}", 0, number) for number in (1, 2))
        self.pod, self.far_pod = (lab.add_pod().rpartition("/")[2] for _ in range(2))
        for node, pod, own, other in ((self.one, self.pod, 1, 2), (self.two, self.far_pod, 2, 1)):
            for namespace in (node, pod):
                set_sysctl(namespace, "net.ipv6.conf.default.accept_dad", "0")
            set_sysctl(node, "net.ipv4.ip_forward", "1")
            set_sysctl(node, "net.ipv6.conf.all.forwarding", "1")
            ip(node, f"link add veth1 type veth peer name eth0 netns {pod}", "link set veth1 up")
            ip(
                pod,
                "link set eth0 up",
                f"addr add 10.32.0.{own} dev eth0",
                f"addr add fd00:32::{own} dev eth0",
            )
            ip(
                pod,
                "route add default via 10.32.0.254 dev eth0 onlink",
                "route add ::/0 via fe80::1 dev eth0",
            )
            ip(node, "addr add 10.32.0.254 dev veth1", "addr add fe80::1/64 dev veth1")
            ip(node, f"route add 10.32.0.{own} dev veth1", f"route add fd00:32::{own} dev veth1")
            ip(
                node,
                f"route add 10.32.0.0/16 via 172.30.0.{other}",
                f"route add fd00:32::/64 via fd30::{other}",
            )
            self.rule(node, 4, "-t mangle -N KUBE-KUBELET-CANARY")

    def rule(self, node: str, version: int, words: str) -> None:
        """Adds a rule of another program."""
        assert within(node, lambda: self.iptables.run(version, words.split())) is not None


@pytest.fixture(params=VARIANTS)
def network(segments: Segments, request: pytest.FixtureRequest) -> Network:
    """The two nodes and their pods, without our rules."""
    return Network(segments, request.param)


def keep(node: str, needs: FirewallInputs, *, random_fully: bool = True) -> None:
    """Sets the rules, as a process that has just started."""
    out = io.StringIO()
    log = PlainLog("json", Level.WARNING, out)
    firewall = Firewall(masquerade=True, forward_accept=True, random_fully=random_fully, log=log)
    within(node, lambda: firewall.reconcile(needs))
    assert not out.getvalue()


def _sockets(stack: ExitStack, namespace: str, family: int, ports: list[Port]) -> Iterator[socket.socket]:
    for made in within(namespace, lambda: [socket.socket(family, _KINDS[port.protocol]) for port in ports]):
        stack.enter_context(made).setblocking(False)
        yield made


def reached(sender: str, receiver: str, address: str, source: str = "") -> set[Port]:
    """The ports of `ALL` at which a packet arrives. The port `OPEN` is tried last, and must be reached."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    ports = [*CLOSED, *OTHERS, OPEN]
    with ExitStack() as stack:
        servers = dict(zip(ports, _sockets(stack, receiver, family, ports), strict=True))
        for port, server in servers.items():
            server.bind(("", port.number))
            if port.protocol == "tcp":
                server.listen()
        for port, client in zip(ports, _sockets(stack, sender, family, ports), strict=True):
            if source:
                client.bind((source, 0))
            scope = (0, within(sender, lambda: socket.if_nametoindex("eth0"))) if "fe80" in address else ()
            client.connect_ex((address, port.number, *scope))
            if port.protocol == "udp":
                client.send(b"!")
        assert select.select([servers[OPEN]], [], [], PATIENCE_S)[0], f"{address} is not reached"
        ready = select.select([*servers.values()], [], [], 0)[0]
        return {port for port, server in servers.items() if server in ready}


def test_pods_do_not_reach_the_ports_of_nodes(network: Network) -> None:
    """Pods cannot reach the closed ports at any node address, but nodes reach each other, and so do pods."""
    one, two, pod = network.one, network.two, network.pod
    ip(two, "addr add 10.32.0.102 dev lo", "addr add fd00:32::102 dev lo")  # as in the tunnel
    for version, service, node in ((4, "10.96.0.1", "172.30.0.2"), (6, "fd00:96::1", "fd30::2")):
        network.rule(one, version, f"-t nat -A PREROUTING -d {service} -j DNAT --to-destination {node}")
        network.rule(one, version, "-A FORWARD -j ACCEPT")
    nodes = dict.fromkeys(("172.30.0.1", "fd30::1", "10.32.0.254", "fe80::1"), one)
    nodes |= dict.fromkeys(("172.30.0.2", "fd30::2", "10.32.0.102", "fd00:32::102"), two)
    nodes |= dict.fromkeys(("10.96.0.1", "fd00:96::1"), two)
    for node in (one, two):
        keep(node, NEEDS)

    for address, node in nodes.items():
        assert reached(pod, node, address) == ALL - {*CLOSED}, address
    for address in ("172.30.0.2", "fd30::2"):
        assert reached(one, two, address) == reached(two, two, address) == ALL
    for address in ("10.32.0.2", "fd00:32::2"):
        assert reached(pod, network.far_pod, address) == ALL

    for node in (one, two):
        keep(node, NEEDS._replace(closed=()))
    for address, node in nodes.items():
        assert reached(pod, node, address) == ALL, address


def test_a_pod_with_another_source_address(network: Network) -> None:
    """A pod with another source address is recognized by its interface, even in a family without a pool."""
    ip(network.pod, "addr add 192.0.2.9 dev eth0")
    ip(network.one, "route add 192.0.2.9 dev veth1")
    ip(network.two, "route add 192.0.2.9 via 172.30.0.1")
    keep(network.one, NEEDS._replace(prefixes=PREFIXES[:1], pods=Pods(PREFIXES[:1], by_device=True)))

    assert reached(network.pod, network.one, "172.30.0.1", "192.0.2.9") == ALL - {*CLOSED}
    assert reached(network.pod, network.two, "172.30.0.2", "192.0.2.9") == ALL - {*CLOSED}
    assert reached(network.pod, network.one, "fe80::1") == ALL - {*CLOSED}


def test_a_pod_answers_a_client_with_any_port(network: Network) -> None:
    """A pod can reply to any client port, as a NAT router can give a client the gossip port's number."""
    keep(network.one, NEEDS)

    with within(network.pod, lambda: socket.create_server(("", 80))):
        for node in (network.one, network.two):
            within(node, lambda: socket.create_connection(("10.32.0.1", 80), PATIENCE_S, ("", 6783))).close()


def test_the_source_of_a_node_that_calls_a_service(network: Network) -> None:
    """
    A node's Service traffic is masqueraded only towards remote pods, and never from its own address.

    This holds even if the node's own address is on `lo`.
    """
    one, own, other = network.one, "192.0.2.1", "192.0.2.77"
    ip(one, f"addr add {own} dev lo", f"addr add {other} dev lo")
    ip(network.two, "route add 192.0.2.0/24 via 172.30.0.1")
    for number in (1, 2):
        network.rule(one, 4, f"-t nat -A OUTPUT -d 10.96.0.{number} -j DNAT --to 10.32.0.{number}")
    keep(one, NEEDS._replace(node=ip_address(own)))

    def seen(source: str, target: str, pod: str) -> str:
        with (
            within(pod, lambda: socket.create_server(("", 80))) as server,
            within(one, lambda: socket.create_connection((target, 80), PATIENCE_S, (source, 0))),
        ):
            connection, peer = server.accept()
            connection.close()
            return str(peer[0])

    assert seen(other, "10.96.0.2", network.far_pod) == "172.30.0.1"
    assert seen(own, "10.96.0.2", network.far_pod) == own
    assert seen(other, "10.32.0.2", network.far_pod) == other
    assert seen(other, "10.96.0.1", network.pod) == other


@pytest.mark.parametrize(
    ("address", "node", "pod"),
    [("172.30.0.200", "172.30.0.1", "10.32.0.1"), ("fd30::200", "fd30::1", "fd00:32::1")],
)
def test_only_the_ports_of_a_service_answer(network: Network, address: str, node: str, pod: str) -> None:
    """
    A Service address responds only to its own ports and to ICMP.

    The node's programs, and the ports that kube-proxy opens on all node addresses, do not respond there.
    """
    one, client, version = network.one, network.two, ip_address(address).version
    ip(one, f"addr add {address} dev eth0" + (" nodad" if ":" in address else ""))
    ports = {OPEN, Port("udp", 53), Port("sctp", 9), *(Port("tcp", number) for number in range(1, 21))}
    others = {ip_address(address) + number: ALL for number in range(-40, 40)}
    keep(one, FirewallInputs(services=others | {ip_address(address): ports}))

    # In IPVS mode, the packets for a Service also arrive at the node itself.
    assert reached(client, one, address) == {OPEN, Port("udp", 53)}
    assert ping(client, address, timeout_s=PATIENCE_S) is not None
    assert reached(client, one, node) == ALL

    network.rule(one, version, f"-t nat -A PREROUTING -m addrtype --dst-type LOCAL -p tcp -j DNAT --to {pod}")
    keep(one, FirewallInputs())  # the Services are not known yet
    assert reached(client, network.pod, address) == {OPEN}

    keep(one, FirewallInputs(services={}))
    assert reached(client, network.pod, address) == {port for port in ALL if port.protocol == "tcp"}


def open_host_port(network: Network, programs: Path) -> None:
    """Runs `portmap` on node 1, which maps the port `OPEN` to the pod there."""
    for name in ("iptables", "ip6tables"):
        (programs / name).symlink_to(str(shutil.which(f"{name}-{network.iptables.variant}")))
    config = {
        "cniVersion": "1.0.0",
        "name": "pods",
        "type": "portmap",
        "runtimeConfig": {"portMappings": [{"hostPort": 80, "containerPort": 80, "protocol": "tcp"}]},
        "prevResult": {
            "cniVersion": "1.0.0",
            "ips": [{"address": "10.32.0.1/32"}, {"address": "fd00:32::1/128"}],
        },
    }
    variables = {"CNI_COMMAND": "ADD", "CNI_CONTAINERID": "ingress", "CNI_IFNAME": "eth0"}
    variables |= {"CNI_NETNS": f"/run/netns/{network.pod}", "CNI_PATH": str(programs), "PATH": str(programs)}
    text = json.dumps(config).encode()
    within(network.one, lambda: subprocess.run([str(PORTMAP)], input=text, env=variables, check=True))


@pytest.mark.skipif(not PORTMAP, reason="portmap is missing: apt-get install containernetworking-plugins")
@pytest.mark.skipif(not shutil.which("nft"), reason="nft is missing: apt-get install nftables")
@pytest.mark.parametrize("mode", ["iptables", "nftables"])
@pytest.mark.parametrize("order", [*itertools.permutations(["portmap", "proxy", "weaveipam"])], ids="-".join)
def test_a_host_port_takes_no_client_of_a_service(
    network: Network, mode: str, order: tuple[str, ...], tmp_path: Path
) -> None:
    """The Service and the host port each get their own clients, in whichever order the rules appear."""
    one, backends = network.one, {"172.30.0.200": "172.30.0.1", "fd30::200": "fd30::1"}
    ip(one, "addr add 172.30.0.200 dev eth0", "addr add fd30::200 dev eth0 nodad preferred_lft 0")

    def proxy() -> None:
        """Sends the clients of the Service to the node itself, as for a pod with `hostNetwork`."""
        for address, node in backends.items():
            version, family = (6, "ip6") if ":" in address else (4, "ip")
            for hook in ("prerouting", "output"):
                if mode == "iptables":
                    network.rule(one, version, f"-t nat -A {hook.upper()} -d {address} -j DNAT --to {node}")
                    continue
                chain = f"type nat hook {hook} priority -100; {family} daddr {address} dnat to {node};"
                table = f"table {family} proxy {{ chain {hook} {{ {chain} }}; }}"
                subprocess.run(["ip", "netns", "exec", one, "nft", table], check=True)

    needs = FirewallInputs(services={ip_address(address): [OPEN] for address in backends})
    steps = {"portmap": lambda: open_host_port(network, tmp_path), "weaveipam": lambda: keep(one, needs)}
    for step in order:
        steps.get(step, proxy)()

    for address, node in backends.items():
        assert OPEN in reached(network.two, one, address)
        assert OPEN in reached(one, one, address)
        assert OPEN in reached(network.two, network.pod, node)
    within(one, remove_rules)
    assert OPEN in reached(network.two, network.pod, "172.30.0.1")


def test_host_port_exemptions_follow_the_services(network: Network) -> None:
    """Host port exemptions replace those of an earlier process, and return to the top of the chain."""
    one, out = network.one, io.StringIO()
    firewall = Firewall(masquerade=False, forward_accept=False, log=PlainLog("json", Level.WARNING, out))
    needs = FirewallInputs(services={ip_address("192.0.2.2"): [OPEN]})
    keep(one, FirewallInputs(services={ip_address("192.0.2.1"): [OPEN]}))
    within(one, lambda: firewall.reconcile(needs))
    network.rule(one, 4, "-t nat -I CNI-HOSTPORT-DNAT -d 192.0.2.9 -j ACCEPT")

    within(one, lambda: firewall.reconcile(needs))

    listed = within(one, lambda: network.iptables.run(4, ["-t", "nat", "-S", "CNI-HOSTPORT-DNAT"])) or ""
    assert ["192.0.2.2/32", "192.0.2.9/32"] == [line.split()[3] for line in listed.splitlines()[1:]]
    assert not out.getvalue()


@pytest.mark.parametrize("address", ["172.30.0.200", "fd30::200"])
def test_the_rules_for_services_expire(network: Network, address: str) -> None:
    """The rules apply until their expiry, and again unchanged once a new process has replaced them."""
    one, key = network.one, ip_address(address)
    ip(one, f"addr add {address} dev eth0" + (" nodad" if ":" in address else ""))
    needs = NEEDS._replace(services={key: [OPEN]}, moved={key + 1: key - 1}, unserved=[key + 2])
    keep(one, needs)

    def listing() -> list[str]:
        return re.findall(r"^-A .*", within(one, lambda: network.iptables.save(key.version)), re.MULTILINE)

    before = listing()
    within(one, lambda: set_expiry(3600))
    assert reached(network.two, one, address) == {OPEN}
    assert {*SERVICE_TREES, "CNI-HOSTPORT-DNAT"} == {
        rule.split()[1] for rule in listing() if rule not in before
    }

    keep(one, needs)
    within(one, lambda: set_expiry(1))
    wait_until(lambda: reached(network.two, one, address) == ALL)

    assert not within(one, has_service_rules)
    keep(one, needs)
    assert before == listing()
    assert EXPIRY_S > LIFETIME_S


def test_established_connections_bypass_the_timer(network: Network) -> None:
    """The timer starts without a packet, and established connections never reach its kernel-wide lock."""
    one, key = network.one, ip_address("172.30.0.200")
    timer = Path("/proc/thread-self/net/xt_recent/weaveipam-exit4")
    keep(one, NEEDS._replace(services={key: [OPEN]}, moved={key + 1: key - 1}, unserved=[key + 2]))
    with ExitStack() as stack:
        server = stack.enter_context(within(network.pod, lambda: socket.create_server(("", OPEN.number))))
        connect = partial(socket.create_connection, ("10.32.0.1", OPEN.number), PATIENCE_S)
        client = stack.enter_context(within(network.two, connect))
        accepted = stack.enter_context(server.accept()[0])

        within(one, lambda: set_expiry(1))

        assert within(one, timer.read_text)
        within(one, lambda: timer.write_text("/"))  # clears the timer
        client.sendall(b"!")
        assert accepted.recv(1) == b"!"
        assert not within(one, timer.read_text), "a packet has restarted the cleared timer"


def test_all_chains_are_removed(network: Network) -> None:
    """After the removal, no table has any of our chains or rules."""
    keep(
        network.one, NEEDS._replace(services={ip_address(text): [OPEN] for text in ("192.0.2.1", "fd30::9")})
    )

    assert len(within(network.one, remove_rules)) == 14
    saved = within(network.one, lambda: network.iptables.save(4) + network.iptables.save(6))
    assert "WEAVEIPAM" not in saved
    assert "CNI-HOSTPORT" not in saved


@pytest.mark.parametrize("first", ["172.30.0.1", "fd30::1"])
def test_changes_lead_to_the_rules_of_a_new_process(network: Network, first: str) -> None:
    """After any changes, also by another program, the rules equal those that were installed in one step."""
    rng, out, start = Random(1), io.StringIO(), ip_address(first)
    firewall = Firewall(masquerade=False, forward_accept=False, log=PlainLog("json", Level.INFO, out))
    addresses = [start + number for number in (*range(10, 40), 300, 70_000, 1 << 30)]

    def rules(node: str) -> list[str]:
        saved = within(node, lambda: network.iptables.save(start.version))
        return sorted(line for line in saved.splitlines() if "WEAVEIPAM" in line)

    for step in range(8):
        services = {key: rng.sample([*OTHERS, Port("sctp", 9)], 2) for key in rng.sample(addresses, 20)}
        needs = FirewallInputs(services=services, moved=dict.fromkeys(rng.sample(addresses, 3), start))
        within(network.one, partial(firewall.reconcile, needs))
        if step % 4 == 3:
            network.rule(network.one, start.version, "-t mangle -F WEAVEIPAM-SERVICES-ALL")
    within(network.one, partial(firewall.reconcile, needs))
    keep(network.two, needs)
    assert rules(network.two) == rules(network.one)

    logged = out.getvalue()
    within(network.one, partial(firewall.reconcile, needs))
    assert logged == out.getvalue()
    assert "warning" not in logged


def udp_socket(stack: ExitStack, namespace: str, address: str, port: int) -> socket.socket:
    """Returns a bound UDP socket that closes with `stack`."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    made = stack.enter_context(within(namespace, lambda: socket.socket(family, socket.SOCK_DGRAM)))
    made.bind((address, port))
    made.settimeout(PATIENCE_S)
    return made


def source_seen(client: socket.socket, server: socket.socket, target: str = "") -> tuple[str, int]:
    """Sends a datagram to the server or to its port at `target`, and returns the source that arrives."""
    address, port = server.getsockname()[:2]
    client.sendto(b"!", (target or address, port))
    source = server.recvfrom(1)[1]
    return source[0], source[1]


@pytest.mark.skipif(not shutil.which("conntrack"), reason="conntrack is missing: apt-get install conntrack")
@pytest.mark.parametrize(("pods", "nodes"), [("10.32.0.", "172.30.0."), ("fd00:32::", "fd30::")])
def test_flows_that_began_before_the_nat_rules(network: Network, pods: str, nodes: str) -> None:
    """New NAT rules apply to the unanswered flows that they match, and all other entries stay."""
    one, version, service = network.one, ip_address(f"{pods}1").version, f"{nodes}96"
    network.rule(one, version, f"-t nat -A OUTPUT -d {service} -j DNAT --to {pods}2")
    ip(one, f"addr add {nodes}77 dev veth1 nodad noprefixroute")
    with ExitStack() as stack:
        bound = partial(udp_socket, stack)
        pod, node = bound(network.pod, f"{pods}1", 1), bound(one, f"{nodes}77", 2)
        silent, replying = bound(network.two, f"{nodes}2", 3), bound(network.two, f"{nodes}2", 4)
        far_pod = bound(network.far_pod, f"{pods}2", 5)
        for server in (silent, replying, far_pod, node):
            assert source_seen(pod, server)[0] == f"{pods}1"
        source_seen(replying, pod)
        assert source_seen(node, far_pod, service)[0] == f"{nodes}77"

        keep(one, NEEDS)

        command = ["ip", "netns", "exec", one, "conntrack", "-L", "-f", f"ipv{version}", "-p", "udp"]
        assert len(subprocess.check_output(command).splitlines()) == 3
        assert source_seen(pod, silent)[0] == source_seen(node, far_pod, service)[0] == f"{nodes}1"


@pytest.mark.parametrize("masquerade", [True, False])
def test_a_late_fin_does_not_reveal_a_masqueraded_pod(network: Network, *, masquerade: bool) -> None:
    """A FIN that conntrack does not know leaves the node only if the pod is not masqueraded."""
    keep(network.one, NEEDS._replace(masquerade=dict.fromkeys(PREFIXES, masquerade)))
    set_sysctl(network.one, "net.netfilter.nf_conntrack_checksum", "0")
    fin, syn = 0x11, 0x02
    raw = partial(socket.socket, socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP)

    with within(network.pod, raw) as sender, within(network.two, raw) as receiver:
        receiver.settimeout(PATIENCE_S)
        for flags in (fin, syn):
            sender.sendto(struct.pack("!HH8xBB6x", 1234, 80, 5 << 4, flags), ("172.30.0.2", 0))
        assert receiver.recv(64)[33] == (syn if masquerade else fin)


def test_masquerading_can_keep_source_ports(network: Network) -> None:
    """After a restart without `random_fully`, a server sees the pod's own port."""
    keep(network.one, NEEDS)
    keep(network.one, NEEDS, random_fully=False)
    with ExitStack() as stack:
        pod = udp_socket(stack, network.pod, "10.32.0.1", 41641)
        assert source_seen(pod, udp_socket(stack, network.two, "172.30.0.2", 3478)) == ("172.30.0.1", 41641)
