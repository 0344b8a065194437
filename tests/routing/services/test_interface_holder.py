"""`local` and `remote` addresses, and conflicts, in a real kernel."""

from __future__ import annotations

import select
import time
from collections.abc import Iterator
from contextlib import closing
from ipaddress import ip_address
from random import Random

import pytest

from simulations.testbeds.hosts.namespaces import ping
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments, set_sysctl
from simulations.testbeds.waiting import wait_until
from support.holding import V4, V6, Node, ip, local, remote
from weaveipam.config.routes import load_routes
from weaveipam.errors import ConfigError
from weaveipam.routing.kernel.addresses import SERVICE_METRIC
from weaveipam.routing.pods.underlay import read_underlay
from weaveipam.routing.services.calico import Detection
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.claims import OVERLAP_S
from weaveipam.routing.services.conflict_watch import FORGET_S, LASTING_S
from weaveipam.routing.services.driver.interface_holder import remove_all
from weaveipam.routing.services.driver.sockets import announce_addresses
from weaveipam.routing.services.holdings import LIFETIME_S
from weaveipam.routing.services.interfaces import RECOVERY_S, TOLERANCE_S
from weaveipam.routing.services.messages import Hold, Probe, ReadHost
from weaveipam.routing.services.planner import FULL_PASS_S, SETTLING_S

pytestmark = [pytest.mark.root, pytest.mark.slow]


@pytest.fixture
def node(host: str) -> Iterator[Node]:
    """Host 1 of segment 0."""
    with closing(Node(host)) as made:
        yield made


def test_the_host_does_not_use_them(node: Node) -> None:
    """Service addresses expire automatically, and are neither source addresses nor networks of the host."""
    before = read_underlay(node.netlink, None, 0)

    node.reconcile(local(V4), local(V6), remote("198.51.100.7", 24))

    assert {f"{V4}/24", f"{V6}/64", "198.51.100.7/24"} == node.held().keys()
    assert node.held()[f"{V4}/24"] <= LIFETIME_S
    assert ["172.30.0.1", "fd30::1"] == [node.source("172.30.0.201"), node.source("fd30::201")]
    assert before == read_underlay(node.netlink, None, 0)


def test_addresses_are_renewed_together(node: Node) -> None:
    """Addresses are renewed together, because each IPv6 renewal makes the kernel send packets."""
    choices = (local(V4), local("172.30.0.201"))
    node.reconcile(*choices)
    ip(
        node.namespace,
        f"address change {V4}/24 dev eth0 valid_lft 20 preferred_lft 0 metric {SERVICE_METRIC}",
    )

    node.reconcile(*choices, now=10)

    assert min(node.held().values()) > LIFETIME_S - 10


def test_the_work_follows_the_change(node: Node) -> None:
    """A change reconciles one address, and its notification does not make the loop read the others."""
    set_sysctl(node.namespace, "net.ipv6.conf.eth0.disable_ipv6", "1")  # its addresses cause notifications
    choices = [local(f"172.30.0.{number}") for number in range(100, 200)]
    node.reconcile(*choices)
    node.actions.clear()
    for wanted in (choices[1:], choices[1:], choices):
        node.take(*wanted)
        assert len(wanted) == len(node.held())

    assert [1, 1] == [len(action.places) for action in node.actions if isinstance(action, Hold)]
    assert not any(isinstance(action, ReadHost) for action in node.actions)


@pytest.mark.parametrize("choice", [local(V4), local(V6), remote("198.51.100.7", 32)])
def test_drift_is_repaired(node: Node, choice: Choice) -> None:
    """An address that another program removes is noticed and added again, although no choice has changed."""
    node.reconcile(choice)
    (address,) = node.held()
    ip(node.namespace, f"address del {address} dev {devices(node)[str(choice.address)]}")

    node.take(choice)

    assert [address] == [*node.held()]


