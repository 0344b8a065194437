"""Dead members are removed, and their addresses can be used again."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

import pytest

from ring.address import Family
from ring.ring import Peer
from support.cluster import Cluster, MakeCluster, MakePool, messages
from weaveipam.core.protocol.decisions import REMOVED_MAX
from weaveipam.core.protocol.effects import Send
from weaveipam.core.protocol.messages.voting import Accept, Accepted, AdmissionRequest
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Lookup, Release
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.membership import DecisionProgress, GetDecisionProgress, RemovePeers
from weaveipam.core.protocol.requests.pools import ChangePool
from weaveipam.core.protocol.values import Endpoint, RingId

RING = RingId("default", Family.V4)


def owners(it: Cluster, at: str) -> set[str]:
    """The owners of addresses, as one daemon knows them."""
    return {run.owner.name for run in it.ring(at, RING).runs}


def removed(it: Cluster, at: str, *names: str, wait_s: float = 20.0, **more: Any) -> DecisionProgress:
    """Repeat the request for a removal until it is complete."""
    until = it.now + wait_s
    while True:
        view = it.answer(at, RemovePeers(names, **more))
        assert isinstance(view, DecisionProgress), view
        if {peer.name for peer in view.removed} >= set(names) or it.now > until:
            return view
        it.run(0.5)


@pytest.mark.slow
def test_the_addresses_of_a_removed_member_are_usable(three: Cluster) -> None:
    """The remaining members own all of a removed member's addresses, and allocate them after a cooldown."""
    it = three
    it.crash("c")
    it.run(5)
    before = it.answer("a", GetDecisionProgress()).number
    view = removed(it, "a", "c")

    assert ["c"] == [peer.name for peer in view.removed]
    assert before + 1 == view.number
    it.run(10)
    assert {"a", "b"} == owners(it, "a") == owners(it, "b")
    keys = [it.allocate("a", f"k{index}") for index in range(256)]
    assert 256 == len({key.addresses[0].range for key in keys})


def test_a_running_member_is_not_removed(three: Cluster) -> None:
    """A running member is not removed, and the response says which member has just heard from it."""
    it = three
    view = removed(it, "a", "c", wait_s=5)

    assert () == view.removed
    assert "c is still running" in view.detail
    assert "c" in owners(it, "a")


@pytest.mark.slow
def test_a_mistaken_removal_lapses(three: Cluster) -> None:
    """A running member that was named by mistake is not removed when it restarts much later."""
    it = three
    it.answer("a", RemovePeers(("c",)))
    it.run(10)
    assert not it.answer("a", GetDecisionProgress()).busy
    it.crash("c")
    it.run(20)
    assert "c" in owners(it, "a")
    it.start("c")
    it.run(5)
    progress = it.answer("a", GetDecisionProgress(("c",)))
    assert ((), ()) == (progress.fenced, progress.removed)


@pytest.mark.slow
def test_a_later_removal_does_not_include_an_earlier_mistake(three: Cluster) -> None:
    """A later removal does not include a running member that was named by mistake earlier."""
    it = three
    it.add("d", join="a")
    it.run(3)
    it.answer("a", RemovePeers(("c",)))
    it.crash("d")
    for _ in range(12):
        it.ask("a", RemovePeers(("d",)), wait_s=0.5)
    it.crash("c")
    removed(it, "a", "d")
    it.run(10)

    assert ["d"] == [peer.name for peer in it.answer("a", GetDecisionProgress(("c", "d"))).removed]


@pytest.mark.slow
def test_a_repeated_removal_spares_the_new_identity(three: Cluster) -> None:
    """Repeating a removal after the daemon has returned does not remove its new identity."""
    it = three
    it.lose_disk("c")
    it.run(5)
    removed(it, "a", "c")
    it.start("c")
    it.run(5)
    view = it.answer("a", RemovePeers(("c",)))

    assert (["c"], False) == ([peer.name for peer in view.removed], view.busy)
    it.crash("c")
    it.run(10)
    assert 1 == len(it.answer("a", GetDecisionProgress(("c",))).removed)
    it.answer("a", RemovePeers(("c",)))
    it.run(5)
    assert 2 == len(it.answer("a", GetDecisionProgress(("c",))).removed), (
        "the request named this identity too"
    )


