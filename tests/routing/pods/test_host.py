"""The routes of a host follow the responses of its daemon."""

from __future__ import annotations

import io
import json
import shutil
import subprocess
from collections.abc import Callable, Mapping
from dataclasses import replace
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import TypeVar

import pytest

from ring.address import Family, parse_cidr
from simulations.testbeds.hosts.place import within
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.cleanup import undo
from weaveipam.routing.firewall.chains import Pods
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.routes import MAIN_TABLE
from weaveipam.routing.model import Address, MemberRange, RoutedPool, View
from weaveipam.routing.pods.host import Host
from weaveipam.routing.pods.route_table import RouteMark, read_routes
from weaveipam.routing.pods.tunnel import find_device
from weaveipam.routing.pods.tunnel_peers import mac_of
from weaveipam.system.log import PlainLog

pytestmark = pytest.mark.root

T = TypeVar("T")

NODES: Mapping[str, Address | None] = {
    "one": ip_address("172.30.0.1"),
    "near": ip_address("172.30.0.2"),
    "far": ip_address("172.30.1.1"),
}
OWNED = {"10.32.0.0/26": "one", "10.32.0.64/26": "near", "10.32.0.128/25": "far"}
VIEW = View(
    version="1",
    name="one",
    state="ready",
    ready=True,
    known=True,
    pools=(RoutedPool("pods", (ip_network("10.32.0.0/24"),)),),
    unrouted={},
    nodes=NODES,
    owned=tuple(MemberRange(Family.V4, parse_cidr(text)[1], name) for text, name in OWNED.items()),
    lent=(),
)


class Kernel:
    """A host in a network namespace, and its log."""

    def __init__(self, namespace: str) -> None:
        self.namespace = namespace
        self.log = io.StringIO()
        self.unrouted: Mapping[str, str] = {}
        """Why pools of the last answer are not routed."""

    def follow(self, view: View, config: RoutesConfig = RoutesConfig()) -> dict[str, str]:  # noqa: B008 - it is frozen
        """Applies a response, and returns the gateways by prefix."""

        def job() -> dict[str, str]:
            with Netlink() as netlink:
                log = PlainLog("json", Level.INFO, self.log)
                host = Host(config, netlink, log)
                self.unrouted = host.reconcile(view, {4: ip_address("10.32.0.9")}, "a test").unrouted
                tunnel = find_device(netlink)
                mark = RouteMark(config.protocol, config.metric, MAIN_TABLE)
                found = {
                    str(installed.prefix): installed.hop for installed in read_routes(netlink, mark, tunnel)
                }
            return {text: f"{hop.gateway}{' tunnel' * (hop.device > 0)}" for text, hop in found.items()}

        return self.run(job)

    def run(self, job: Callable[[], T]) -> T:
        """Calls a function in the namespace, and returns its result."""
        return within(self.namespace, job)

    def events(self) -> dict[str, str]:
        """The latest reason of each logged event."""
        lines = [json.loads(line) for line in self.log.getvalue().splitlines()]
        return {line["event"]: line.get("why", "") for line in lines}


@pytest.fixture
def kernel(host: str) -> Kernel:
    """Host 1 of segment 0."""
    return Kernel(host)


FAR = "10.32.0.128/25"
ALL = {"10.32.0.0/24": "None", "10.32.0.64/26": "172.30.0.2", FAR: "172.30.1.1 tunnel"}


def test_the_node_has_an_address_of_a_named_pool(kernel: Kernel) -> None:
    """The node takes its address from a named pool, so a new pool that `*` matches does not change it."""
    view = replace(VIEW, pools=(RoutedPool("new", (ip_network("10.40.0.0/24"),)), *VIEW.pools))

    def needed(*pools: str) -> Mapping[int, str]:
        with Netlink() as netlink:
            host = Host(RoutesConfig(pools=pools), netlink, PlainLog("json", Level.INFO, kernel.log))
            return host.reconcile(view, {}, "a test").sources

    assert kernel.run(lambda: needed("pods", "*")) == {4: "pods"}
    assert kernel.run(lambda: needed("*")) == {4: "new"}


