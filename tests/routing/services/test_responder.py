"""`layer2` addresses in a real kernel."""

from __future__ import annotations

import os
import re
import resource
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from ipaddress import ip_address, ip_network

import pytest

from simulations.testbeds.hosts.namespaces import ping, veth
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.responding import read_responding
from simulations.testbeds.hosts.segments import Segments, set_sysctl
from simulations.testbeds.waiting import wait_until
from support.holding import V4, V6, Node, ip, local, rejecting
from support.patience import PATIENCE_S
from weaveipam.config.routes import RoutesConfig
from weaveipam.routing.cleanup import undo_kernel
from weaveipam.routing.firewall.reconciler import Firewall, FirewallInputs
from weaveipam.routing.kernel.nft_netlink import generation
from weaveipam.routing.kernel.packets import ARP, ARP_PACKET, BROADCAST, ETHERNET, IP, REQUEST
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.claims import OVERLAP_S
from weaveipam.routing.services.driver.sockets import LinkSocket, announce_addresses
from weaveipam.routing.services.holdings import LIFETIME_S
from weaveipam.routing.services.interfaces import ROUTES_S
from weaveipam.routing.services.messages import Announce, Channel, KernelSupport, Probe

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(not shutil.which("nft"), reason="nft is missing: apt-get install nftables"),
]
both_families = pytest.mark.parametrize("address", [V4, V6])
both_responders = pytest.mark.parametrize("node", ["", "netdev"], ids=["kernel", "process"], indirect=True)
in_process = pytest.mark.parametrize("node", ["netdev"], indirect=True)

OWN = {V4: "172.30.0.1", V6: "fd30::1"}


def layer2(address: str, *, probes: bool = False) -> Choice:
    """A `layer2` address for this node."""
    return local(address, probes=probes)._replace(mode="layer2", ports=frozenset())


def run(namespace: str, *words: str) -> str:
    """The output of a command on a host."""
    return subprocess.check_output(["ip", "netns", "exec", namespace, *words], text=True)


def hardware_of(namespace: str) -> str:
    """The MAC address of a host."""
    return str(ip(namespace, "link show eth0")[0]["address"])


def responders(client: str, address: str, frame: bytes = b"", *, expected: bool = False) -> set[str]:
    """The MAC addresses that respond to a probe, or to `frame`, before the node responds for itself."""
    target, own = ip_address(address), ip_address(OWN[address])

    def ask() -> set[str]:
        responses: list[tuple[object, str]] = []
        probe = Probe(
            Channel("addresses", "eth0", target.version), target, type(target)(0), hardware_of(client)
        )
        with LinkSocket(probe.channel) as sockets:
            sockets.attach()
            if frame:
                with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as raw:
                    raw.sendto(frame, ("eth0", 0))
            else:
                sockets.probe(probe)
            while own not in dict(responses):
                sockets.probe(probe._replace(address=own))
                time.sleep(0.02)
                responses += sockets.responses()
            if expected and target not in dict(responses):  # a process can respond later than the kernel
                responses += wait_until(lambda: [it for it in sockets.responses() if it[0] == target])
        return {hardware for claimed, hardware in responses if claimed == target}

    return within(client, ask)


@pytest.fixture
def node(host: str, request: pytest.FixtureRequest) -> Iterator[Node]:
    """A node that forwards, with `strictARP`. The parameter has the table families that its kernel lacks."""
    for name in ("ipv4.ip_forward", "ipv6.conf.all.forwarding", "ipv4.conf.all.arp_ignore"):
        set_sysctl(host, f"net.{name}", "1")
    with closing(Node(host)) as made:
        if families := getattr(request, "param", "").split():
            with rejecting(host, *families):
                made.read_profile()
        yield made


@pytest.fixture
def client(segments: Segments, host: str) -> str:
    """A host on the node's segment."""
    made = segments.add("client", 0, 100)
    assert ping(host, "fd30::100", PATIENCE_S) is not None
    return made