@pytest.mark.parametrize("address", [V4, V6])
def test_a_deleted_address_stays_in_the_profile(node: Node, address: str) -> None:
    """A deleted address returns before the daemon can elect another node, but only for its remaining time."""
    node.reconcile(local(address))
    ip(node.namespace, f"address flush dev eth0 to {address}")

    assert node.read_profile(LIFETIME_S / 2).local.held
    assert 0 < max(node.held().values()) <= LIFETIME_S / 2

    ip(node.namespace, f"address flush dev eth0 to {address}")
    assert not node.read_profile(LIFETIME_S).local.held


def test_another_port_of_this_host_is_no_conflict(segments: Segments, node: Node) -> None:
    """A packet with the MAC address of a port is the host's own, as when a `balance-alb` bond sends it."""
    choice = local(V4, probes=True)
    node.until(node.held, choice)
    other = segments.add("other", 0, 200)
    assert ping(other, "fd30::1", 30) is not None
    hardware = ip(other, "link show eth0")[0]["address"]
    ip(node.namespace, "link add team address 02:00:00:00:00:07 type bridge")
    ip(node.namespace, f"link add port address {hardware} master team type veth")
    node.read_profile()

    within(other, lambda: announce_addresses("eth0", [choice.address]))
    assert select.select(node.sockets.urgent, [], [], 60)[0]
    listen(node, choice, time.monotonic(), 2 * LASTING_S)

    assert not node.reports.standing()


@pytest.mark.parametrize("seed", range(10))
def test_changes_lead_where_full_passes_do(segments: Segments, node: Node, seed: int) -> None:
    """A host that reconciles only the changes has the same addresses and profile as one that covers all."""
    rng, choices = Random(seed), {}
    with closing(Node(segments.add("oracle", 0, 2))) as oracle:
        for step in range(60):
            address = rng.choice([V4, "172.30.0.201", V6, "198.51.100.7", "198.51.100.8"])
            elsewhere = local(address)._replace(here=False, device=None)
            choices[address] = rng.choice(
                [
                    *(local(address)._replace(length=length) for length in (None, 25)),
                    *(remote(address, length) for length in (24, 32)),
                    elsewhere._replace(reason=rng.choice(["NoNode", "NoEndpoints"])),
                ]
            )
            choices.pop(rng.choice([*choices, "", "", ""]), None)

            node.take(*choices.values(), now=step)
            oracle.reconcile(*choices.values(), now=step * FULL_PASS_S)

            assert (devices(oracle), oracle.held().keys()) == (devices(node), node.held().keys())
            assert oracle.announcer.profile().local.held == node.announcer.profile().local.held


def test_the_own_address_is_set_again(node: Node) -> None:
    """
    The host's own address becomes the source again when it is re-added.

    The kernel has promoted a Service address meanwhile.
    """
    set_sysctl(node.namespace, "net.ipv4.conf.all.promote_secondaries", "1")
    choices = (local(V4), local("172.30.0.201"))
    node.reconcile(*choices)
    ip(node.namespace, "address del 172.30.0.1/24 dev eth0")
    ip(node.namespace, "address add 172.30.0.1/24 dev eth0")

    node.reconcile(*choices)

    assert (2, "172.30.0.1") == (len(node.held()), node.source("172.30.0.9"))


@pytest.mark.parametrize("address", [V4, V6])
def test_neighbours_are_told(segments: Segments, node: Node, address: str) -> None:
    """An announcement replaces the previous node's MAC address even at a client that sends nothing."""
    client = segments.add("client", 0, 100)
    assert ping(client, "fd30::1", 30) is not None
    ip(client, f"neighbour add {address} lladdr 02:00:00:00:00:01 dev eth0 nud stale")
    hardware = ip(node.namespace, "link show eth0")[0]["address"]

    node.until(lambda: ip(client, f"neighbour show {address}")[0]["lladdr"] == hardware, local(address))

    assert "neighbours-not-told" not in node.log.getvalue()