@pytest.mark.slow
def test_the_removal_of_a_daemon_that_died_just_now_waits(three: Cluster) -> None:
    """
    Removing a daemon that has just died completes only when its current identity is removed.

    That its earlier identity was already removed is not enough.
    """
    it = three
    it.lose_disk("c")
    it.run(5)
    removed(it, "a", "c")
    it.start("c")
    it.run(5)
    last = it.hosts["c"].peer
    it.crash("c")
    view = it.answer("a", RemovePeers(("c",)))
    assert ("c",) == view.awaited
    assert f"{last} was not removed" in view.detail
    for _ in range(40):
        it.run(0.5)
        view = it.answer("a", RemovePeers(("c",)))

    assert last in view.removed
    assert () == view.awaited
    assert {"a", "b"} == owners(it, "a")


def test_a_removal_waits_for_all_members(three: Cluster) -> None:
    """A removal waits for all members, names those that are down, and completes once they are back."""
    it = three
    it.crash("c")
    it.cut = {"b"}
    it.run(5)
    view = removed(it, "a", "c", wait_s=5)
    assert ("b",) == view.awaited
    assert () == view.removed

    it.cut = set()
    it.run(10)
    assert {"a", "b"} == owners(it, "a") == owners(it, "b")


@pytest.mark.slow
def test_a_removal_survives_a_restart_of_its_proposer(three: Cluster) -> None:
    """A removal survives a restart of its proposer, which was isolated and is not an elector."""
    it = three
    it.add("d", join="a")
    it.run(5)
    assert "d" not in {elector.name for elector in it.answer("a", GetDecisionProgress()).electors}
    it.crash("c")
    it.run(5)
    it.cut = {"d"}
    assert () == removed(it, "d", "c", wait_s=1).removed
    it.crash("d")
    it.cut = set()
    it.start("d")
    it.run(20)

    assert ["c"] == [peer.name for peer in it.answer("a", GetDecisionProgress(("c",))).removed]


@pytest.mark.slow
def test_both_sides_of_a_partition_cannot_both_remove(cluster: MakeCluster, make_pool: MakePool) -> None:
    """If operators on both sides of a partition remove the other side, nothing happens until it heals."""
    it = cluster()
    pools = (make_pool("p", "10.0.0.0/24"),)
    for name in "abcdef":
        it.add(name, seeds="a,b,c,d,e,f", join="a", pools=pools)
    it.run(5)
    it.crash("c")
    it.crash("f")
    it.cut = {"d", "e"}
    it.run(5)
    assert () == removed(it, "a", "c", wait_s=5).removed
    assert () == removed(it, "d", "c", "f", wait_s=5).removed
    it.cut = set()
    it.run(30)
    assert {"a", "b", "d", "e"} == owners(it, "a") == owners(it, "d")


@pytest.mark.slow
def test_a_removal_survives_the_death_of_its_proposer(three: Cluster) -> None:
    """Another member completes a removal whose proposer died, once that proposer is removed too."""
    it = three
    it.add("d", join="a")
    it.run(10)
    it.crash("c")
    it.run(5)
    it.cut = {"b"}
    assert () == removed(it, "a", "c", wait_s=2).removed
    it.crash("a")
    it.cut = set()
    it.run(5)
    view = removed(it, "b", "a", survivors=("b", "d"))
    assert {"a", "c"} <= {peer.name for peer in it.answer("b", GetDecisionProgress(("a", "c"))).removed}, view
    it.run(5)
    assert {"b", "d"} >= owners(it, "b")


def test_the_removal_of_most_electors_needs_the_survivors(three: Cluster) -> None:
    """
    Removing a majority of the electors needs a list of survivors, because rosters may be lost.

    The response lists the known members.
    """
    it = three
    it.crash("b")
    it.crash("c")
    it.run(5)
    view = removed(it, "a", "b", "c", wait_s=3)
    assert () == view.removed
    assert "list all remaining daemons" in view.detail
    assert (False, ()) == (view.busy, view.fenced), "it would remove a running daemon"
    assert {"b", "c"} == {peer.name for peer in removed(it, "a", "b", "c", survivors=("a",)).removed}


