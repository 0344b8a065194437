"""The choice of the nodes that announce addresses."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from ipaddress import ip_address, ip_interface, ip_network
from typing import Any, Literal

import pytest

from support.election import elect_all, watched_for
from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.node_profile import Link, LinkState, NodeProfile, ProbeResults
from weaveipam.daemon.kubernetes.services.candidates import PoolRules
from weaveipam.daemon.kubernetes.services.election import SUBNETS_MAX, NodeElection
from weaveipam.daemon.kubernetes.services.model import AnnouncedService, NodeChoice
from weaveipam.daemon.kubernetes.services.presence import (
    ClusterView,
    DaemonPod,
    names_by_hardware,
    with_relevant_conflicts,
)
from weaveipam.kube.service_status import RESERVED_BY_LINK, Announced, Announcers


def host(*addresses: str, state: LinkState = "up", **more: Any) -> NodeProfile:
    """A node whose interfaces eth0, eth1 and so on have these addresses. `state` is that of the last one."""
    links = [
        Link(f"eth{n}", tuple(map(ip_interface, texts.split())), f"mac of {texts}", is_default=n == 0)
        for n, texts in enumerate(addresses)
    ]
    return NodeProfile((*links[:-1], links[-1]._replace(state=state)), **more)


NODES = {
    "a": DaemonPod(["10.0.0.1"]),
    "b": DaemonPod(["10.0.0.2"]),
    "c": DaemonPod(["10.0.0.3"]),
    "z": DaemonPod(["10.9.0.1"]),
}
HOSTS = {name: host(f"10.0.0.{n}/24 fd00::a:{n}/64") for n, name in enumerate("abc", 1)}
HOSTS["z"] = host("10.9.0.1/24")
DMZ = Announced("192.0.2.200", "local")
WITH_DMZ = {**HOSTS, "b": host("10.0.0.2/24", "192.0.2.2/24"), "c": host("10.0.0.3/24", "192.0.2.3/24")}
LOCAL = Announced("10.0.0.200", "local", "10.0.0.0/24")
REMOTE = Announced("192.0.2.1", "remote")


def service(
    endpoints: Collection[str], entry: Announced = LOCAL, *, is_local: bool = False
) -> AnnouncedService:
    """A Service with one address. Each letter of `endpoints` is a node."""
    return AnnouncedService(f"default/{endpoints}", [entry], is_local, [*endpoints])


def choice(
    *services: AnnouncedService,
    me: str = "a",
    live: str = "abcz",
    nodes: Mapping[str, DaemonPod] = NODES,
    hosts: Mapping[str, NodeProfile] = HOSTS,
    labels: Mapping[str, Mapping[str, str]] | None = None,
    **pool: object,
) -> NodeChoice:
    """The choice for the only address of these Services. `pool` has settings of its pool."""
    ranges = [services[0].addresses[0].address]
    rules = PoolRules(
        [parse_pool({"name": "p", "ranges": ranges, "services": "local", **pool})], services[0].announcers
    )
    profiles = {
        name: rules.apply_to_profile(node, (labels or {}).get(name, {})) for name, node in hosts.items()
    }
    cluster = ClusterView(nodes, [*live], profiles, servers=[ip_address("198.18.0.1")])
    (found,) = elect_all(NodeElection(me, cluster, rules), services)
    return found


def test_all_nodes_agree() -> None:
    """All nodes, even in another segment, elect the same node, and only that node takes the address."""
    choices = {me: choice(service("abcz"), me=me) for me in NODES}

    (node,) = {found.node for found in choices.values()}
    assert [node] == [me for me, found in choices.items() if found.here]


def test_the_ports_of_all_sharers_answer() -> None:
    """A shared address opens the ports of all its Services, or every port if one Service's are unknown."""
    web, dns = service("a")._replace(ports=["80/TCP"]), service("b")._replace(ports=["53/UDP"])

    assert ["53/UDP", "80/TCP"] == choice(web, dns).ports
    assert choice(web, service("c")).ports is None