@pytest.mark.parametrize("address", [V4, V6])
def test_a_duplicate_waits(segments: Segments, node: Node, address: str) -> None:
    """An address that another host has is reported with that host, and used when the host gives it up."""
    other = segments.add("other", 0, 200)
    assert ping(node.namespace, address, 30) is not None
    choice = local(address, probes=True)
    node.until(lambda: node.announcer.profile().conflicts, choice)
    assert ip(other, "link show eth0")[0]["address"] == node.announcer.profile().conflicts[choice.address]
    assert "address-announced" not in node.log.getvalue()

    ip(other, f"address del {address}/{64 if address == V6 else 24} dev eth0")

    node.until(node.held, choice)


def intrude(segments: Segments, node: Node, address: str) -> str:
    """Adds a host that takes an address without a probe, and announces it. Returns its namespace."""
    other = segments.add("other", 0, 2)
    assert ping(node.namespace, "fd30::2", 30) is not None
    ip(
        other,
        f"address add {address}/64 dev eth0 nodad" if address == V6 else f"address add {V4}/24 dev eth0",
    )
    within(other, lambda: announce_addresses("eth0", [ip_address(address)]))
    return other


def listen(node: Node, choice: Choice, since: float, seconds: float) -> float:
    """Runs the loop in fast motion, with a daemon that leaves the address here. Returns the time."""
    for step in range(int(seconds * 2)):
        time.sleep(0.01)
        node.take(choice, now=since + step / 2)
    return since + seconds


@pytest.mark.parametrize("address", [V4, V6])
def test_a_later_conflict_is_reported(segments: Segments, node: Node, address: str) -> None:
    """A host that takes a held address is reported with its MAC while it has it, and the address stays."""
    choice = local(address, probes=True)
    node.until(node.held, choice)
    other = intrude(segments, node, address)

    now = listen(node, choice, time.monotonic(), LASTING_S + FORGET_S)

    (report,) = node.reports.standing()
    assert report.event == "service-address-conflict"
    assert ip(other, "link show eth0")[0]["address"] in str(report)

    ip(other, f"address del {address}/{64 if address == V6 else 24} dev eth0")
    listen(node, choice, now, FORGET_S + 2)

    assert not node.reports.standing()
    assert "address-withdrawn" not in node.log.getvalue()


@pytest.mark.parametrize("other", ["node", "proxy"])
def test_nodes_and_proxy_arp_are_no_conflict(segments: Segments, host: str, other: str) -> None:
    """Another node may respond for a held address, and with `probe = false` any host may."""
    choice = local(V4, probes=True)._replace(has_second_node=other == "node")
    with closing(Node(host, probe=other == "node")) as node:
        node.until(node.held, choice)
        intrude(segments, node, V4)

        listen(node, choice, time.monotonic(), 2 * LASTING_S)

        assert bool(node.announcer.profile().conflicts) == (other == "node")
        assert "service-address-conflict" not in node.log.getvalue()


def test_watching_for_conflicts_needs_no_work_for_each_address(segments: Segments, node: Node) -> None:
    """One socket watches all addresses of a link, and a conflict probes only its own address."""
    choices = [local(f"172.30.0.{number}", probes=True) for number in range(100, 201)]
    node.until(lambda: len(node.held()) == len(choices), *choices)
    assert len(node.sockets.urgent) == 1
    node.actions.clear()
    intrude(segments, node, V4)

    select.select(node.sockets.urgent, [], [], 60)
    node.take(*choices, now=time.monotonic())

    assert [V4] == [str(action.address) for action in node.actions if isinstance(action, Probe)]
    node.reconcile(now=time.monotonic())
    assert not node.sockets.urgent