@both_families
@both_responders
def test_pings_are_answered(node: Node, client: str, address: str) -> None:
    """A client and the node itself can ping the address, although no interface has it."""
    node.reconcile(layer2(address))

    assert ping(client, address, PATIENCE_S) is not None
    assert ping(node.namespace, address, PATIENCE_S) is not None
    assert address not in run(node.namespace, "ip", "address")
    assert {hardware_of(node.namespace)} == responders(client, address, expected=True)

    node.reconcile()

    assert not responders(client, address)
    assert not run(node.namespace, "sh", "-c", "nft list ruleset; ip neighbour show proxy")


@both_families
@both_responders
def test_a_cache_entry_is_replaced_and_confirmed(node: Node, client: str, address: str) -> None:
    """A client accepts the announcement, and the response to its unicast probe."""
    hardware = hardware_of(node.namespace)
    ip(client, f"neighbour add {address} lladdr 02:00:00:00:00:01 dev eth0 nud stale")
    node.until(lambda: ip(client, f"neighbour show {address}")[0]["lladdr"] == hardware, layer2(address))

    ip(client, f"neighbour change {address} lladdr {hardware} dev eth0 nud probe")

    node.until(lambda: ip(client, f"neighbour show {address}")[0]["state"] == ["REACHABLE"], layer2(address))


@pytest.mark.parametrize("choice", [layer2(V4), layer2(V6), local(V4), local(V6)])
def test_a_new_mac_address_is_announced(node: Node, client: str, choice: Choice) -> None:
    """A client that sends nothing learns the node's new MAC address, even while the daemon is down."""
    hardware = "02:00:00:00:00:07"
    node.reconcile(choice)
    ip(client, f"neighbour replace {choice.address} lladdr {hardware_of(node.namespace)} dev eth0 nud stale")

    ip(node.namespace, f"link set eth0 address {hardware}")
    node.read_profile(0.1)

    wait_until(lambda: ip(client, f"neighbour show {choice.address}")[0]["lladdr"] == hardware)


@both_responders
def test_duplicate_address_detection_fails(node: Node, client: str) -> None:
    """Another host's kernel does not take the address."""
    node.reconcile(layer2(V6))

    ip(client, f"address add {V6}/64 dev eth0")

    node.until(lambda: "dadfailed" in run(client, "ip", "address"), layer2(V6))


@both_families
@both_responders
def test_only_translated_packets_pass(node: Node, client: str, address: str) -> None:
    """A packet for another port neither reaches the host, nor is forwarded or redirected."""
    dnat = f"dnat {'ip6' if address == V6 else 'ip'} to {OWN[address]}"
    rules = f"""table inet proxy {{
        chain services {{ type nat hook prerouting priority -100; udp dport 53 {dnat}; }}
        chain onward {{ type filter hook forward priority 0; counter; }}
    }}"""
    run(node.namespace, "nft", rules)
    node.reconcile(layer2(address))

    def udp() -> socket.socket:
        return socket.socket(socket.AF_INET6 if address == V6 else socket.AF_INET, socket.SOCK_DGRAM)

    with (
        within(node.namespace, udp) as other,
        within(node.namespace, udp) as served,
        within(client, udp) as sender,
    ):
        for server, port in ((other, 123), (served, 53)):
            server.bind(("", port))
            sender.sendto(b"!", (address, port))
        served.settimeout(PATIENCE_S)
        assert b"!" == served.recv(9)
        with pytest.raises(BlockingIOError):
            other.recv(9, socket.MSG_DONTWAIT)
    assert "packets 0 " in run(node.namespace, "nft", "list chain inet proxy onward")


@both_families
def test_an_address_that_ipvs_has_bound_is_delivered(node: Node, client: str, address: str) -> None:
    """Packets reach the input hook, where IPVS takes them, so the address needs the port filter."""
    node.reconcile(layer2(address))
    assert not node.rules.services
    ip(node.namespace, "link add kube-ipvs0 type bridge")
    ip(node.namespace, f"address add {address} dev kube-ipvs0" + " nodad" * (address == V6))
    node.reconcile(layer2(address))

    assert node.rules.services
    with pytest.raises(ConnectionRefusedError):
        within(client, lambda: socket.create_connection((address, 9), PATIENCE_S))