@pytest.mark.slow
def test_wrong_survivors_are_refused(three: Cluster) -> None:
    """A wrong list of survivors is rejected, and each response names the members to check."""
    it = three
    it.add("d", join="a")
    it.run(5)
    it.crash("b")
    it.crash("c")
    it.run(5)

    view = removed(it, "a", "b", "c", survivors=("a",), wait_s=3)
    assert () == view.removed
    assert "and no others; check d" in view.detail
    right = removed(it, "a", "b", "c", survivors=("a", "d"))
    assert {"b", "c"} == {peer.name for peer in right.removed}


@pytest.mark.slow
def test_only_one_half_can_remove_the_other(cluster: MakeCluster, make_pool: MakePool) -> None:
    """If operators on both sides of a partition remove the other half, only one cluster continues."""
    it = cluster()
    it.form("ab", make_pool("blue", "10.0.0.0/24"))
    it.run(2)
    it.cut = {"b"}
    it.run(8)
    decided, asked = removed(it, "a", "b"), removed(it, "b", "a", wait_s=3)

    assert ["b"] == [peer.name for peer in decided.removed]
    assert () == asked.removed
    assert "list all remaining daemons with --survivors; this one knows b" in asked.detail
    assert asked.needs_survivors
    it.cut = set()
    it.run(20)
    assert it.status("a").ready
    assert it.status("b").ready
    assert "next-life" in it.events("b") - it.events("a")


def test_unknown_names_are_refused(three: Cluster) -> None:
    """
    Removing an unknown name is rejected, with the command that lists members.

    For the daemon's own name, the refusal says what to do.
    """
    unknown = three.answer("a", RemovePeers(("x",)))
    own = three.answer("a", RemovePeers(("a",)))

    assert isinstance(unknown, Refusal)
    assert "there is no member x. To list the members: weaveipam members" == unknown.detail
    assert (Cause.UNKNOWN_MEMBER, "x") == (unknown.cause, unknown.subject)
    assert isinstance(own, Refusal)
    assert "weaveipam leave" in own.detail


def test_a_daemon_that_does_not_serve_decides_nothing(three: Cluster, make_pool: MakePool) -> None:
    """A daemon that is not serving decides nothing, as its disk may be older than its last statements."""
    it = three
    it.crash("a")
    it.cut = {"a"}
    it.start("a")
    changed = it.answer("a", ChangePool("q", None, make_pool("q", "10.9.0.0/24")))

    assert isinstance(changed, Refusal)
    assert "waiting for members" in changed.detail
    assert isinstance(it.answer("a", RemovePeers(("b",))), Refusal)


@pytest.mark.slow
def test_a_daemon_can_remove_its_earlier_identity(three: Cluster) -> None:
    """A daemon's own name refers to the identity that it lost with its disk, as no daemon removes itself."""
    it = three
    it.lose_disk("c")
    it.run(5)
    it.start("c")
    it.run(5)
    earlier = Peer("c", it.hosts["c"].peer.incarnation - 1)

    assert [earlier] == list(removed(it, "c", "c").removed)
    assert isinstance(it.answer("a", RemovePeers(("a",))), Refusal)


def test_the_number_of_removals_at_once_is_limited(three: Cluster) -> None:
    """The number of simultaneous removals is limited to what the cluster can record as complete."""
    refused = three.answer("a", RemovePeers(tuple(f"x{number}" for number in range(REMOVED_MAX))))

    assert isinstance(refused, Refusal)
    assert "at most 5000" in refused.detail


def test_a_newcomer_is_admitted_and_gets_addresses(three: Cluster) -> None:
    """A newcomer gets addresses after the electors have admitted it."""
    it = three
    it.add("d", join="a")
    it.run(0.05)
    assert "admitted" in it.events("d"), "nothing waits for a timer"
    it.allocate("d", "k")
    assert "d" in owners(it, "a")