def test_unrelated_arp_does_not_reach_the_process(segments: Segments, node: Node) -> None:
    """The kernel passes on only the ARP packets of the held addresses, including one that was added later."""
    choices = [local(address, probes=True) for address in ("172.30.0.199", V4)]
    node.until(node.held, choices[0])
    node.until(lambda: len(node.held()) == 2, *choices)
    senders = [ip_address(f"172.30.0.{number}") for number in (198, 201, 199, 200)]

    other = segments.add("other", 0, 2)
    assert ping(node.namespace, "fd30::2", 30) is not None
    within(other, lambda: announce_addresses("eth0", senders))

    heard: set[object] = set()
    while not heard >= {*senders[2:]} and select.select(node.sockets.urgent, [], [], 60)[0]:
        heard.update(address for _, address, _ in node.sockets.receive())
    assert heard == {*senders[2:]}
    node.reconcile(now=time.monotonic())


def test_the_previous_node_may_still_have_it(segments: Segments, node: Node) -> None:
    """An address that the previous node still has is taken if the daemon decides so."""
    ip(segments.add("other", 0, 2), f"address add {V4}/24 dev eth0")
    assert ping(node.namespace, "172.30.0.2", 30) is not None
    choice = local(V4, probes=True)
    node.until(lambda: node.announcer.profile().conflicts, choice)

    node.take(choice, now=time.monotonic())

    assert node.held()


def test_an_address_of_another_network(node: Node) -> None:
    """
    An address of another network gets no subnet, and stays behind the host's own address.

    A kubelet would otherwise miss the host's address.
    """
    set_sysctl(node.namespace, "net.ipv4.conf.all.promote_secondaries", "1")
    choice = local("198.51.100.9")._replace(length=24)
    node.reconcile(choice)
    ip(node.namespace, "address del 172.30.0.1/24 dev eth0")
    ip(node.namespace, "address add 172.30.0.1/24 dev eth0")

    node.reconcile(choice)

    entries = ip(node.namespace, "-4 address show eth0")[0]["addr_info"]
    assert [("172.30.0.1", 24), ("198.51.100.9", 32)] == [(e["local"], e["prefixlen"]) for e in entries]


def test_the_states_of_a_link(node: Node) -> None:
    """A link that is down keeps its networks, and comes last for a while afterwards."""
    (before,) = node.read_profile().links
    ip(node.namespace, "link set eth0 down")
    assert (before,) == node.read_profile().links
    assert (before._replace(state="down"),) == node.read_profile(TOLERANCE_S).links

    ip(node.namespace, "link set eth0 up")

    node.until(lambda: node.read_profile(time.monotonic()).links[0].state != "down")
    assert "up" == node.read_profile(time.monotonic() + RECOVERY_S).links[0].state


def test_a_short_loss_of_the_carrier_changes_nothing(segments: Segments, node: Node) -> None:
    """A short loss of carrier does not change the links, or the addresses would move away and back."""
    before = node.read_profile()
    segments.cut("one")
    assert before.links == node.read_profile(1).links == node.read_profile(TOLERANCE_S).links

    assert "down" == node.read_profile(1 + TOLERANCE_S).links[0].state


@pytest.mark.parametrize("is_set_down", [False, True])
def test_a_short_loss_of_the_own_addresses_changes_nothing(node: Node, *, is_set_down: bool) -> None:
    """The profile stays, and the Service addresses return only after the host's own."""
    choices = local(V4), local(V6), local("172.30.0.201")._replace(mode="layer2")
    node.reconcile(*choices)
    before = node.read_profile()
    ip(node.namespace, f"link set eth0 {'down' if is_set_down else 'up'}")
    ip(node.namespace, "address flush dev eth0 scope global")

    node.reconcile(*choices, now=1)
    during = node.read_profile(TOLERANCE_S)
    assert (before.links, before.local.held, {}) == (during.links, during.local.held, node.held())

    for words in ("link set up", "address add 172.30.0.1/24", "address add fd30::1/64"):
        ip(node.namespace, f"{words} dev eth0")
    wait_until(lambda: not node.read_profile(TOLERANCE_S).local.isolated)
    assert (2, "172.30.0.1") == (len(node.held()), node.source("172.30.0.9"))
    assert not node.reports.standing()