@pytest.mark.parametrize(("tag", "count"), [("", 1), ("8100a000", 1), ("81000007", 0), ("88a80007", 0)])
@both_responders
def test_other_vlans_get_no_response(node: Node, client: str, tag: str, count: int) -> None:
    """A request in another VLAN is ignored, but one whose tag only has a priority is not."""
    node.reconcile(layer2(V4))
    sender = bytes.fromhex(hardware_of(client).replace(":", ""))
    request = ARP_PACKET.pack(ETHERNET, IP, 6, 4, REQUEST, sender, bytes(4), bytes(6), ip_address(V4).packed)

    assert count == len(
        responders(
            client,
            V4,
            BROADCAST + sender + bytes.fromhex(tag) + ARP.to_bytes(2) + request,
            expected=bool(count),
        )
    )


def test_a_new_process_takes_over(node: Node, client: str) -> None:
    """The kernel responds without a process, and the next process finds the addresses and can remove them."""
    node.reconcile(layer2(V4), layer2(V6))
    node.close()
    assert responders(client, V4) == responders(client, V6) != set()
    assert "ff02::1:ff00:200" in run(node.namespace, "ip", "maddress")

    with closing(Node(node.namespace)) as successor:
        assert {V4, V6} == set(map(str, successor.read_profile().local.held))
        successor.reconcile(layer2(V4))

    assert (1, 0) == (len(responders(client, V4)), len(responders(client, V6)))
    assert ["removed the nftables tables weaveipam"] == within(
        node.namespace, lambda: [*undo_kernel(RoutesConfig())]
    )
    assert not run(node.namespace, "sh", "-c", "nft list ruleset; ip neighbour show proxy")


def test_the_lease_expires(node: Node, client: str) -> None:
    """Only a response of the daemon extends the lease, and a new process revives no expired address."""
    set_sysctl(node.namespace, "net.ipv6.conf.all.proxy_ndp", "1")
    choices = layer2(V4), layer2(V6)
    for now in (0, 50, 100):
        node.reconcile(*choices, now=now)
    run(node.namespace, "nft", "flush ruleset")
    assert node.read_profile(100 + LIFETIME_S - 0.2).local.held

    wait_until(lambda: not within(node.namespace, read_responding), pause_s=0.05)

    assert V4 in run(node.namespace, "nft", "list ruleset")
    assert not responders(client, V4) | responders(client, V6)
    with closing(Node(node.namespace)) as successor:
        assert not successor.read_profile().local.held
    assert not node.read_profile(100 + LIFETIME_S).local.held
    assert not run(node.namespace, "nft", "list ruleset")


@pytest.mark.parametrize(
    "change",
    [
        "nft flush ruleset",
        "nft flush table netdev weaveipam",
        "nft delete table inet weaveipam",
        "ip link set eth0 address 02:00:00:00:00:07",
        "ip neighbour flush proxy dev eth0",
    ],
)
def test_foreign_changes_are_repaired(node: Node, client: str, change: str) -> None:
    """The addresses work again before the daemon hears of anything, so they stay on this node."""
    node.reconcile(layer2(V4), layer2(V6))
    held = node.read_profile().local.held

    run(node.namespace, *change.split())

    assert held == node.read_profile().local.held
    assert "ff02::1:ff00:200" in run(node.namespace, "ip", "maddress")
    for address in (V4, V6):
        assert {hardware_of(node.namespace)} == responders(client, address, expected=True)
        assert ping(client, address, PATIENCE_S) is not None


