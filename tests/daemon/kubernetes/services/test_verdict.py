"""Which addresses an unfit node gives up, in virtual time. `announcer_faults` adds random runs."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from random import Random

import pytest

from support.announcer_faults import BREAKING, UNFIT, VERDICT_S, Faults, Kind
from support.failover import Segment
from weaveipam.client.documents import is_outage
from weaveipam.core.protocol import fitness
from weaveipam.core.protocol.node_profile import CONFLICTS_MAX
from weaveipam.daemon.kubernetes.services.prerequisites import find_losses
from weaveipam.daemon.kubernetes.services.results import TRIAL_S, UNHELD_S
from weaveipam.daemon.kubernetes.services.verdict import OwnVerdict
from weaveipam.kube.service_status import Announced
from weaveipam.routing.services.filter_watch import MEMORY_S
from weaveipam.routing.services.messages import Mode, SetRules

pytestmark = [pytest.mark.slow, pytest.mark.computes]


def healthy(names: str = "abc") -> Segment:
    """A segment whose nodes have all prerequisites."""
    segment = Segment(names)
    segment.proxies = dict.fromkeys(names, "healthy")
    segment.run(5)
    return segment


def begin(segment: Segment, kind: Kind, name: str) -> Iterator[float]:
    """Starts a fault, which lasts until the result is resumed."""
    next(fault := kind(Faults(segment, name, Random(0))))
    return fault


def takers(segment: Segment) -> str:
    """The node of each takeover."""
    return "".join(name for _, name, verb, _ in segment.changes if verb == "takes")


@pytest.mark.parametrize("kind", UNFIT)
def test_one_unfit_node(kind: Kind) -> None:
    """The node is named, loses only broken addresses, takes no new one, and gets none back."""
    segment = healthy("ab")
    segment.settings["rebalance"] = False
    fault = begin(segment, kind, "a")
    segment.run(VERDICT_S)
    segment.add_service("new", "a")
    segment.run(2)
    assert ["a"] == [name for name, _ in segment.findings()]
    assert segment.findings() == [(it["node"], it["kind"]) for it in segment.response("b")["unfit"]]

    next(fault, None)
    segment.run(MEMORY_S[0] + VERDICT_S)

    assert ("bb" if kind in BREAKING else "b", []) == (takers(segment), segment.response("b")["unfit"])


@pytest.mark.parametrize("kind", [Faults.lost_rules, Faults.lost_default_route, Faults.lost_api_server])
def test_a_loss_outlasts_a_restart(kind: Kind) -> None:
    """A node that has lost a prerequisite while weaveipam was down stays unfit."""
    segment = healthy("ab")
    segment.stop("a")
    begin(segment, kind, "a")
    segment.start("a")
    segment.run(15)
    segment.add_service("new", "a")
    segment.run(2)

    assert "b" == segment.holders("new")


@pytest.mark.parametrize("kind", UNFIT)
def test_what_is_true_of_all_nodes_moves_nothing(kind: Kind) -> None:
    """Nothing moves if a fault reaches all nodes within seconds, nor in a rollout, nor after the repair."""
    segment, faults = healthy(), []
    for name in segment.names:
        faults.append(begin(segment, kind, name))
        segment.run(3)
    segment.run(3 * VERDICT_S)
    if kind is not Faults.port_security:  # there, no kernel can show that it still responds
        segment.restart(segment.names, VERDICT_S)
    for fault in faults:
        next(fault, None)
        segment.run(3)
    segment.run(VERDICT_S)

    assert ([], []) == (segment.changes, segment.findings())


@pytest.mark.parametrize("names", ["a", "abc"])
def test_a_firewall_reload_on_all_nodes_is_an_outage(names: str) -> None:
    """Every node and every address is reported, although no node has kube-proxy's rules to compare with."""
    segment = healthy(names)
    segment.flushed.update(names)
    segment.run(VERDICT_S)

    assert [(name, fitness.RULES_LOST) for name in names] == segment.findings()
    assert ({len(names)}, []) == (segment.outages(), segment.changes)


def test_an_advertised_route_may_expire_later_elsewhere() -> None:
    """An IPv6 default route breaks addresses only once all kernels have had time to delete theirs."""
    verdict, name = OwnVerdict("a"), fitness.DEFAULT_ROUTE[6]

    results = [verdict.update(find_losses({name: False}, {name}), now) for now in (0, 32, 40)]

    assert [[], ["degraded"], ["broken"]] == [[fault.effect for fault in faults] for faults in results]


def test_other_faults_count_during_an_api_server_outage() -> None:
    """The nodes stay fit while none can watch the Services, so a broken address still moves."""
    segment = healthy("ab")
    segment.unwatching.update("ab")
    begin(segment, Faults.lost_default_route, "a")
    segment.run(VERDICT_S)

    assert ("b", [("a", fitness.ROUTE_LOST)]) == (takers(segment), segment.findings())


def test_a_broken_address_moves_only_to_a_fit_node() -> None:
    """It stays while the only other node is unfit too, and `announcements` says why."""
    segment = healthy("ab")
    begin(segment, Faults.dead_proxy, "b")
    begin(segment, Faults.lost_default_route, "a")
    segment.run(VERDICT_S)

    assert "" == takers(segment)
    assert "a has lost its IPv4 default route" in segment.entry("b", "a")["why"]