def test_a_lasting_loss_of_the_own_address_is_reported(node: Node) -> None:
    """After the tolerance, the profile has neither the subnet nor its Service address."""
    node.reconcile(local(V4))
    ip(node.namespace, "-4 address flush dev eth0")
    node.read_profile()

    profile = node.read_profile(TOLERANCE_S)

    assert ([6], frozenset()) == ([it.version for it in profile.links[0].networks], profile.local.held)


def test_pods_do_not_change_the_report(node: Node) -> None:
    """Pods do not change the report, because each change would reach all members."""
    before = node.read_profile()
    ip(node.namespace, "link add veth1 up type veth peer name cali1")
    ip(node.namespace, "address add 10.32.0.1/32 dev veth1")

    assert before == node.read_profile()


def test_all_gateways_are_reported(node: Node) -> None:
    """All gateways are reported, including those of a multipath default route."""
    ip(node.namespace, "route replace default nexthop via 172.30.0.252 nexthop via 172.30.0.253")

    report = node.read_profile()

    assert {"172.30.0.252", "172.30.0.253"} <= set(map(str, report.gateways))
    assert report.links[0].is_default


@pytest.mark.parametrize("address", [V4, V6])
def test_an_address_that_moves_stays_until_it_has_arrived(
    segments: Segments, node: Node, address: str
) -> None:
    """
    A moving address stays until the next node, which may be slow, has it.

    The probe for it does not redirect a client away from the node that the client uses.
    """
    moved = local(address)._replace(here=False, node="other", device=None)
    node.reconcile(local(address), now=time.monotonic() - 11 * OVERLAP_S)
    for turn in range(-10, 0):
        node.reconcile(moved, now=time.monotonic() + turn * OVERLAP_S)
    assert node.held()

    client, elsewhere = segments.add("client", 0, 100), "02:00:00:00:00:01"
    segments.add("other", 0, 200)
    ip(client, f"neighbour add {address} lladdr {elsewhere} dev eth0 nud stale")

    node.until(lambda: not node.held(), moved)
    assert elsewhere == ip(client, f"neighbour show {address}")[0]["lladdr"]
    assert "it moves to other" in node.log.getvalue()


@pytest.mark.parametrize("reason", ["NoNode", "AddressInUse"])
def test_only_a_lasting_outage_is_reported(node: Node, reason: str) -> None:
    """NoNode and AddressInUse are reported only if they last, as both can appear briefly during a move."""
    lost = local(V4)._replace(here=False, device=None, reason=reason)
    node.reconcile(lost)
    assert "address-not-announced" not in node.log.getvalue()

    node.reconcile(lost, now=SETTLING_S)

    assert "address-not-announced" in node.log.getvalue()
    (line,) = (line for line in node.log.getvalue().splitlines() if "address-not-announced" in line)
    assert f"not announced for {lost.services}" in line
    assert line.count(str(V4)) == 1


def test_addresses_without_a_place(host: str, node: Node) -> None:
    """The report marks interfaces that are not configured, and a Service with the node's own address."""
    with closing(Node(host, interfaces=("eth", "bond.*"))) as limited:
        assert ["unused"] == [link.state for link in limited.read_profile().links]
    node.reconcile(local("172.30.0.1"))

    assert {} == node.held()
    assert "another program has put it" in node.read_profile().failures[ip_address("172.30.0.1")]


