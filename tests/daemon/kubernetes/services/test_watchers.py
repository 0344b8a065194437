"""Which nodes probe which, and where addresses are while a node is silent or absent."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from ipaddress import ip_address, ip_interface
from typing import Any

import pytest

from support.election import elect_all, watched_for
from weaveipam.core.protocol.node_profile import Link, NodeProfile, ProbeResults
from weaveipam.daemon.kubernetes.services.candidates import PoolRules
from weaveipam.daemon.kubernetes.services.election import NodeElection
from weaveipam.daemon.kubernetes.services.model import AnnouncedService, NodeChoice
from weaveipam.daemon.kubernetes.services.presence import ClusterView
from weaveipam.daemon.kubernetes.services.watchers import WATCHERS, WatchedLink
from weaveipam.kube.service_status import Announced

ADDRESS, OF_A = "10.0.200.1", ip_address("10.0.0.1")
FOUND_AT_A = {ip_address(ADDRESS): "mac 1"}


def host(number: int, silent: Any = (), silences: int = 0, **more: Any) -> NodeProfile:
    """A node with both families on eth0, and Docker's bridge."""
    own = (ip_interface(f"fd00::{number}/64"), ip_interface(f"10.0.0.{number}/16"))
    bridge = Link("docker0", (ip_interface("172.17.0.1/16"),), f"bridge {number}")
    return NodeProfile(
        (Link("eth0", own, f"mac {number}"), bridge),
        probe_results=ProbeResults(silent, silences=silences),
        **more,
    )


def web(endpoints: Collection[str], address: str = ADDRESS, *, is_local: bool = False) -> AnnouncedService:
    """A Service with one local address."""
    return AnnouncedService(address, [Announced(address, "local")], is_local, [*endpoints])


def election(me: str, live: str = "ab", **changed: NodeProfile) -> NodeElection:
    """Returns an election among the nodes `a` and `b`, and any others that are specified."""
    cluster = ClusterView({}, [*live], {"a": host(1), "b": host(2), **changed})
    return NodeElection(me, cluster, PoolRules())


def choice(me: str, service: AnnouncedService, live: str = "ab", **changed: NodeProfile) -> NodeChoice:
    """The choice of `election` for a Service."""
    return elect_all(election(me, live, **changed), [service])[0]


def watched(hosts: Mapping[str, NodeProfile], services: list[AnnouncedService]) -> list[list[WatchedLink]]:
    """Returns the links that each node probes."""
    elections = [NodeElection(me, ClusterView({}, hosts.keys(), hosts), PoolRules()) for me in hosts]
    return [watched_for(made, elect_all(made, services)) for made in elections]


@pytest.mark.parametrize(("nodes", "services"), [(2, 1), (3, 50), (12, 1), (12, 100)])
def test_the_probes_of_a_node_are_limited(nodes: int, services: int) -> None:
    """Each node has two watchers, and probes at most two nodes and a witness, whatever the cluster's size."""
    hosts = {f"node-{number}": host(number) for number in range(1, nodes + 1)}
    all_services = [web([""], f"10.0.200.{number}") for number in range(services)]

    asked = watched(hosts, all_services)

    needed = Counter(link.node for links in asked for link in links if link.is_needed)
    assert dict.fromkeys(hosts, min(WATCHERS, nodes - 1)) == needed
    assert max(map(len, asked)) <= WATCHERS + 1


def test_only_segments_with_addresses_are_probed() -> None:
    """Only segments with Service addresses are probed, over IPv4 if the link has it and otherwise IPv6."""
    hosts = {"a": host(1), "b": host(2)}
    only6 = {
        name: NodeProfile((node.links[0]._replace(addresses=node.links[0].addresses[:1]),))
        for name, node in hosts.items()
    }

    assert [[], []] == watched(hosts, [web([])])
    assert [("a", "10.0.0.1", "mac 1", "eth0", "10.0.0.2", True, False)] == watched(hosts, [web("a")])[1]
    assert [("a", "fd00::1", "mac 1", "eth0", "fd00::2", True, False)] == watched(
        only6, [web("a", "fd00::99")]
    )[1]


def test_a_silent_node_loses_its_addresses() -> None:
    """
    A node that stops replying to probes loses its addresses, even if gossip has not noticed.

    It is still probed, and it does not drop the addresses itself.
    """
    watcher = host(2, silent=(OF_A,))
    at_b = election("b", b=watcher)
    choices = elect_all(at_b, [web("a")])

    assert ("b", [True]) == (choices[0].node, [link.is_needed for link in watched_for(at_b, choices)])
    assert choice("a", web("a"), b=watcher).here


def test_a_silence_needs_a_watcher_and_another_node() -> None:
    """A lost or stopped watcher's report of silence is ignored, and the only eligible node stays chosen."""
    watcher = host(3, silent=(OF_A,))

    assert "b" == choice("b", web("a"), "abc", c=watcher._replace(is_excluded=True)).node
    assert "a" == choice("b", web("a"), "ab", c=watcher).node
    assert "a" == choice("b", web("a"), "abc", c=watcher._replace(is_running=False)).node
    assert "a" == choice("b", web("a", is_local=True), "abc", c=watcher).node


@pytest.mark.parametrize(
    ("live", "a", "silent"),
    [
        ("b", host(1), ()),
        ("ab", host(1, is_running=False), ()),
        ("ab", host(1, is_ready=False, is_holding=True), ()),
        ("ab", host(1), (OF_A,)),
    ],
    ids=["busy", "without routes", "upgraded", "wrongly silent"],
)
def test_an_absent_node_that_answers_keeps_its_address(live: str, a: NodeProfile, silent: Any) -> None:
    """An absent node keeps its address while it replies to ARP, unless the address would not return to it."""
    b = host(2, conflicts=FOUND_AT_A, silent=silent)

    found = choice("b", web("a"), live, a=a, b=b)

    assert ("a", "b", False, True) == (found.node, found.chosen, found.here, found.announced)
    assert choice("b", web("b"), live, a=a, b=b).here
    assert choice("b", web("a"), live, a=a._replace(is_excluded=True), b=b).here


def test_no_node_waits_for_an_abandoned_one() -> None:
    """No node waits for an abandoned node, which is isolated and would keep its address forever."""
    cluster = ClusterView({}, ["b"], {"a": host(1), "b": host(2, conflicts=FOUND_AT_A)}, abandoned=["a"])

    (found,) = elect_all(NodeElection("b", cluster, PoolRules()), [web("a")])

    assert found.here


def test_a_node_that_stays_unready_gives_way() -> None:
    """The next node takes over an address without waiting for a node that stays unready."""
    assert choice("b", web("a"), a=host(1, is_ready=False), b=host(2, conflicts=FOUND_AT_A)).here


def test_a_short_silence_is_a_disturbance() -> None:
    """A short silence counts as a disturbance, so a node announces again although it never learned of it."""
    assert election("a").reachability != election("a", b=host(2, silences=1)).reachability