def test_a_saved_ruleset_loads_and_is_repaired(node: Node) -> None:
    """A firewall from `nft list ruleset` loads, and our rules, which it cannot express, are replaced."""
    node.reconcile(layer2(V4))
    saved = run(node.namespace, "nft", "list ruleset")
    listing = "nft", "--debug=netlink", "list table netdev weaveipam"
    assert "fwd to iif" in saved

    assert not run(node.namespace, "nft", f"flush ruleset\n{saved}")
    assert "write reg 2" not in run(node.namespace, *listing)

    assert node.read_profile().local.held
    assert "write reg 2" in run(node.namespace, *listing)

    node.reconcile()
    run(node.namespace, "nft", saved)
    assert not node.read_profile().local.held
    assert not run(node.namespace, "nft", "list ruleset")


@both_families
@both_responders
def test_a_macvlan_pod_is_answered(segments: Segments, node: Node, client: str, address: str) -> None:
    """The host's macvlan responds to a pod on the same parent, and other clients hear only the parent."""
    pod, shim = segments.add_pod().rpartition("/")[2], "02:00:00:00:00:07"
    ip(node.namespace, f"link add shim link eth0 address {shim} up type macvlan mode bridge")
    ip(node.namespace, "link add net1 link eth0 type macvlan mode bridge")
    ip(node.namespace, f"link set net1 netns {pod} name eth0 up")
    ip(
        pod,
        "address add 172.30.0.70/24 dev eth0" if address == V4 else "address add fd30::70/64 dev eth0 nodad",
    )

    def resolves() -> bool:
        ping(pod, address, 0.1)
        return shim in run(pod, "ip", "neighbour", "show", address)

    node.until(resolves, layer2(address, probes=True))

    assert {hardware_of(node.namespace)} == responders(client, address, expected=True)
    assert {"eth0"} == {action.device for action in node.actions if isinstance(action, Announce)}


@in_process
def test_the_parent_responds_even_if_its_macvlan_hears_a_request_first(node: Node, client: str) -> None:
    """The kernel can reorder the copies of a broadcast, which two unicast frames imitate."""
    shim, parent, sender = "02:00:00:00:00:07", hardware_of(node.namespace), hardware_of(client)
    ip(node.namespace, f"link add shim link eth0 address {shim} up type macvlan mode bridge")
    ip(node.namespace, "address add 198.18.0.1/32 dev shim")
    node.reconcile(layer2(V4))
    (pid,) = map(int, subprocess.check_output(["ip", "netns", "pids", node.namespace]).split())

    def packed(hardware: str) -> bytes:
        return bytes.fromhex(hardware.replace(":", ""))

    def ask() -> list[bytes]:
        with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ARP)) as link:
            link.settimeout(PATIENCE_S)
            os.kill(pid, signal.SIGSTOP)
            for receiver, source in (
                (shim, "172.30.0.100"),
                (parent, "172.30.0.100"),
                (shim, "172.30.0.101"),
            ):
                fields = packed(sender), ip_address(source).packed, bytes(6), ip_address(V4).packed
                request = ARP_PACKET.pack(ETHERNET, IP, 6, 4, REQUEST, *fields)
                link.sendto(request, ("eth0", ARP, 0, 0, packed(receiver)))
            os.kill(pid, signal.SIGCONT)
            heard: dict[bytes, list[bytes]] = {}
            while ip_address("172.30.0.101").packed not in heard:  # the last request is answered last
                *_, hardware, source, _, target = ARP_PACKET.unpack_from(link.recv(100))
                if source == ip_address(V4).packed:
                    heard.setdefault(target, []).append(hardware)
            return heard[ip_address("172.30.0.100").packed]

    assert within(client, ask) == [packed(parent)]


def test_the_rules_do_not_depend_on_the_addresses(node: Node) -> None:
    """Thousands of addresses change no rule, and do not make the firewall thread check its chains."""
    choices = [
        layer2(str(ip_address(first) + n)) for n in range(2000) for first in ("198.18.0.1", "fd30::1:0")
    ]
    node.reconcile(*choices[:2])
    listing = "nft", "--terse", "--handle", "list ruleset"
    before = run(node.namespace, *listing), within(node.namespace, generation)

    node.reconcile(*choices, now=10)
    node.reconcile(*choices[1:], now=20)

    assert before == (run(node.namespace, *listing), within(node.namespace, generation))
    assert {choice.address for choice in choices[1:]} == within(node.namespace, read_responding).keys()