def test_an_address_that_another_load_balancer_withdraws(node: Node) -> None:
    """A node declines a remote address while another program has it, and takes it as soon as that ends."""
    choice = remote("198.51.100.7", 32)
    ip(node.namespace, "link add kube-lb0 up type bridge")
    ip(node.namespace, "address add 198.51.100.7/32 dev kube-lb0")
    node.reconcile(choice)
    node.reconcile(choice._replace(here=False), now=1)
    assert choice.address in node.announcer.profile().failures

    ip(node.namespace, "link delete kube-lb0")
    node.take(choice, now=2)

    assert {"198.51.100.7/32"} == node.held().keys()


def test_remote_addresses(node: Node) -> None:
    """Remote addresses never cover the host's network, outlast others in their subnet, and can be removed."""
    choices = [remote("198.51.100.7", 24), remote("198.51.100.8", 24), remote("172.30.9.1", 16)]
    node.reconcile(*choices)

    node.reconcile(*choices[1:])

    assert {"198.51.100.8/24", "172.30.9.1/32"} == node.held().keys()
    assert ["198.51.100.0/24"] == [route["dst"] for route in ip(node.namespace, "route show dev kube-lb0")]
    removed = within(node.namespace, lambda: [*remove_all(node.netlink)])
    assert ["removed 2 addresses of Services", "removed the device kube-lb0"] == removed


def test_the_device_of_another_program_stays(node: Node) -> None:
    """A device that another program created is used, and not removed."""
    ip(node.namespace, "link add kube-lb0 type bridge")
    node.reconcile(remote("198.51.100.7", 32))

    assert ["removed 1 addresses of Services"] == within(node.namespace, lambda: [*remove_all(node.netlink)])


FAR = "198.51.100.7"


def devices(node: Node) -> dict[str, str]:
    """The device of each Service address."""
    links = ip(node.namespace, "address")
    return {e["local"]: link["ifname"] for link in links for e in link["addr_info"] if e.get("dynamic")}


def calico(method: str) -> list[Detection]:
    """Calico with one method for both families, which has found the host's own addresses."""
    return [Detection(4, method, "172.30.0.1"), Detection(6, method, "fd30::1")]


@pytest.mark.parametrize(
    ("method", "far", "refused"),
    [
        ("first-found", "dummy-lb0", {V6, "203.0.113.9"}),
        ("", "dummy-lb0", {V6, "203.0.113.9"}),
        ("kubernetes-internal-ip", "kube-lb0", set()),
        ("can-reach=172.30.0.254", "kube-lb0", set()),
        ("interface=eth0", "kube-lb0", {V6}),
        ("interface=.*", None, {V6, FAR, "203.0.113.9"}),
        ("interface=eth(", "dummy-lb0", {V6, "203.0.113.9"}),
        ("skip-interface=kube-lb0, vlan.*", "kube-lb0", {V6}),
        ("cidr=172.30.0.0/24,fd30::/120", "kube-lb0", set()),
        ("cidr=198.51.100.0/24, fd30::/64", None, {V6, FAR}),
    ],
)
def test_no_address_that_calico_could_choose(
    host: str, method: str, far: str | None, refused: set[str]
) -> None:
    """
    A remote address moves to a device that Calico skips.

    Any other address that Calico could choose fails, and the failure names the setting.
    """
    index = ip(host, "link show dev eth0")[0]["ifindex"] + 1
    ip(host, f"link add vlan9 index {index} up type veth peer name port9 index {index + 1}")
    ip(host, "link set port9 up")
    with closing(Node(host, pod_network=False)) as node:
        node.calico = calico(method)

        node.reconcile(local(V4), local(V6), remote(FAR, 32), local("203.0.113.9")._replace(device="vlan9"))

        usual = {V4: "eth0", V6: "eth0", FAR: far, "203.0.113.9": "vlan9"}
        assert {address: usual[address] for address in usual.keys() - refused} == devices(node)
        failures = node.read_profile().failures
        assert refused == set(map(str, failures))
        assert all("_AUTODETECTION_METHOD=kubernetes-internal-ip" in why for why in failures.values())
        assert "calico-autodetection" not in node.log.getvalue()