def test_addresses_spread_and_stay() -> None:
    """Each node of the segment gets its share, and only the addresses of a lost node move."""
    services = [service("abcz", Announced(f"fd00::{number}", "local")) for number in range(1, 301)]
    before, after = (
        [
            found.node
            for found in elect_all(
                NodeElection("a", ClusterView(NODES, [*live], HOSTS), PoolRules()), services
            )
        ]
        for live in ("abcz", "abz")
    )

    assert {"a", "b", "c"} == set(before)
    assert min(Counter(before).values()) > 70
    assert {"c"} == {old for old, new in zip(before, after, strict=True) if old != new}


@pytest.mark.parametrize(
    ("services", "live", "node", "why"),
    [
        ([service("b")], "abcz", "b", "has a ready endpoint"),
        ([service("b")], "az", "a", "forwards"),
        ([service("z")], "az", "a", "forwards"),
        ([service([""])], "a", "a", "forwards"),
        ([service("b", is_local=True)], "acz", None, "no daemon responds on b"),
        ([service("")], "abcz", None, "no endpoint"),
        ([service("z")], "z", None, "are down"),
        ([service("x")], "xc", "c", "forwards"),
        ([service("ab", is_local=True), service("bc", is_local=True)], "abc", "b", "endpoint"),
        ([service("a", is_local=True), service("c", is_local=True)], "abc", "a", "endpoint"),
        (
            [
                service("a", is_local=True)._replace(created="2026"),
                service("c", is_local=True)._replace(created="2025"),
            ],
            "abc",
            "c",
            "endpoint",
        ),
        ([service("a", is_local=True), service("c")], "abc", "a", "endpoint"),
        ([service("", is_local=True), service("c")], "abc", "c", "endpoint"),
        ([service("a", Announced("10.0.0.2", "local"))], "abc", None, "address of the node b"),
    ],
)
def test_policies(services: list[AnnouncedService], live: str, node: str | None, why: str) -> None:
    """The node fits the endpoints and policies of all sharers, or the choice says why there is none."""
    found = choice(*services, live=live)

    assert node == found.node
    assert why in found.why


@pytest.mark.parametrize(
    ("live", "is_local", "reason"),
    [("abc", False, ""), ("ac", False, "AddressInUse"), ("abc", True, "AddressInUse")],
)
def test_the_own_address_of_a_node(live: str, is_local: bool, reason: str) -> None:
    """No node adds an address that belongs to a node. It is an outage only while its node cannot serve it."""
    found = choice(service("a", Announced("10.0.0.2", "local"), is_local=is_local), live=live)

    assert (reason, False, None) == (found.reason, found.here, found.chosen)


def test_a_pod_that_is_not_ready_comes_last() -> None:
    """A node whose pod is not ready is chosen last, because its routes process may not be running."""
    hosts = {**HOSTS, "b": HOSTS["b"]._replace(is_ready=False)}

    assert "a" == choice(service("b"), hosts=hosts, live="ab").node
    assert "b" == choice(service("b", is_local=True), hosts=hosts).node


def test_an_excluded_node_announces_nothing() -> None:
    """An excluded node announces no local or remote address, unless it ignores the exclusion label."""
    labels = {"a": {EXCLUDED: ""}}
    remote = choice(service("a", REMOTE), labels=labels)
    ignoring = {**HOSTS, "a": HOSTS["a"]._replace(ignores_label=True)}

    assert "b" == choice(service("a"), labels=labels, live="ab").node
    assert (False, True) == (remote.here, EXCLUDED in remote.why)
    assert "ignore_exclude_label" in choice(service("a"), labels=dict.fromkeys("abc", labels["a"])).why
    assert choice(service("a"), labels=labels, hosts=ignoring).here


@pytest.mark.parametrize("entry", [LOCAL, REMOTE])
def test_an_endpoint_on_an_excluded_node_is_explained(entry: Announced) -> None:
    """If the only endpoint of a `Local` Service is on an excluded node, the reason mentions the label."""
    found = choice(service("b", entry, is_local=True), labels={"b": {EXCLUDED: ""}})

    assert f"node b has the label {EXCLUDED}" in found.why