@pytest.mark.parametrize("kind", UNFIT)
def test_a_broken_address_without_a_fit_node_is_an_outage(kind: Kind) -> None:
    """All daemons count an address that is broken on its only eligible node, until that is repaired."""
    segment = healthy("ab")
    segment.change("a", is_local=True)
    segment.run(5)
    fault = begin(segment, kind, "a")
    segment.run(VERDICT_S)
    assert {int(kind in BREAKING)} == segment.outages()

    next(fault, None)
    segment.run(20)

    assert ({0}, []) == (segment.outages(), segment.changes)


@pytest.mark.parametrize(
    ("address", "endpoints", "count"), [("192.0.2.1", "a", 1), ("192.0.2.1", "ab", 0), ("10.0.0.1", "ab", 1)]
)
def test_an_outage_without_an_elected_node(address: str, endpoints: str, count: int) -> None:
    """A `remote` address, or a node's own, counts only if it is broken on all nodes that have it."""
    segment = healthy()
    segment.add_service("new", endpoints)
    segment.change("new", is_local=True, addresses=[Announced(address, "remote")])
    begin(segment, Faults.lost_default_route, "a")
    segment.run(VERDICT_S)

    assert {count} == segment.outages()


@pytest.mark.parametrize(("names", "mode"), [("ab", "layer2"), ("abcde", "layer2"), ("abc", "local")])
def test_a_filter_on_every_node_is_one_long_outage(names: str, mode: Mode) -> None:
    """The outage continues while the address tries further nodes, and ends with the filter."""
    segment = Segment(names, mode=mode)
    segment.endpoints.update(dict.fromkeys(names[1:], ""))
    segment.filtered.update(names)
    segment.run(2 * VERDICT_S)
    for _ in range(70):
        assert {1} == segment.outages()
        segment.run(5)

    segment.filtered.clear()
    segment.run(VERDICT_S + TRIAL_S)  # evidence from just before the repair starts one more trial

    assert {0} == segment.outages()


def test_a_rollout_beside_a_filtered_node_is_no_outage() -> None:
    """The filtered node is elected while the holder restarts, but the address keeps working."""
    segment = healthy("ab")
    segment.filtered.add("a")
    segment.run(3 * VERDICT_S)
    segment.stop("b")
    segment.run(20)
    segment.start("b")
    segment.run(10)

    assert {0} == segment.outages()


def test_a_family_without_services_is_not_reported() -> None:
    """A lost default route is no finding while no Service has an address of its IP version."""
    segment = healthy("ab")
    for service in "ab":
        segment.change(service, addresses=[Announced(f"2001:db8::{service}", "remote")])
    begin(segment, Faults.lost_default_route, "a")
    segment.run(VERDICT_S)

    assert [] == segment.findings()


def test_a_restart_makes_no_node_fit() -> None:
    """A rollout moves no address between two nodes that have both lost their default route."""
    segment = healthy()
    segment.endpoints.update(a="ab", b="ab")
    for name in "ab":
        segment.change(name, is_local=True)
        begin(segment, Faults.lost_default_route, name)
    segment.run(VERDICT_S)
    segment.restart("ba", 30)

    assert "" == takers(segment)


def test_a_node_that_never_had_the_prerequisite_is_no_substitute() -> None:
    """An address passes over a node with an endpoint, for one that is known to have a healthy kube-proxy."""
    segment = Segment("abc")
    segment.proxies.update(a="healthy", c="healthy")
    segment.endpoints["a"] = "ab"
    segment.run(5)
    begin(segment, Faults.outdated_proxy, "a")
    segment.run(VERDICT_S)

    assert "c" == takers(segment)


def test_removing_kube_proxy_moves_nothing() -> None:
    """A node that no longer checks kube-proxy's rules does not claim to have them."""
    segment = healthy()
    segment.proxies = dict.fromkeys("abc", "closed")
    segment.run(15)
    segment.restart("c")
    segment.flushed.update("abc")
    segment.run(VERDICT_S)

    assert ("", {0}) == (takers(segment), segment.outages())


def test_cilium_on_the_port_of_kube_proxy_is_no_outage() -> None:
    """Cilium passes the health checks of the kube-proxy that it has replaced, but needs no rules."""
    segment = healthy()
    for host in segment.hosts.values():
        host.other_devices.append(
            host.device._replace(name="cilium_host", number=99, hardware=f"{host.name}2")
        )
    segment.flushed.update("abc")
    segment.run(VERDICT_S)

    assert ([], {0}) == (segment.findings(), segment.outages())


def test_a_node_with_outdated_endpoints_does_not_compete() -> None:
    """A node without the API server gives up an address that has followed its only endpoint."""
    segment = healthy()
    segment.change("a", is_local=True)
    segment.run(1)
    segment.unwatching.add("a")
    segment.endpoints["a"] = "b"
    segment.run(20)
    segment.restart("a")
    segment.unwatching.update("bc")
    segment.run(20)

    segment.assert_calm()
    assert "b" == takers(segment)