def test_the_tunnel_comes_and_goes_with_far_nodes(kernel: Kernel) -> None:
    """The tunnel exists while a node needs it. All other nodes are reached directly."""
    assert kernel.follow(VIEW) == ALL
    assert kernel.follow(VIEW, RoutesConfig(mode="direct"))[FAR] == "None"
    assert 'mode = "auto"' in kernel.events()["nodes-unreachable"]

    moved = replace(VIEW, nodes={**NODES, "far": ip_address("172.30.0.3")})
    assert kernel.follow(VIEW) == ALL
    assert kernel.follow(moved)[FAR] == "172.30.0.3"
    assert kernel.events()["tunnel-deleted"] == "no node needs it any more"


def test_without_a_tunnel_neighbours_are_reached(kernel: Kernel) -> None:
    """If another program has the tunnel's port, only distant nodes are unreachable, and the log says why."""
    taken = "ip link add taken type vxlan dstport 6785 external"
    kernel.run(
        lambda: [subprocess.run(command.split(), check=True) for command in (taken, "ip link set taken up")]
    )

    assert kernel.follow(VIEW) == {**ALL, FAR: "None"}
    assert (
        "the kernel cannot create a vxlan device: Address already in use"
        in kernel.events()["nodes-unreachable"]
    )

    kernel.run(lambda: subprocess.run(["ip", "link", "del", "taken"], check=True))
    assert kernel.follow(VIEW) == ALL


def test_without_evidence_nothing_is_deleted(kernel: Kernel) -> None:
    """If the address of a node is unknown, its routes and their tunnel stay."""
    kernel.follow(VIEW)

    assert kernel.follow(replace(VIEW, nodes={**NODES, "far": None, "near": None})) == ALL


def test_a_pool_that_would_cut_hosts_off_is_left_out(kernel: Kernel) -> None:
    """A pool that would make hosts unreachable is not routed, other pools are, and the log gives advice."""
    hosts = RoutedPool("hosts", (ip_network("172.30.0.0/16"),))

    assert kernel.follow(replace(VIEW, pools=(hosts, *VIEW.pools))) == ALL
    assert "remove it from routes.pools" in kernel.events()["pool-not-routed"]
    assert {"hosts": kernel.events()["pool-not-routed"]} == kernel.unrouted


def test_a_manual_pool_for_the_network_of_the_hosts_is_no_problem(kernel: Kernel) -> None:
    """A pool for the hosts' network stops being a finding once it is `manual`, as `*` cannot exclude it."""
    lan, config = RoutedPool("lan", (ip_network("172.30.0.0/16"),)), RoutesConfig(pools=("pods", "*"))

    assert kernel.follow(replace(VIEW, pools=(lan._replace(manual=True), *VIEW.pools)), config) == ALL
    assert "pool-not-routed" not in kernel.events()
    assert "only for secondary pod interfaces" in kernel.unrouted["lan"]

    assert kernel.follow(replace(VIEW, pools=(lan, *VIEW.pools)), config) == ALL
    assert "weaveipam pool change lan --manual" in kernel.events()["pool-not-routed"]


def test_only_the_range_that_cuts_hosts_off_is_left_out(kernel: Kernel) -> None:
    """The other ranges of a pool are routed, so that pods can move to them."""
    pool = RoutedPool("pods", (*VIEW.pools[0].prefixes, ip_network("172.30.0.0/16")))

    assert kernel.follow(replace(VIEW, pools=(pool,))) == ALL
    assert "--add-range NEW_CIDR --add-reserve 172.30.0.0/16" in kernel.unrouted["pods"]