@pytest.mark.parametrize(
    ("endpoints", "is_local", "here"),
    [("", False, True), ("a", True, True), ("b", True, False), ("", True, False)],
)
def test_remote_addresses(endpoints: str, *, is_local: bool, here: bool) -> None:
    """Every node has the remote addresses, but with the `Local` policy only nodes with an endpoint do."""
    assert here == choice(service(endpoints, REMOTE, is_local=is_local)).here


@pytest.mark.parametrize(
    ("mode", "why"), [("remote", "all nodes have it"), ("bgp", "all nodes advertise it")]
)
def test_a_local_sharer_without_endpoints_is_not_the_reason(mode: Literal["remote", "bgp"], why: str) -> None:
    """Such a Service does not restrict the nodes of a shared address, so the explanation ignores it too."""
    entry = REMOTE._replace(mode=mode)

    found = choice(service("", entry, is_local=True), service("b", entry))

    assert (True, why) == (found.here, found.why)


@pytest.mark.parametrize(
    ("address", "subnet", "mode"),
    [("fd00::9", "", "local"), ("192.0.2.1", "", "remote"), ("10.9.0.9", "10.9.0.0/24", "local")],
)
def test_auto(address: str, subnet: str, mode: str) -> None:
    """In `auto` mode, an address is local if it is in the subnet of a node."""
    assert mode == choice(service("a", Announced(address, "auto", subnet))).mode


def test_a_remote_address_can_need_endpoints() -> None:
    """Nodes that are configured to require endpoints withdraw a remote address that has none."""
    hosts = {name: node._replace(needs_endpoints=True) for name, node in HOSTS.items()}

    assert "NoEndpoints" == choice(service("", REMOTE), hosts=hosts).reason
    assert choice(service("b", REMOTE), hosts=hosts).here


@pytest.mark.parametrize("me", NODES)
@pytest.mark.parametrize(
    ("changed", "node", "why"),
    [
        ({}, "b", "has a ready endpoint"),
        ({"b": host("10.0.0.2/24", "192.0.2.2/24", state="down")}, "c", "forwards"),
        ({"b": host("10.0.0.2/24", "192.0.2.2/24", state="recovering")}, "c", "forwards"),
        ({"b": host("10.0.0.2/24", "192.0.2.2/24", state="recovering"), "c": HOSTS["c"]}, "b", "endpoint"),
        ({"b": WITH_DMZ["b"]._replace(is_running=False)}, "c", "forwards"),
        ({"b": WITH_DMZ["b"]._replace(failures={ip_address(DMZ.address): "no"})}, "c", "forwards"),
        ({"b": host("10.0.0.2/24", "192.0.2.2/24", state="down"), "c": HOSTS["c"]}, None, "down: eth1 of b"),
        ({"b": WITH_DMZ["b"]._replace(is_running=False), "c": HOSTS["c"]}, None, "does not run on b"),
        (
            {"b": WITH_DMZ["b"]._replace(conflicts={ip_address(DMZ.address): "m"})},
            None,
            "host m",
        ),
    ],
)
def test_a_second_interface(me: str, changed: dict[str, NodeProfile], node: str | None, why: str) -> None:
    """
    For an address on a secondary interface, all daemons choose a node that can use that network now.

    If there is no such node, they report why.
    """
    found = choice(service("ab", DMZ), me=me, hosts={**WITH_DMZ, **changed})

    assert (node, node is not None, node == me) == (found.node, found.announced, found.here)
    assert why in found.why


@pytest.mark.parametrize(
    ("pool", "node", "device"),
    [
        ({"announcer_selector": "dmz=yes"}, "c", "eth1"),
        ({"node_selector": "dmz=yes"}, "c", "eth1"),
        ({"announcer_selector": "edge", "node_selector": "dmz=yes"}, "z", "eth0"),
        ({"announcer_selector": "none"}, None, None),
        ({"announcer_interfaces": ["eth[1-9]"]}, "b", "eth1"),
        ({"announcer_interfaces": ["eth0"]}, "b", "eth0"),
        ({"announcer_interfaces": ["eth"]}, None, None),
    ],
)
def test_the_pool_chooses(pool: dict[str, Any], node: str | None, device: str | None) -> None:
    """A pool's announcer selector and interfaces take precedence over the subnets of the nodes."""
    labels = {"c": {"dmz": "yes"}, "z": {"edge": ""}}
    found = choice(service("b", DMZ), hosts=WITH_DMZ, labels=labels, **pool)

    assert (node, device) == (found.node, found.device)


