"""Which nodes hold Service addresses during outages, partitions and restarts, in virtual time."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from ring.ring import Peer
from support.failover import Segment
from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.core.protocol.node_profile import CONFLICTS_MAX, NodeProfile, decode_profile, encode_profile
from weaveipam.core.protocol.requests.status import MemberList, MemberView, ServicePools
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.daemon.kubernetes.services.members import ABANDON_S, SUSPECT_S, Members
from weaveipam.daemon.kubernetes.services.state_machine import ElectionStateMachine, Inputs
from weaveipam.daemon.kubernetes.services.timeouts import FIRST_REPORT_TIMEOUT_S
from weaveipam.routing.services.announcer import WAIT_S

pytestmark = pytest.mark.computes

SIZES = pytest.mark.parametrize("names", ["ab", "abc", "abcdefg"])
CALM_S = 45.0


def members_of(*views: MemberView) -> Members:
    """What the election makes of a complete member list."""
    members = Members()
    members.update(MemberList(views), 0)
    return members


@pytest.mark.parametrize(
    ("state", "seconds", "is_live"),
    [
        (MemberState.ALIVE, 0, True),
        (MemberState.SUSPECT, SUSPECT_S / 2, True),
        (MemberState.SUSPECT, SUSPECT_S, False),
        (MemberState.DEAD, 0, False),
        (MemberState.LEFT, 0, False),
    ],
)
def test_a_suspect_has_time_to_refute(state: MemberState, seconds: float, *, is_live: bool) -> None:
    """A short suspicion moves no address, and a longer one does before the member is dead."""
    member = MemberView(Peer("a", 1), Endpoint("10.0.0.1", 6783), state, seconds, 0, is_self=False)

    assert is_live == ("a" in members_of(member).live)


@pytest.mark.parametrize(
    ("alive", "seconds", "names"), [(2, ABANDON_S, {"a"}), (2, ABANDON_S / 2, set()), (1, ABANDON_S, set())]
)
def test_only_a_majority_abandons_a_member(alive: int, seconds: float, names: set[str]) -> None:
    """An isolated node sees all other members as dead, but must not take their addresses."""
    dead = MemberView(Peer("a", 1), Endpoint("10.0.0.1", 6783), MemberState.DEAD, seconds, 0, is_self=False)
    others = [replace(dead, peer=Peer(f"n{number}", 1), state=MemberState.ALIVE) for number in range(alive)]

    assert members_of(dead, *others).abandoned == names


def test_a_late_first_report_does_not_exclude_a_control_plane_node() -> None:
    """A restarted daemon keeps ignoring the exclusion label, so the others wait for its `routes` process."""
    me = MemberView(Peer("a", 1), Endpoint("10.0.0.1", 6783), MemberState.ALIVE, 0, 0, is_self=True)
    members = MemberList((replace(me, profile=encode_profile(NodeProfile(ignores_label=True), 1000)),))
    inputs = Inputs({}, members, ServicePools((), ((EXCLUDED, ""),)))

    profile = decode_profile(
        ElectionStateMachine("a", {}, 0).step(inputs, FIRST_REPORT_TIMEOUT_S).profile or b""
    )

    assert profile is not None
    assert (False, False) == (profile.is_running, profile.is_excluded)


def test_a_member_that_gossip_does_not_know_is_ignored() -> None:
    """A restarted daemon must not treat the members that it has not heard of yet as dead."""
    stored = MemberView(Peer("a", 1), Endpoint("", 0), MemberState.DEAD, 0, 0, is_self=False)

    assert not members_of(replace(stored, is_in_gossip=False)).hosts


def seconds_until(segment: Segment, holds: Callable[[], object]) -> float:
    """Lets time pass until a condition is true."""
    began = segment.cluster.now
    while not holds():
        assert segment.cluster.now < began + 180, segment.changes
        segment.run(0.05)
    return segment.cluster.now - began


@pytest.mark.slow
@SIZES
def test_an_idle_node_does_little(names: str) -> None:
    """An idle node sends at most five probes and replies per second, and elects only on address renewal."""
    segment = Segment(names)
    packets, elections = dict(segment.packets), segment.elections

    segment.run(60)

    assert max(segment.packets[name] - packets[name] for name in names) <= 5 * 60
    assert segment.elections - elections <= len(names) * (60 / WAIT_S + 1)


@pytest.mark.slow
@SIZES
@pytest.mark.parametrize("has_gateway", [True, False])
def test_a_power_cut(names: str, *, has_gateway: bool) -> None:
    """After a power failure, only the fast-failover address moves quickly, although the node held two."""
    segment = Segment(names, has_gateway=has_gateway, fast=True)
    segment.add_service("slow", "a")
    segment.run(10)

    segment.power_off("a")

    fast_s = seconds_until(segment, lambda: segment.holders("a"))
    assert fast_s < 1.2
    assert 2.6 < fast_s + seconds_until(segment, lambda: segment.holders("slow")) < 3.3


@pytest.mark.slow
@pytest.mark.parametrize(("has_gateway", "holders"), [(True, "c"), (False, "")])
def test_the_last_node_needs_a_witness(*, has_gateway: bool, holders: str) -> None:
    """
    The last node needs a witness to tell the loss of both other nodes from the loss of its own link.

    Without a witness, it reports the reason and waits.
    """
    segment = Segment("abc", has_gateway=has_gateway)
    segment.power_off("a")
    segment.power_off("b")

    segment.run(4 if has_gateway else 100)

    assert [holders, holders, "c"] == [*map(segment.holders, "abc")]
    assert has_gateway != ("no neighbour responds" in segment.entry("c", "a")["why"])
    assert seconds_until(segment, lambda: segment.holders("a")) < 40


@pytest.mark.slow
def test_a_node_that_starts_and_hears_nobody() -> None:
    """
    A node that starts in isolation takes no new address.

    It keeps the addresses that it has, including that of a node that is down.
    """
    segment = Segment("abc")
    segment.power_off("c")
    segment.run(20)
    name = segment.holders("c")
    segment.changes.clear()
    segment.cluster.cut = {name}

    segment.stop(name)
    segment.run(20)
    segment.start(name)
    segment.run(55)

    assert [] == [change for change in segment.changes if change[1] == name]


@pytest.mark.slow
def test_a_new_firewall_for_pings_delays_no_drain() -> None:
    """A firewall that starts to drop pings delays no drain, because gossip shows that the links work."""
    segment = Segment("abc")
    segment.drops_pings = True
    segment.run(30)
    segment.power_off("c")
    segment.run(20)

    segment.drain("a", "b")

    assert seconds_until(segment, lambda: segment.holders("a") == "b") < 3


@pytest.mark.slow
def test_nodes_fail_one_after_the_other() -> None:
    """If nodes fail one after another, the last one takes all addresses without needing a gateway."""
    segment = Segment("abcde", has_gateway=False)
    for name in "abcd":
        segment.power_off(name)
        assert seconds_until(segment, lambda: all(map(segment.holders, "abcde"))) < 10
        segment.run(20)


@pytest.mark.slow
@SIZES
def test_a_node_that_answers_only_arp(names: str) -> None:
    """
    If a node responds only to ARP, another node takes its address and reports the second holder.

    The impaired node then drops the address, and takes no other.
    """
    segment = Segment(names)
    segment.deaf.add("a")

    taken_s = seconds_until(segment, lambda: segment.entry("b", "a")["second"] == "a")
    assert taken_s + seconds_until(segment, lambda: "a" not in segment.holders("a")) < 25

    segment.run(180)
    assert ["takes", "drops"] == [change[2] for change in segment.changes]
    assert segment.entry("b", "a")["second"] is None


@pytest.mark.slow
def test_a_node_without_gossip_gives_way_to_the_majority() -> None:
    """A node that loses gossip serves for a minute, and then leaves its address to the majority."""
    segment = Segment("abc")
    segment.cluster.drop = lambda name, send: "a" in (name, send.target.host)

    assert ABANDON_S < seconds_until(segment, lambda: "a" not in segment.holders("a"))

    segment.run(60)
    assert ["takes", "drops"] == [change[2] for change in segment.changes]


@pytest.mark.slow
@pytest.mark.parametrize("slow_s", [5, 100])
def test_the_old_node_of_a_drain_waits_for_a_slow_one(slow_s: float) -> None:
    """During a drain, the old node keeps the address until a slow successor has it, so it is never unheld."""
    segment = Segment("abc")
    segment.stalled.add("b")
    segment.drain("a", "b")
    for tenth in range(round(10 * (slow_s + 5))):
        segment.stalled = {"b"} if tenth < 10 * slow_s else set()
        segment.run(0.1)
        assert segment.holders("a"), segment.changes

    segment.assert_calm()
    assert "a" != segment.holders("a")


@pytest.mark.slow
@SIZES
def test_scaling_and_restarts_move_nothing(names: str) -> None:
    """An announcer keeps its address when endpoints come and go, and while each daemon restarts."""
    segment = Segment(names)
    for nodes in (names, "b"):
        segment.endpoints = dict.fromkeys(names, nodes)
        segment.run(10)
    for name in names:
        segment.stop(name)
        segment.run(15)
        segment.start(name)
        segment.run(10)

    assert [] == segment.changes
    segment.assert_calm()


@pytest.mark.slow
@SIZES
@pytest.mark.parametrize("seconds", [5, 100])
@pytest.mark.parametrize("has_power", [True, False])
def test_a_returning_node_takes_nothing_back(names: str, seconds: float, *, has_power: bool) -> None:
    """Clients stay with the node that took over, even if the first one still has the address."""
    segment = Segment(names)
    if has_power:
        segment.cut("a", seconds)
    else:
        segment.power_off("a")
        segment.run(seconds)
        segment.start("a")
    segment.changes.clear()

    segment.run(CALM_S)

    assert [("a", "drops")] * has_power == [change[1:3] for change in segment.changes]
    segment.assert_calm()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("names", "seconds", "has_gateway"), [("abcd", 6, True), ("abc", 40, True), ("abcde", 40, False)]
)
def test_the_side_of_the_clients_wins_a_partition(names: str, seconds: float, *, has_gateway: bool) -> None:
    """In a partition, the side with the gateway, or else with most nodes, keeps its addresses."""
    segment = Segment(names, has_gateway=has_gateway)
    segment.endpoints = dict.fromkeys(names, names)

    segment.cut("ab", seconds)
    segment.run(CALM_S)

    assert names[2:] == "".join(map(segment.holders, names[2:]))
    segment.assert_calm()


def test_draining_nodes_whose_endpoints_are_elsewhere() -> None:
    """Each address moves once, to the node that stays, although no eligible node has an endpoint."""
    segment = Segment("abcd")
    segment.cordoned.update("abc")
    segment.run(5)

    segment.endpoints = dict.fromkeys("abcd", "z")
    segment.run(CALM_S)
    segment.cordoned.clear()
    segment.run(10)

    assert ["d"] * 4 == [segment.holders(service) for service in "abcd"]
    assert ["d"] * 3 == [node for _, node, change, _ in segment.changes if change == "takes"]


@pytest.mark.slow
def test_addresses_stay_on_the_node_of_the_previous_load_balancer() -> None:
    """Only the node whose speaker responds takes the addresses, even more than a profile can report."""
    segment, services = Segment("abc"), [f"s{number}" for number in range(CONFLICTS_MAX + 6)]
    for service in services:
        segment.add_service(service, "b")
        segment.speakers[segment.addresses[service]] = "a"

    segment.run(5)
    assert {"a"} == set(map(segment.holders, services))
    segment.speakers.clear()
    segment.run(10)

    assert {("a", "takes")} == {change[1:3] for change in segment.changes}
