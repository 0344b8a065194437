"""Which nodes advertise `bgp` addresses during restarts and failures, in virtual time."""

from __future__ import annotations

import pytest

from support.failover import Segment
from weaveipam.core.protocol.fitness import NOT_ADVERTISING, Fault

pytestmark = pytest.mark.computes


@pytest.fixture
def segment() -> Segment:
    """Three nodes with one Service each. That of `a` has the policy `Local`."""
    segment = Segment("abc", mode="bgp")
    segment.change("a", is_local=True)
    segment.run(30)
    segment.bgp.withdrawals = 0
    return segment


def advertisers(segment: Segment) -> list[str]:
    """The nodes that advertise the address of each Service."""
    return [
        "".join(name for name in segment.names if str(address) in segment.bgp.advertised[name])
        for address in segment.addresses.values()
    ]


def test_addresses_follow_the_endpoints(segment: Segment) -> None:
    """An address without an endpoint is withdrawn, and none is ever on a host."""
    assert advertisers(segment) == ["a", "abc", "abc"]

    segment.endpoints |= {"a": "bc", "b": ""}
    segment.run(1)

    assert advertisers(segment) == ["bc", "", "abc"]
    assert segment.entry("a", "a")["why"].endswith(": b, c")
    assert not segment.changes


def test_restarts_and_api_outages_withdraw_nothing(segment: Segment) -> None:
    """Even a node without `weaveipam routes` keeps its routes, and still follows the endpoints."""
    segment.restart("abc")
    segment.unwatching = {"a"}
    segment.run(120)
    segment.restart("a", 60)
    segment.unwatching = set()
    segment.hosts["b"].stop()
    segment.run(120)
    segment.endpoints["a"] = "ab"
    segment.run(1)

    assert (advertisers(segment), segment.bgp.withdrawals) == (["ab", "abc", "abc"], 0)


def test_an_outage_needs_every_advertising_node(segment: Segment) -> None:
    """A node without a session keeps its configuration, so its routes return with the session."""
    down = (Fault(NOT_ADVERTISING, "has a BGP session that is down", "broken", version=4, mode="bgp"),)

    segment.bgp.faults = {"a": down}
    segment.run(5)
    assert [segment.entry("c", it)["reason"] for it in "abc"] == ["NoFitNode", "", ""]

    segment.bgp.faults = dict.fromkeys("abc", down)
    segment.run(5)
    assert [segment.entry("c", it)["reason"] for it in "abc"] == ["NoFitNode"] * 3
    assert segment.bgp.withdrawals == 0


def test_nodes_without_a_peer_are_named(segment: Segment) -> None:
    """That holds on every daemon, and ends with the fault."""
    segment.bgp.faults = {"b": (Fault(NOT_ADVERTISING, "has no peer", "broken", version=4, mode="bgp"),)}
    segment.run(5)
    assert {segment.entry(name, "c")["why"] for name in "abc"} == {"all nodes except b advertise it"}

    segment.bgp.faults = {}
    segment.run(5)
    assert {segment.entry(name, "c")["why"] for name in "abc"} == {"all nodes advertise it"}


@pytest.mark.parametrize("has_session", [True, False])
def test_the_routes_of_a_stopped_daemon_are_unknown(segment: Segment, *, has_session: bool) -> None:
    """They are an outage only if the node had no session before."""
    if not has_session:
        segment.bgp.faults = {"a": (Fault(NOT_ADVERTISING, "has no peer", "broken", mode="bgp"),)}
    segment.run(5)
    segment.stop("a")
    segment.run(120)

    assert segment.outages() == {0 if has_session else 1}
    assert segment.entry("b", "a")["why"].startswith("the daemon is down on a") is has_session

    segment.endpoints["a"] = ""
    segment.run(1)
    assert segment.entry("b", "a")["reason"] == "NoEndpoints"