def test_the_first_entry_of_a_group_counts() -> None:
    """Only the first matching entry of a group applies to a node. A pool's announcers replace all entries."""
    web = service("b", DMZ)._replace(announcers=(Announcers("edge", ("bond0",)), Announcers()))
    labels = {"b": {"edge": ""}}

    assert "c" == choice(web, hosts=WITH_DMZ, labels=labels).node
    assert "b" == choice(web, hosts=WITH_DMZ, labels=labels, announcer_selector="edge").node


def test_a_spare_interface_is_not_published() -> None:
    """
    A spare interface is not published, so a pod can take it without changing the node profile.

    If a pool specifies the interface, its state is reported as the reason.
    """
    spare = HOSTS["a"]._replace(links=(*HOSTS["a"].links, Link("eth7", (), "mac", "down")))
    found = choice(service("a", DMZ), hosts={**HOSTS, "a": spare}, announcer_interfaces=["eth7"])

    assert HOSTS["a"] == PoolRules().apply_to_profile(spare, {})
    assert "the link is down: eth7 of a" == found.why


def test_an_address_outside_all_networks() -> None:
    """An address outside all subnets is added to the interface with the default route."""
    found = choice(service("b", Announced("198.51.100.9", "local")), hosts=WITH_DMZ)

    assert ("b", "eth0") == (found.node, found.device)


@pytest.mark.parametrize("mode", ["local", "remote"])
@pytest.mark.parametrize(
    ("address", "why"),
    [
        ("10.0.0.254", "gateway"),
        ("198.18.0.1", "API server"),
        ("10.9.0.1", "node z"),
        ("192.0.2.3", "node c"),
    ],
)
def test_addresses_that_no_node_takes(address: str, why: str, mode: Any) -> None:
    """No node takes an address that any node has or depends on, even if that node is down."""
    hosts = {**WITH_DMZ, "z": HOSTS["z"]._replace(gateways=(ip_address("10.0.0.254"),))}
    found = choice(service("a", Announced(address, mode)), hosts=hosts, live="ab")

    assert ("AddressInUse", False, None) == (found.reason, found.here, found.chosen)
    assert why in found.why


def test_addresses_that_the_controller_leaves_out() -> None:
    """
    The controller is told to skip the addresses of gateways and external API servers.

    An API server on a node is not included, because a Service can use a node's address through kube-proxy.
    """
    hosts = {**HOSTS, "z": HOSTS["z"]._replace(gateways=(ip_address("10.9.0.254"), ip_address("fe80::1")))}
    servers = [ip_address("10.0.0.2"), ip_address("198.18.0.1")]
    cluster = ClusterView(NODES, "a", hosts, servers=servers, gateways=[ip_address("10.0.0.254")])

    roles = NodeElection("a", cluster, PoolRules()).in_use
    assert {"10.0.0.254", "10.9.0.254", "198.18.0.1"} == {
        address for address, role in roles.items() if not role.startswith(RESERVED_BY_LINK)
    }


def test_addresses_that_a_link_reserves() -> None:
    """The controller is told to skip them, but a Service that already has one is still announced."""
    hosts = {**HOSTS, "z": host("10.9.0.0/31 fd09::/127 10.8.0.1/32")}
    roles = NodeElection("a", ClusterView(NODES, "a", hosts), PoolRules()).in_use

    assert {"10.0.0.0", "10.0.0.255", "fd00::"} == roles.keys()
    assert choice(service("a", Announced("10.0.0.0", "local"))).here


def test_subnets_of_single_nodes_do_not_crowd_out_the_shared_one() -> None:
    """The list of reserved addresses is bounded even if each node has a bridge with its own subnet."""
    hosts = {f"n{n}": host(f"10.244.{n}.1/24", f"10.0.0.{n}/24") for n in range(1, 2 * SUBNETS_MAX)}
    roles = NodeElection("n1", ClusterView({}, "n1", hosts), PoolRules()).in_use

    assert (2 * SUBNETS_MAX, True) == (len(roles), "10.0.0.255" in roles)