def test_a_pool_for_a_second_subnet_of_the_host_is_left_out(kernel: Kernel) -> None:
    """`*` does not route a pool whose range is a subnet of the host, even if no node has an address there."""
    kernel.run(lambda: subprocess.run(["ip", "addr", "add", "10.50.0.1/24", "dev", "eth0"], check=True))
    storage = RoutedPool("storage", (ip_network("10.50.0.0/24"),), manual=True)

    assert (
        kernel.follow(replace(VIEW, pools=(storage, *VIEW.pools)), RoutesConfig(pools=("pods", "*"))) == ALL
    )


def test_a_node_inside_the_pool_costs_no_routes(kernel: Kernel) -> None:
    """One node with a wrong address does not stop the pods of all others, and no route covers that node."""
    stray = ip_address("10.32.0.200")
    routes = kernel.follow(replace(VIEW, nodes={**NODES, "stray": stray}))

    covered = {address for prefix in routes for address in ip_network(prefix)}
    assert covered == {*VIEW.pools[0].prefixes[0]} - {stray}
    assert "10.32.0.200, the address of a node" in kernel.events()["pool-overlaps"]


@pytest.mark.parametrize("is_rebooted", [False, True])
def test_a_network_inside_the_pool_costs_no_routes(kernel: Kernel, is_rebooted: bool) -> None:
    """If the host has a network inside a pool, pods have their routes, and the problem is logged."""
    if not is_rebooted:
        kernel.follow(VIEW)
    address = "ip addr add 10.32.0.200/28 dev eth0"
    kernel.run(lambda: subprocess.run(address.split(), check=True))

    assert kernel.follow(VIEW) == ALL
    assert "contains 10.32.0.192/28, which this host is connected to" in kernel.events()["pool-overlaps"]


@pytest.mark.parametrize(
    ("route", "is_reported"),
    [
        ("10.32.0.16/28 via 172.30.0.254 dev eth0", True),
        ("10.32.0.0/24 dev eth0", True),
        ("10.0.0.0/8 via 172.30.0.254", False),
        ("10.32.0.5 dev eth0", False),
        ("10.32.0.16/28 via 172.30.0.2", False),
        ("10.32.0.16/28 via 10.32.0.16 dev eth0 onlink", False),
        ("10.32.0.16/28 via 172.30.0.254 proto bird", False),
    ],
)
def test_a_route_into_a_pool_is_reported(kernel: Kernel, route: str, is_reported: bool) -> None:
    """A static route into a pool is reported unless it belongs to a pod network. Pods keep their routes."""
    kernel.run(lambda: subprocess.run(["ip", "route", "add", *route.split()], check=True))

    assert kernel.follow(VIEW) == ALL
    why = kernel.events().get("pool-overlaps", "")
    assert route in why if is_reported else not why


def test_other_nodes_know_the_hardware_address(kernel: Kernel) -> None:
    """The tunnel's MAC follows from the daemon's advertised address, even if packets have another source."""
    kernel.follow(VIEW, RoutesConfig(node_address=ip_address("172.30.0.9")))
    show = ["ip", "-j", "link", "show", "weaveipam0"]
    (link,) = json.loads(kernel.run(lambda: subprocess.run(show, check=True, capture_output=True).stdout))

    assert link["address"] == mac_of(ip_address("172.30.0.1")).hex(":")


def test_pods_keep_their_mtu_while_a_node_has_no_address(kernel: Kernel) -> None:
    """Pods keep their MTU while a link is down, or new pods would send packets too large for the tunnel."""

    def job() -> list[int]:
        with Netlink() as netlink:
            host = Host(RoutesConfig(), netlink, PlainLog("json", Level.INFO, kernel.log))
            found = []
            for change in ("link set eth0 mtu 1400", "addr flush dev eth0"):
                subprocess.run(["ip", *change.split()], check=True)
                found.append(host.reconcile(VIEW, {}, "a test").mtu)
            return found

    assert kernel.run(job) == [1350, 1350]


