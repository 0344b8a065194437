"""The owners and hosts that a daemon reports for kernel routes."""

from __future__ import annotations

import pytest

from ring.address import Family, Range, subtract
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol.requests.allocation import Allocate, Release
from weaveipam.core.protocol.requests.membership import Leave, RemovePeers
from weaveipam.core.protocol.requests.pools import ChangeNetwork, ChangePool
from weaveipam.core.protocol.requests.routing import GetRouting, RoutingView
from weaveipam.core.protocol.requests.status import GetRing
from weaveipam.core.protocol.values import RingId

V4 = RingId("default", Family.V4)
FIRST = 10 << 24


def routing(it: Cluster, name: str, *pools: str) -> RoutingView:
    """Returns a daemon's response to a routing query."""
    answer = it.answer(name, GetRouting(pools))
    assert isinstance(answer, RoutingView)
    return answer


def owners(view: RoutingView) -> dict[str, int]:
    """The number of addresses of each member."""
    return {member.name: sum(addresses.size for _, addresses in member.owned) for member in view.members}


def test_all_members_report_the_same_owners_and_hosts(three: Cluster) -> None:
    """All members report the same owners and hosts, and each address of the pool has one owner."""
    answers = [routing(three, name) for name in "abc"]
    assert ["a", "b", "c"] == [answer.name for answer in answers]
    assert all(answer.members == answers[0].members for answer in answers)
    assert [("a", "a"), ("b", "b"), ("c", "c")] == [
        (member.name, member.host) for member in answers[0].members
    ]
    owned = [addresses for member in answers[0].members for _, addresses in member.owned]
    assert sum(addresses.size for addresses in owned) == 256
    assert () == subtract([Range(FIRST, FIRST + 256)], owned)


@pytest.mark.slow
def test_an_unchanged_answer_is_the_same_object(three: Cluster) -> None:
    """
    The response stays the same object through gossip, allocations and releases.

    A grant changes it at all members.
    """
    before = routing(three, "a")
    three.allocate("a", "one")
    three.answer("a", Release("one"))
    three.run(20)
    assert routing(three, "a") is before
    assert routing(three, "a", "p").members == before.members
    assert routing(three, "a") is before, "other pools were asked for in between"

    for number in range(owners(before)["a"] + 1):
        three.allocate("a", str(number))
    three.run(1)
    assert owners(routing(three, "a"))["a"] > owners(before)["a"]
    assert routing(three, "a").members == routing(three, "b").members == routing(three, "c").members


def test_a_waiting_daemon_reports_no_owners(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A waiting daemon reports that it is waiting, and neither owners nor a missing pool."""
    it = cluster()
    it.add("a", seeds="a,b", join="b", pools=(make_pool("p", "10.0.0.0/24"),))
    it.run(2)
    assert RoutingView("a", "forming", False, (), (), ()) == routing(it, "a", "p")
    it.add("b", seeds="a,b", join="a", pools=(make_pool("p", "10.0.0.0/24"),))
    it.run(5)
    assert ("ready", True) == (routing(it, "a").state, routing(it, "a").known)
    it.crash("a")
    it.cut = {"b"}
    it.start("a")
    assert ("syncing", False, ()) == (
        routing(it, "a").state,
        routing(it, "a").known,
        routing(it, "a").members,
    )


@pytest.mark.slow
def test_owner_and_user_report_a_lent_address(three: Cluster, make_pool: MakePool) -> None:
    """Owner and user both report a lent address until its release, or each would route it to the other."""
    three.answer("a", ChangePool("names", None, make_pool("names", "100::/64")))
    asked = Allocate("pod", sticky=True, sticky_name="vm", shared=True)
    (given,) = three.allocate("b", "pod", asked).client_addresses
    assert (given,) == three.allocate("a", "pod", asked).client_addresses
    lent = {
        name: [(member.name, member.lent) for member in routing(three, name).members if member.lent]
        for name in "abc"
    }
    at_a = [("a", ((Family.V4, given.range),))]
    assert {"a": at_a, "b": at_a, "c": []} == lent
    three.answer("a", Release("pod"))
    three.run(30)
    assert not any(member.lent for name in "ab" for member in routing(three, name).members)


@pytest.mark.slow
def test_former_members_are_not_reported(three: Cluster) -> None:
    """Former members are not reported, and a leaving daemon's state shows that it is leaving."""
    for name in "de":
        three.add(name, join="a")
    three.run(10)
    three.ask("b", Leave())
    assert "leaving" == routing(three, "b").state
    three.run(30)
    assert "b" not in owners(routing(three, "a"))
    three.crash("c")
    three.run(30)
    assert "c" in owners(routing(three, "a")), "a dead member keeps its addresses, as its pods may live"
    three.answer("a", RemovePeers(("c",)))
    three.run(30)
    assert "c" not in owners(routing(three, "a"))
    assert 256 == sum(owners(routing(three, "a")).values())


@pytest.mark.slow
def test_a_moved_member_is_reported_with_its_new_host(three: Cluster) -> None:
    """A moved member is reported with its new host, and a forgotten one with addresses but no host."""
    three.readdress("c", "d")
    three.run(10)
    assert {"a": "a", "b": "b", "c": "d"} == {
        member.name: member.host for member in routing(three, "a").members
    }
    three.crash("d")
    three.run(30)
    three.hosts["a"].node._gossip.members.drop("c")
    found = {member.name: (member.host, bool(member.owned)) for member in routing(three, "a").members}
    assert {"a": ("a", True), "b": ("b", True), "c": (None, True)} == found


def test_only_requested_pools_are_reported(three: Cluster, make_pool: MakePool) -> None:
    """Only requested pools are reported, and each pool without routes has a message with the reason."""
    it = three
    assert {"nope", "q"} == dict(routing(it, "a", "p", "q", "nope").unrouted).keys()
    assert ("nope",) == routing(it, "a", "p", "nope").missing
    q, names = make_pool("q", "10.0.1.0/24"), make_pool("names", "100::/64")
    it.answer("a", ChangeNetwork("red", exists=True))
    for pool in (q, names, make_pool("r", "10.0.0.0/24", network="red")):
        it.answer("a", ChangePool(pool.name, None, pool))
    it.run(2)
    view = routing(it, "b", "q", "r", "names", "nope")
    assert (q,) == view.pools
    assert 256 == sum(owners(view).values())
    whys = dict(view.unrouted)
    assert ["names", "nope", "r"] == list(whys)
    assert "network red" in whys["r"]
    assert "there is no pool nope" in whys["nope"]
    assert (["p", "q"], ()) == ([pool.name for pool in routing(it, "b").pools], routing(it, "b").unrouted)
    it.answer("a", ChangePool("q", q, None))
    it.run(2)
    assert ["q"] == list(dict(routing(it, "b", "q").unrouted))


def test_a_pool_with_gaps_has_only_its_own_addresses(three: Cluster, make_pool: MakePool) -> None:
    """Addresses of other pools in the same ring are not reported."""
    q = make_pool("q", "10.0.1.0/28")
    three.answer("a", ChangePool("q", None, q))
    three.run(2)
    found = [addresses for member in routing(three, "a", "q").members for _, addresses in member.owned]
    assert 16 == sum(addresses.size for addresses in found)
    assert all(FIRST + 256 <= addresses.start for addresses in found)
    assert len(three.answer("a", GetRing(V4)).runs) > 1