def test_the_previous_node_is_no_other_host() -> None:
    """The previous announcer is recognized by its MAC address, and shown as a second holder."""
    conflicts = {ip_address(LOCAL.address): HOSTS["b"].links[0].hardware}

    found = choice(service("a"), hosts={**HOSTS, "a": HOSTS["a"]._replace(conflicts=conflicts)})

    assert (True, "b") == (found.here, found.second)
    assert "b also answers for it" in found.why


def test_another_host_ends_no_announcement() -> None:
    """An ARP reply from a foreign host keeps a node from taking an address, but ends no announcement."""
    held, shared, new = (ip_address(f"10.0.0.{number}") for number in (200, 201, 202))
    conflicts = {held: "printer", shared: HOSTS["b"].links[0].hardware, new: "printer"}
    node = HOSTS["a"]._replace(conflicts=conflicts).with_local(held=frozenset({held, shared}))

    assert [shared, new] == [*with_relevant_conflicts(node, names_by_hardware(HOSTS)).conflicts]


@pytest.mark.parametrize("unknown", ["a", "bc", "cz"])
def test_before_all_profiles_are_known(unknown: str) -> None:
    """A daemon that has just started chooses the same node as one that knows all profiles."""
    hosts = {name: node for name, node in HOSTS.items() if name not in unknown}
    me = min(hosts)
    for number in range(100, 130):
        web = service("abcz", Announced(f"10.0.0.{number}", "local"))

        assert choice(web).node == choice(web, me=me, hosts=hosts).node
        assert (
            choice(service("abcz", Announced(f"198.51.100.{number}", "local")), me=me, hosts=hosts).node
            in hosts
        )


@pytest.mark.parametrize(
    ("changes", "endpoints", "is_local", "node"),
    [
        ({}, "b", False, "a"),
        ({}, "b", True, "b"),
        ({"a": {"is_cordoned": True}}, "b", False, "b"),
        ({"a": {"is_cordoned": True}}, "abc", False, "a"),
        ({"a": {"is_ready": False}}, "ab", False, "b"),
        ({"c": {"terms": {LOCAL.address: 3}}}, "b", False, "c"),
        ({"b": {"terms": {LOCAL.address: 2}}}, "b", False, "b"),
        pytest.param({"c": {"terms": None}}, "b", False, "b", id="beside 0.3.0"),
        pytest.param({"z": {"terms": None}}, "b", False, "a", id="0.3.0 on another segment"),
        pytest.param(
            {
                "a": {"terms": {}},
                "b": {"conflicts": {ip_address(LOCAL.address): HOSTS["a"].links[0].hardware}},
            },
            "b",
            False,
            "a",
            id="the probe is faster than gossip",
        ),
    ],
)
def test_an_eligible_incumbent_stays(
    changes: dict[str, dict[str, Any]], endpoints: str, node: str, *, is_local: bool
) -> None:
    """All daemons agree on whether the node `a` keeps its address."""
    hosts = {name: it._replace(terms={LOCAL.address: 2} if name == "a" else {}) for name, it in HOSTS.items()}
    hosts = {name: it._replace(**changes.get(name, {})) for name, it in hosts.items()}

    assert {node} == {choice(service(endpoints, is_local=is_local), me=me, hosts=hosts).node for me in HOSTS}


@pytest.mark.parametrize(
    ("cordoned", "endpoints", "expected"),
    [
        pytest.param("a", "z", "bc", id="endpoints on another segment"),
        pytest.param("a", "ab", "b", id="another endpoint"),
        pytest.param("a", "a", "a", id="the only endpoint"),
        pytest.param("abc", "z", "abc", id="all are cordoned"),
    ],
)
def test_cordoned_nodes_come_last(cordoned: str, endpoints: str, expected: str) -> None:
    """New addresses avoid cordoned nodes."""
    hosts = {name: node._replace(is_cordoned=name in cordoned) for name, node in HOSTS.items()}
    services = [service(endpoints, Announced(f"10.0.0.{number}", "local")) for number in range(100, 130)]

    assert {*expected} == {choice(web, hosts=hosts).node for web in services}