def test_own_ranges_can_be_exported(kernel: Kernel) -> None:
    """A separate table has exactly the ranges of this node, for a BGP daemon."""
    kernel.follow(VIEW, RoutesConfig(export_table=200))

    def exported() -> list[str]:
        with Netlink() as netlink:
            return [str(installed.prefix) for installed in read_routes(netlink, RouteMark(87, 2087, 200), 0)]

    assert kernel.run(exported) == ["10.32.0.0/26"]
    assert kernel.follow(VIEW) == ALL
    assert kernel.run(exported) == [], "after a restart without the option nothing is announced any more"


@pytest.mark.skipif(shutil.which("iptables") is None, reason="the programs of iptables are not installed")
def test_everything_can_be_undone(kernel: Kernel, tmp_path: Path) -> None:
    """All changes are removed and listed. A repetition removes nothing, except what needs the daemon."""
    config = RoutesConfig(export_table=200, socket=str(tmp_path / "api.sock"))
    kernel.follow(VIEW, config)

    told = kernel.run(lambda: list(undo(replace(config, export_table=None))))
    assert told[:3] == [
        "removed 1 routes from table 200",
        "removed 3 routes from table 254",
        "removed the tunnel",
    ]
    assert len(kernel.run(lambda: list(undo(config)))) == 1


def test_no_node_counts_as_a_pod(host: str) -> None:
    """Gossip continues if a node gets an address of a routed pool, or the uplink is named like a pod's."""

    def job() -> None:
        with Netlink() as netlink:
            follow = Host(RoutesConfig(), netlink, PlainLog("json", Level.INFO, io.StringIO())).reconcile
            assert follow(VIEW, {}, "a test").pods == Pods(VIEW.pools[0].prefixes, by_device=True)
            inside = replace(VIEW, nodes={**NODES, "far": ip_address("10.32.0.200")})
            assert follow(inside, {}, "a test").pods.prefixes == ()
            for words in ("eth0 down", "eth0 name veth0", "veth0 up"):
                subprocess.run(["ip", "link", "set", *words.split()], check=True)
            assert not follow(VIEW, {}, "a test").pods.by_device

    within(host, job)


@pytest.mark.parametrize("nodes", [NODES, {"one": ip_address("fd30::1"), "far": ip_address("fd30:1::1")}])
def test_ipv4_outlives_the_loss_of_ipv6(kernel: Kernel, nodes: Mapping[str, Address | None]) -> None:
    """While the tunnel is too narrow for IPv6, only IPv4 is routed, also to nodes with unknown addresses."""
    pool = RoutedPool("pods", (*VIEW.pools[0].prefixes, ip_network("fd00:32::/64")))
    view, narrow = replace(VIEW, pools=(pool,), nodes={"near": None, **nodes}), RoutesConfig(mtu=1200)
    whole = kernel.follow(view)

    routes = kernel.follow(view, narrow)
    assert routes[FAR].endswith("tunnel")
    assert not any(":" in prefix + hop for prefix, hop in routes.items())
    assert "the MTU of pods is 1200" in kernel.unrouted["pods"]
    assert kernel.follow(replace(view, nodes={**view.nodes, "far": None}), narrow) == routes
    assert kernel.follow(view) == whole
    assert not kernel.unrouted


def test_the_node_takes_no_address_of_a_range_that_drains(kernel: Kernel) -> None:
    """The node leaves a draining range for another pool if there is one, and otherwise keeps its address."""
    draining = VIEW.pools[0]._replace(reserved=frozenset(VIEW.pools[0].prefixes))

    def needed(sources: dict[int, Address], *others: RoutedPool) -> Mapping[int, str]:
        with Netlink() as netlink:
            host = Host(RoutesConfig(pools=("pods", "*")), netlink, PlainLog("json", Level.INFO, kernel.log))
            return host.reconcile(replace(VIEW, pools=(draining, *others)), sources, "a test").sources

    own = {4: ip_address("10.32.0.5")}
    assert kernel.run(lambda: needed({})) == {}
    assert kernel.run(lambda: needed(own)) == {4: "pods"}
    assert kernel.run(lambda: needed(own, RoutedPool("new", (ip_network("10.40.0.0/24"),)))) == {4: "new"}