@both_families
@both_responders
def test_a_handover(segments: Segments, node: Node, address: str) -> None:
    """Each of two nodes recognizes the other, and the first keeps the address until the second has it."""
    choice = layer2(address, probes=True)
    moved = choice._replace(here=False, node="other", device=None)
    node.until(lambda: node.announcer.profile().local.held, choice)
    with closing(Node(segments.add("other", 0, 2))) as other:
        other.until(lambda: other.announcer.profile().conflicts, choice)
        assert [hardware_of(node.namespace)] == [*other.announcer.profile().conflicts.values()]
        other.take(choice, now=time.monotonic())

        node.until(lambda: not node.announcer.profile().local.held, moved)

        assert other.announcer.profile().local.held


def test_a_lost_address_ends_without_a_successor(node: Node) -> None:
    """An address that the next node never takes does not live on through the lease of the others."""
    kept, moved = layer2(V6), layer2(V4)._replace(here=False, node="other", device=None)
    node.reconcile(kept, layer2(V4))
    for now in range(0, LIFETIME_S, 10):
        node.reconcile(kept, moved, now=now)
    assert moved.address in node.announcer.profile().local.held

    node.reconcile(kept, moved, now=LIFETIME_S + OVERLAP_S)

    assert [kept.address] == [*within(node.namespace, read_responding)]


@both_families
def test_a_conflict_is_heard_behind_a_firewall(node: Node, client: str, address: str) -> None:
    """Another host's announcement is noticed, even if a firewall drops all packets from the address."""
    run(
        node.namespace,
        "nft",
        "table inet host { chain incoming { type filter hook prerouting priority 0; drop; }; }",
    )
    node.until(lambda: node.announcer.profile().local.held, layer2(address, probes=True))

    within(client, lambda: announce_addresses("eth0", [ip_address(address)]))

    wait_until(node.sockets.receive)


@both_families
def test_the_mode_changes_in_one_step(node: Node, address: str) -> None:
    """The node holds the address throughout, so it is not probed again and cannot move."""
    node.reconcile(local(address))
    for choice in (layer2(address, probes=True), local(address, probes=True)):
        node.reconcile(choice)

        assert {choice.address} == node.read_profile().local.held
        assert bool(within(node.namespace, read_responding)) == (choice.mode == "layer2") != bool(node.held())


@pytest.mark.parametrize("subnet", ["203.0.113.0/24", "2001:db8:d::/64"])
def test_a_vlan_without_an_address(segments: Segments, node: Node, subnet: str) -> None:
    """A link reports its on-link route, and as one of the other devices it serves and is probed."""
    network, visitor = ip_network(subnet), segments.add_pod().rpartition("/")[2]
    veth(node.namespace, "public", visitor, "eth0")
    ip(visitor, "link set eth0 up")
    ip(visitor, f"address add {network[9]}/{network.prefixlen} dev eth0" + " nodad" * (":" in subnet))
    ip(node.namespace, "link set public up")
    set_sysctl(node.namespace, "net.ipv4.conf.all.rp_filter", "0")
    set_sysctl(node.namespace, "net.ipv4.conf.public.rp_filter", "0")
    ip(node.namespace, f"route add {subnet} dev public")
    choice = layer2(str(network[200]))._replace(other_devices=("public",))

    node.until(lambda: ping(visitor, str(choice.address), 1) is not None, choice)
    assert [(), (network,)] == [link.routes for link in node.read_profile().links]

    taken = choice._replace(address=network[9], skips_dad=False)
    node.until(lambda: node.announcer.profile().conflicts, choice, taken)

    ip(node.namespace, "link del public")
    node.reconcile(choice, now=time.monotonic())
    assert [1] == [len(devices) for devices in within(node.namespace, read_responding).values()]