PUBLIC = DMZ._replace(mode="layer2")


def with_vlan(names: str, *routes: str) -> dict[str, NodeProfile]:
    """The hosts, of which those in `names` have a VLAN interface with these routes, but no address."""
    vlan = Link("vlan", hardware="mac", routes=tuple(map(ip_network, routes)))
    return HOSTS | {name: HOSTS[name]._replace(links=(*HOSTS[name].links, vlan)) for name in names}


@pytest.mark.parametrize(
    ("entry", "routes", "expected"),
    [
        (PUBLIC, ["192.0.2.0/24"], ("b", "vlan")),
        (DMZ, ["192.0.2.0/24"], ("a", "eth0")),
        (DMZ._replace(mode="auto"), ["192.0.2.0/24"], (None, None)),
        (LOCAL._replace(mode="layer2"), ["10.0.0.128/25"], ("a", "eth0")),
    ],
)
def test_a_route_shows_the_segment(entry: Announced, routes: list[str], expected: object) -> None:
    """Only a `layer2` address outside the nodes' subnets goes to an interface that has a route to it."""
    found = choice(service("a", entry), hosts=with_vlan("b", *routes))

    assert (expected, ()) == ((found.node, found.device), found.other_devices)


def test_an_unknown_segment_may_be_any_vlan() -> None:
    """Without a route, a `layer2` address is also announced on the allowed interfaces with no address."""
    hosts = with_vlan("a")
    hosts["a"] = hosts["a"]._replace(links=(*hosts["a"].links, Link("cilium_vxlan", hardware="mac")))

    assert ("vlan",) == choice(service("a", PUBLIC), hosts=hosts).other_devices
    assert not choice(service("a", PUBLIC), hosts=hosts, announcer_interfaces=["eth0"]).other_devices
    assert not choice(service("a", DMZ), hosts=hosts).other_devices


def test_the_uplink_is_probed_for_a_vlan_without_addresses() -> None:
    """Probes of the uplink notice a power failure, so the failover does not have to wait for gossip."""
    hosts, web = with_vlan("ab", "192.0.2.0/24"), service("b", PUBLIC)
    election = NodeElection("a", ClusterView(NODES, [*NODES], hosts), PoolRules())
    assert "10.0.0.2" in [link.address for link in watched_for(election, elect_all(election, [web]))]

    hosts["a"] = hosts["a"]._replace(probe_results=ProbeResults(silent=(ip_address("10.0.0.2"),)))

    assert "a" == choice(web, hosts=hosts).node


def test_an_isolated_node_takes_no_address_on_its_vlan() -> None:
    """A node that hears nobody on its uplink does not assume that its VLAN works."""
    hosts = with_vlan("ab", "192.0.2.0/24")
    hosts["a"] = hosts["a"].with_local(isolated=("eth0",))

    assert "NoNode" == choice(service("b", PUBLIC), hosts=hosts, live="a").reason


def test_a_bond_port_belongs_to_its_node() -> None:
    """A node whose bond responds with a port's MAC address is not mistaken for another host."""
    hosts = HOSTS | {
        "a": HOSTS["a"]._replace(conflicts={ip_address(LOCAL.address): "port"}),
        "b": HOSTS["b"]._replace(bond_ports=("port",)),
    }

    found = choice(service("a"), hosts=hosts)

    assert (True, "b") == (found.here, found.second)


def test_the_node_of_a_speaker_inherits_while_its_pod_starts() -> None:
    """After a reinstallation beside MetalLB, the first ready node does not take the others' addresses."""
    conflicts = {ip_address(LOCAL.address): HOSTS["a"].links[0].hardware}
    hosts = {
        "a": HOSTS["a"]._replace(terms={}, is_ready=False),
        "b": HOSTS["b"]._replace(terms={}, conflicts=conflicts),
    }

    assert ["a"] == [me for me in hosts if choice(service("b"), me=me, live="ab", hosts=hosts).here]
