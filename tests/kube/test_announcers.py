"""The choice of the nodes that announce addresses."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from ipaddress import ip_network

import pytest

from weaveipam.kube.announced import Announced
from weaveipam.kube.announcers import EXCLUDED, Choice, Election, Link, Node, Service

NODES = {"a": Node(["10.0.0.1"]), "b": Node(["10.0.0.2"]), "c": Node(["10.0.0.3"]), "z": Node(["10.9.0.1"])}
LINK = (ip_network("10.0.0.0/24"), ip_network("fd00::/64"))
OTHER = (ip_network("10.9.0.0/24"),)
LOCAL = Announced("10.0.0.200", "local", "10.0.0.0/24")
REMOTE = Announced("192.0.2.1", "remote")


def service(endpoints: Collection[str], entry: Announced = LOCAL, *, is_local: bool = False) -> Service:
    """A Service with one address. Each letter of `endpoints` is a node."""
    return Service(f"default/{endpoints}", [entry], is_local, [*endpoints])


def choice(
    *services: Service,
    me: str = "a",
    live: str = "abcz",
    nodes: Mapping[str, Node] = NODES,
    links: Sequence[Link] = (LINK,),
) -> Choice:
    """The choice for the only address of these Services."""
    (found,) = Election(me, links, nodes, [*live]).choices(services)
    return found


def test_all_nodes_agree() -> None:
    """They choose the same node, also from another segment, and only that node takes the address."""
    choices = {me: choice(service("abcz"), me=me, links=[OTHER if me == "z" else LINK]) for me in NODES}

    (node,) = {found.node for found in choices.values()}
    assert [node] == [me for me, found in choices.items() if found.here]


def test_the_ports_of_all_sharers_answer() -> None:
    """If those of one are not known, none is closed."""
    web, dns = service("a")._replace(ports=["80/TCP"]), service("b")._replace(ports=["53/UDP"])

    assert ["53/UDP", "80/TCP"] == choice(web, dns).ports
    assert choice(web, service("c")).ports is None


def test_addresses_spread_and_stay() -> None:
    """Each node of the segment gets its share, and only the addresses of a lost node move."""
    services = [service("abcz", Announced(f"fd00::{number}", "local")) for number in range(1, 301)]
    before, after = (
        [found.node for found in Election("a", [LINK], NODES, [*live]).choices(services)]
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
        ([service("b", is_local=True)], "acz", None, "is Local"),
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
        ([service("a", Announced("192.0.2.1", "local"))], "abc", None, "not in its network"),
    ],
)
def test_policies(services: list[Service], live: str, node: str | None, why: str) -> None:
    """The node fits the endpoints and policies of all sharers, or the choice says why there is none."""
    found = choice(*services, live=live)

    assert node == found.node
    assert why in found.why


def test_a_pod_that_is_not_ready_comes_last() -> None:
    """Its routes process may not run, so another node is chosen if one can serve."""
    nodes = {**NODES, "b": NODES["b"]._replace(is_ready=False)}

    assert "a" == choice(service("b"), nodes=nodes, live="ab").node
    assert "b" == choice(service("b", is_local=True), nodes=nodes).node


def test_an_excluded_node_announces_nothing() -> None:
    """This holds for local and remote addresses."""
    nodes = {**NODES, "a": NODES["a"]._replace(is_excluded=True)}
    remote = choice(service("a", REMOTE), nodes=nodes)

    assert "b" == choice(service("a"), nodes=nodes, live="ab").node
    assert (False, True) == (remote.here, EXCLUDED in remote.why)


@pytest.mark.parametrize(
    ("endpoints", "is_local", "here"),
    [("", False, True), ("a", True, True), ("b", True, False), ("", True, False)],
)
def test_remote_addresses(endpoints: str, *, is_local: bool, here: bool) -> None:
    """Each node has them, but with the policy Local only if it has an endpoint."""
    assert here == choice(service(endpoints, REMOTE, is_local=is_local)).here


@pytest.mark.parametrize(
    ("address", "subnet", "mode"),
    [("fd00::9", "", "local"), ("192.0.2.1", "", "remote"), ("10.9.0.9", "10.9.0.0/24", "local")],
)
def test_auto(address: str, subnet: str, mode: str) -> None:
    """An address is local if it is in the network of a node."""
    assert mode == choice(service("a", Announced(address, "auto", subnet))).mode


def test_a_second_interface() -> None:
    """All nodes count if no node is known by an address of that interface."""
    links = [LINK, (ip_network("192.0.2.0/24"),)]

    assert "z" == choice(service("z", Announced("192.0.2.1", "local")), links=links).node