def test_no_response_where_rp_filter_would_drop(node: Node) -> None:
    """A spare interface attracts no IPv4 clients that it cannot serve."""
    ip(node.namespace, "link add spare up type veth peer name vethspare")
    ip(node.namespace, "link set vethspare up")
    set_sysctl(node.namespace, "net.ipv4.conf.spare.rp_filter", "2")
    choices = [layer2(address)._replace(other_devices=("spare",)) for address in (V4, V6)]

    node.until(lambda: len(within(node.namespace, read_responding).get(ip_address(V6), ())) == 2, *choices)

    assert 1 == len(within(node.namespace, read_responding)[ip_address(V4)])


def test_a_route_may_be_missing_for_a_moment(node: Node) -> None:
    """A route stays in the profile until a later read confirms that it is gone."""
    ip(node.namespace, "route add 203.0.113.0/24 dev eth0 table 7")
    assert node.read_profile().links[0].routes
    ip(node.namespace, "route flush table 7")

    assert node.read_profile(ROUTES_S).links[0].routes
    assert not node.read_profile(2 * ROUTES_S).links[0].routes


def test_a_kernel_that_rejects_the_rules(node: Node) -> None:
    """After a successful trial, an error leaves a new address to other nodes, and a `local` one in place."""
    with rejecting(node.namespace, "netdev", table="weaveipam"):
        node.reconcile(local(V6))

        node.reconcile(layer2(V4), layer2(V6))

    profile = node.read_profile()
    assert {ip_address(V6)} == profile.local.held
    assert "kernel-refused" in [report.event for report in node.reports.standing()]
    assert "services: local" in profile.failures[ip_address(V4)]
    assert not profile.responds_in_process


def test_a_transient_error_does_not_choose_the_process(node: Node) -> None:
    """A trial that fails for lack of resources decides nothing, and is repeated."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)

    def read_without_sockets() -> None:
        resource.setrlimit(resource.RLIMIT_NOFILE, (1, limits[1]))
        try:
            node.host.responder.read({1: "lo"}, ())
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)

    within(node.namespace, read_without_sockets)
    results = [node.host.responder.support]
    node.read_profile()

    assert [None, KernelSupport()] == [*results, node.host.responder.support]
    assert not run(node.namespace, "nft", "list ruleset")


@in_process
def test_the_process_is_replaced_and_obeys_the_lease(node: Node, client: str) -> None:
    """A killed child is started again with the current MAC address, but only for the rest of the lease."""
    node.reconcile(layer2(V4))
    (pid,) = map(int, subprocess.check_output(["ip", "netns", "pids", node.namespace]).split())
    os.kill(pid, signal.SIGKILL)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    assert node.read_profile(1).responds_in_process
    assert {hardware_of(node.namespace)} == responders(client, V4, expected=True)

    ip(node.namespace, "link set eth0 address 02:00:00:00:00:07")
    node.read_profile(2)
    assert {"02:00:00:00:00:07"} == responders(client, V4, expected=True)

    run(node.namespace, "nft", "flush ruleset")
    assert node.read_profile(LIFETIME_S - 0.1).local.held
    time.sleep(0.1)
    assert not any(responders(client, V4) for _ in range(5))


@pytest.mark.skipif(not shutil.which("iptables"), reason="iptables is missing")
@pytest.mark.parametrize("node", ["inet", "inet netdev"], indirect=True)
@both_families
def test_iptables_drops_unserved_packets(node: Node, client: str, address: str) -> None:
    """Without the `inet` table, the address is answered too, and its packets do not return to the segment."""
    node.reconcile(layer2(address))
    firewall = Firewall(masquerade=False, forward_accept=False, log=node.reports)
    within(
        node.namespace, lambda: firewall.reconcile(FirewallInputs(services={}, unserved=node.rules.unserved))
    )

    def is_dropped() -> object:
        ping(client, address, 0.1)
        rules = run(node.namespace, "ip6tables-save" if address == V6 else "iptables-save", "-c")
        return re.search(rf"\[[1-9].* -d {address}/.* -j DROP", rules)

    wait_until(is_dropped)
    node.reconcile()
    assert not node.rules.unserved