@pytest.mark.slow
def test_a_minority_of_electors_admits_nobody(three: Cluster) -> None:
    """A minority of the electors admits nobody. The newcomer's requests wait, and it names those missing."""
    it = three
    it.add("d", join="a")
    it.cut = {"b", "c"}
    number = it.ask("d", Allocate("k", wait_s=100))
    it.run(8)
    assert number not in it.responses
    assert "b, c" in it.status("d").why_not_ready
    it.cut = set()
    it.run(8)
    assert number in it.responses


@pytest.mark.slow
def test_a_newcomer_says_what_its_electors_wait_for(upgraded: Cluster, make_pool: MakePool) -> None:
    """While a decision needs the vote of a dead member, `check` at an elector has the command."""
    it = upgraded
    it.lose(Accepted, of="c")
    it.ask("b", ChangePool("q", None, make_pool("q", "10.1.0.0/24"), wait_s=100))
    it.run(2)
    it.crash("c")
    it.add("d", join="a")
    it.run(8)
    why = it.status("d").why_not_ready
    assert "no response from a, b, c; run weaveipam check on c" in why
    assert why.endswith("weaveipam peer remove c")
    (problem,) = it.answer("a", GetCheck()).problems
    assert "weaveipam peer remove c" in problem.detail

    removed(it, "a", "c")
    it.run(2)
    it.allocate("d", "k")


def commands(text: str) -> list[tuple[tuple[str, ...], tuple[str, ...] | None]]:
    """All removals that a text tells users to type: the names, and the survivors if there are any."""
    found = re.findall(r"weaveipam peer remove ([^;-]+?)(?: --survivors ([^;\s]+))?(?=;|$)", text)
    return [(tuple(names.split()), tuple(left.split(",")) if left else None) for names, left in found]


def lose_identities(it: Cluster, *names: str) -> list[str]:
    """
    Daemons lose their disks one after the other, and nobody removes their old identities.

    Returns these.
    """
    lost = []
    for name in names:
        lost.append(str(it.hosts[name].peer))
        it.lose_disk(name)
        it.run(5)
        it.hosts[name].settings = replace(it.hosts[name].settings, seeds=())
        it.start(name)
        it.run(8)
    return lost


@pytest.mark.slow
def test_unremoved_identities_are_listed_with_a_command(upgraded: Cluster) -> None:
    """
    Unremoved identities that keep a newcomer out are listed with a command that fixes the problem.

    They appear in the newcomer's status and in a member's check.
    """
    it = upgraded
    lost = lose_identities(it, "b", "c")
    why = it.status("c").why_not_ready
    quorum, *others = it.answer("a", GetCheck()).problems
    problems = [problem.detail for problem in others]

    assert quorum.kind == "no-quorum"
    assert quorum.detail.startswith("The quorum is lost (1 of 3 electors reachable)")
    for name in lost:
        assert any(name in detail and name in commands(detail)[0][0] for detail in problems), problems
    told = {commands(text)[-1] for text in (why, *problems)}
    assert {(tuple(lost), ("a", "b", "c"))} == told
    ((names, survivors),) = told
    view = removed(it, "a", *names, survivors=survivors, wait_s=10)
    assert lost == [str(peer) for peer in view.removed]
    it.run(8)
    assert it.status("c").ready
    assert () == it.answer("a", GetCheck()).problems


@pytest.mark.slow
def test_unremoved_identities_without_addresses_are_listed_too(cluster: MakeCluster) -> None:
    """
    One command names all unremoved identities, even without addresses, because removals wait for them.

    All members that have met these identities know them.
    """
    it = cluster()
    it.form("abc")
    it.run(5)
    for name in "de":
        it.add(name, join="a")
    it.run(5)
    lost = lose_identities(it, "d")
    it.crash("e")
    it.run(8)
    for name in "abcd":
        problems = it.answer(name, GetCheck()).problems
        told = [(problem.kind, commands(problem.detail)) for problem in problems]
        kind = "identity-left-over"
        assert [(kind, [((*lost, "e"), None)])] == told, name