def test_a_refusal_lasts_until_calico_is_safe(node: Node) -> None:
    """A refusal stands while the daemon chooses no node, so the Service's condition does not flap."""
    unchosen = local(V6)._replace(here=False, device=None)
    node.calico = calico("first-found")
    node.reconcile(local(V6))
    node.reconcile(unchosen, now=1000)
    assert node.read_profile().failures

    node.calico = calico("kubernetes-internal-ip")
    node.reconcile(unchosen, now=1001)
    assert ({}, {}) == (node.read_profile().failures, devices(node))


def test_annotations_left_by_a_migration(node: Node) -> None:
    """Calico annotations left by a migration restrict nothing where weaveipam is the pod network."""
    node.calico = calico("")
    node.reconcile(local(V6), remote(FAR, 32))

    assert {V6: "eth0", FAR: "kube-lb0"} == devices(node)


def test_an_upgrade_keeps_addresses_until_calico_takes_one(host: str, node: Node) -> None:
    """The addresses of the previous process stay with a warning, and leave when they do harm."""
    choices = local(V6), remote(FAR, 32)
    node.reconcile(*choices)
    with closing(Node(host)) as upgraded:
        upgraded.calico = calico("first-found")
        upgraded.reconcile(*choices)
        assert {V6: "eth0", FAR: "kube-lb0"} == devices(upgraded)
        assert "will not be added to eth0 again" in upgraded.log.getvalue()

        upgraded.calico = [Detection(4, "first-found", FAR), Detection(6, "first-found", V6)]
        upgraded.reconcile(*choices)
        assert {FAR: "dummy-lb0"} == devices(upgraded)
        assert "make your BGP daemon export dummy-lb0" in upgraded.log.getvalue()


@pytest.mark.parametrize(("key", "value"), [("interfaces", ("eth[",)), ("service_device", "a/b")])
def test_wrong_options(key: str, value: object) -> None:
    """An invalid option gives a message that names the flag."""
    with pytest.raises(ConfigError, match=f"--{key.replace('_', '-')}: expected"):
        load_routes({"pools": ("pods",), key: value}, {}, None)


@pytest.mark.parametrize("prefix", [f"{V4}/32", f"{V6}/128"])
def test_a_leftover_is_reported_until_it_is_removed(node: Node, prefix: str) -> None:
    """An address that kube-vip has left is a failure, which the printed command ends."""
    ip(node.namespace, f"address add {prefix} dev eth0 preferred_lft 0")
    choice = local(prefix.partition("/")[0])._replace(here=False, device=None, is_own=True)
    node.reconcile(choice)
    node.reconcile(choice, now=1)
    (why,) = node.read_profile().failures.values()

    ip(node.namespace, why.split("`")[1].removeprefix("ip "))

    node.reconcile(choice, now=2)
    assert not node.read_profile().failures
    assert not node.reports.standing()


def test_real_addresses_are_no_leftovers(node: Node) -> None:
    """A Service may use a node's address with a subnet, from DHCPv6, or alone on its interface."""
    ip(node.namespace, f"address add {V6}/128 dev eth0 valid_lft 600 preferred_lft 600")
    ip(node.namespace, f"address add {FAR}/32 dev lo")

    node.reconcile(*(local(text)._replace(here=False, device=None) for text in ("172.30.0.1", V6, FAR)))

    assert not node.read_profile().failures


def test_the_device_of_ipvs_has_no_own_addresses(host: str, node: Node) -> None:
    """The ports of a Service are filtered although kube-proxy has put its address on the node."""
    ip(host, "link add kube-ipvs0 type bridge")
    ip(host, f"address add {V4}/32 dev kube-ipvs0")

    node.reconcile(local(V4)._replace(ports=frozenset()))

    assert node.rules.services == {ip_address(V4): frozenset()}
    assert node.rules.own == {ip_address("172.30.0.1"), ip_address("fd30::1")}