def test_every_node_is_filtered() -> None:
    """The address tries each node once, and then ever more rarely, until it finds one that is repaired."""
    segment = healthy("ab")
    segment.endpoints["b"] = ""
    segment.filtered.update("ab")
    segment.run(5 * MEMORY_S[0])
    times = [at for at, _, verb, _ in segment.changes if verb == "takes"]
    assert [1, 1, 2] == [(later - at) // MEMORY_S[0] for at, later in pairwise(times)]
    assert [(name, fitness.ADDRESS_FILTERED) for name in "ab"] == segment.findings()

    segment.filtered = {segment.holders("a")}
    segment.run(4 * MEMORY_S[0])

    assert [*{"a", "b"} - segment.filtered] == [segment.holders("a")]


def test_a_filter_for_one_address() -> None:
    """The addresses that port security allows stay on the node, and can still move to it."""
    segment = healthy("ab")
    segment.allowed = {*segment.addresses.values()}
    segment.filtered.add("a")
    segment.add_service("new", "a")
    segment.run(2 * VERDICT_S)
    assert ["a", "b"] == [segment.holders("a"), segment.holders("new")]

    begin(segment, Faults.lost_default_route, "b")
    segment.run(VERDICT_S)
    assert ["a", "b"] == [segment.holders("b"), segment.holders("new")]


def test_a_new_address_is_probed_first() -> None:
    """A filtered address moves within a minute, however many allowed ones its node has."""
    segment = healthy("ab")
    for number in range(30):
        segment.add_service(f"s{number}", "a")
    segment.run(25)
    segment.changes.clear()
    segment.allowed = {*segment.addresses.values()}
    segment.filtered.add("a")
    segment.add_service("new", "a")
    segment.run(VERDICT_S)

    assert ("ab", "b") == (takers(segment), segment.holders("new"))


def test_addresses_that_all_nodes_filter_come_to_rest() -> None:
    """Each of two such addresses tries each node once, because a node remembers all that it has dropped."""
    segment = healthy("ab")
    segment.allowed = {*segment.addresses.values()}
    segment.filtered.update("ab")
    for name in "ab":
        segment.add_service(f"new-{name}", name)
    segment.run(MEMORY_S[0])

    assert "aabb" == "".join(sorted(takers(segment)))
    assert [1, 1] == [len(segment.holders(f"new-{name}")) for name in "ab"]


def test_a_static_route_through_a_bridge_is_no_fault() -> None:
    """Pods that are routed without a tunnel need a route through every node, and not just through one."""
    segment = healthy()
    segment.hosts["a"].bridged = [("eth0", 4, segment.hosts["b"].address)]
    segment.run(VERDICT_S)

    assert [] == segment.response("a")["unfit"]


def test_an_address_on_a_bridge_follows_its_endpoint() -> None:
    """A bridge that drops forwarded packets is reported only while a Service has endpoints on two nodes."""
    segment = healthy()
    for host in segment.hosts.values():
        host.bridged = [("eth0", 4, other.address) for other in segment.hosts.values() if other is not host]
    segment.run(VERDICT_S)
    segment.endpoints["a"] = "c"
    segment.run(5)
    assert ("c", []) == (takers(segment), segment.findings())

    segment.endpoints["a"] = "bc"
    segment.run(5)
    assert ("c", [("c", fitness.BRIDGE_DROPS)]) == (takers(segment), segment.findings())


def test_a_kernel_that_rejects_many_addresses() -> None:
    """Another node takes more rejected addresses than a profile has failures, and the working one stays."""
    segment = healthy("ab")
    segment.hosts["a"].rejects = True
    for number in range(2 * CONFLICTS_MAX):
        segment.add_service(f"s{number}", "a")
    segment.run(3)

    assert "b" * 2 * CONFLICTS_MAX == takers(segment)


def test_thousands_of_addresses() -> None:
    """2,500 outdated addresses move within a second, the unchanged one stays, and none moves back."""
    segment = healthy("ab")
    for number in range(2500):
        segment.add_service(f"s{number}", "a")
    segment.run(5)
    segment.changes.clear()
    fault = begin(segment, Faults.outdated_proxy, "a")
    del segment.changed["a"]
    segment.run(VERDICT_S)
    next(fault, None)
    segment.run(VERDICT_S)

    times = [at for at, _, verb, _ in segment.changes if verb == "takes"]
    assert ("b" * 2500, "a") == (takers(segment), segment.holders("a"))
    assert times[-1] - times[0] < 1


def test_an_address_that_is_not_taken_is_an_outage() -> None:
    """All daemons report an elected node that does not take an address, although no detector knows why."""
    segment = Segment("ab", mode="local")
    segment.hosts["a"].delays[SetRules] = UNHELD_S + 10
    segment.add_service("new", "a")

    def outages_after(seconds: float) -> list[bool]:
        segment.run(seconds)
        return [is_outage(segment.entry(name, "new")) for name in "ab"]

    assert [[False] * 2, [True] * 2, [False] * 2] == [*map(outages_after, (UNHELD_S - 1, 2, 15))]