def test_a_removal_survives_restarts(three: Cluster) -> None:
    """Restarted members remember a removal, and allocate the addresses that they took over."""
    it = three
    it.crash("c")
    it.run(5)
    number = removed(it, "a", "c").number
    for name in "ab":
        it.crash(name)
    for name in "ab":
        it.start(name)
    it.run(10)
    assert {"a", "b"} == owners(it, "a") == owners(it, "b")
    assert [number, number] == [it.answer(name, GetDecisionProgress()).number for name in "ab"]
    it.allocate("a", "k")
    it.answer("a", Release("k"))


@pytest.mark.slow
def test_electors_are_chosen_as_a_cluster_grows(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A cluster of one daemon gets more electors when more daemons join."""
    it = cluster()
    it.add("a", seeds="a", pools=(make_pool("p", "10.0.0.0/24"),))
    for name in "bcd":
        it.add(name, join="a")
    it.run(30)
    assert 3 == len(it.answer("a", GetDecisionProgress()).electors)
    assert 2 == it.answer("d", GetDecisionProgress()).number


@pytest.mark.slow
def test_a_founder_may_soon_lose_its_disk(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A founder that loses its disk just after two others have joined is readmitted without a command."""
    it = cluster()
    it.add("a", seeds="a", pools=(make_pool("p", "10.0.0.0/24"),))
    for name in "bc":
        it.add(name, join="a")
    it.run(1.5)
    it.lose_disk("a")
    it.hosts["a"].settings = replace(it.hosts["a"].settings, seeds=(), join=(Endpoint("b", 1),))
    it.start("a")
    it.run(20)
    assert it.status("a").ready


@pytest.mark.slow
def test_a_removed_daemon_returns_with_a_new_identity(three: Cluster) -> None:
    """A removed daemon that was only isolated returns with a new identity, owns nothing, and serves."""
    it = three
    held = it.allocate("c", "mine")
    it.cut = {"c"}
    it.run(5)
    assert ["c"] == [peer.name for peer in removed(it, "a", "c").removed]
    it.allocate("c", "cut off, it still serves")
    it.cut = set()
    it.run(15)
    assert "next-life" in it.events("c")
    assert it.status("c").peer.incarnation > 1
    assert held == it.answer("c", Lookup(key="mine")).allocation
    given = [it.allocate(name, f"{name}{index}") for name in "abc" for index in range(60)]
    addresses = {allocation.addresses[0].range for allocation in given}
    assert 180 == len(addresses)
    assert {"a", "b", "c"} == owners(it, "a") == owners(it, "c")


@pytest.mark.slow
def test_a_newcomer_that_a_decision_missed_starts_again(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A newcomer starts again if it accepted a dead member's proposal and the others decided without it."""
    it = cluster()
    it.form("abcd", make_pool("p", "10.0.0.0/24"))
    it.run(5)
    asked: list[str] = []

    def alone(name: str, send: Send) -> bool:
        told = messages(send)
        if name == "a" and any(isinstance(message, Accept) for message in told):
            asked.append(send.target.host)
        return (
            name == "aa"
            and send.target.host != "a"
            and any(isinstance(message, AdmissionRequest) for message in told)
        )

    it.drop = alone
    it.dies = lambda name: name == "a" and bool(asked)
    it.add("aa", join="a")
    it.run(0.05)
    it.ask("a", ChangePool("q", None, make_pool("q", "10.9.0.0/24")))
    while it.hosts["a"].node is not None:
        it.run(0.001)
    it.run(0.002)
    assert asked == ["aa"]
    it.crash("aa")
    it.drop = lambda _name, _send: False
    it.run(6)
    assert removed(it, "b", "a").removed
    it.start("aa")
    it.run(10)

    assert it.status("aa").ready
    assert ["p"] == [pool.pool.name for pool in it.status("aa").pools]
    assert it.answer("aa", GetDecisionProgress()).electors == it.answer("b", GetDecisionProgress()).electors
