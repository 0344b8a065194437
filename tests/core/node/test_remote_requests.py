"""Any daemon serves queries about the whole cluster."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ring.address import Family, Range
from support.cluster import Cluster, MakeCluster
from weaveipam import __version__
from weaveipam.core.protocol.keys import cluster_name
from weaveipam.core.protocol.messages.remote import RemoteResponse
from weaveipam.core.protocol.records import Lent
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, GetAllocations, Release, Released
from weaveipam.core.protocol.requests.conflicts import Check, ReportPodMismatches
from weaveipam.core.protocol.requests.membership import RemovePeers
from weaveipam.core.protocol.requests.remote import (
    AskMembers,
    ClaimResults,
    Claims,
    ClaimsDone,
    ClaimsRequested,
    GetReport,
    MemberRequest,
    MemberResponses,
    SilentMember,
)
from weaveipam.core.protocol.requests.status import GetMembers
from weaveipam.core.protocol.values import NAMES, Loan, MemberState, Pool, PoolRange, RingId
from weaveipam.core.state.sticky_names import name_address

WEB = (("namespace", "db"), ("pod", "web-0"))


def ask(
    cluster: Cluster, at: str, request: MemberRequest, *names: str, wait_s: float = 2.0
) -> MemberResponses:
    """Returns the members' responses, complete or not."""
    answer = cluster.answer(at, AskMembers(request, names, wait_s))
    assert isinstance(answer, MemberResponses), answer
    return answer


def found(answers: MemberResponses) -> list[tuple[str, str]]:
    """Returns the member and the key of each allocation in some responses."""
    return [
        (answer.peer.name, allocation.key)
        for answer in answers.responses
        for allocation in getattr(answer.response, "allocations", ())
    ]


def query_of(allocation: Any) -> GetAllocations:
    """A request for whatever has the address of an allocation."""
    (given,) = allocation.client_addresses
    return GetAllocations(network="default", address=(given.family, given.range.start))


def test_an_address_is_found_from_any_node(three: Cluster) -> None:
    """An address is found from any node, and only its owner is asked."""
    allocation = three.allocate("a", "k", Allocate("k", labels=WEB, at=1_700_000_000))
    for name in "abc":
        answers = ask(three, name, query_of(allocation))

        assert found(answers) == [("a", "k")]
        assert len(answers.responses) == (1 if name == "a" else 2)
        assert answers.responses[0].response.allocations == (allocation,)  # type: ignore[union-attr]
    assert allocation.since == 1_700_000_000


@pytest.mark.parametrize("query", [GetAllocations(key="k"), GetAllocations(labels=WEB)])
def test_a_key_and_a_pod_are_found_everywhere(three: Cluster, query: GetAllocations) -> None:
    """A lookup of a key or a pod asks all members, because any of them may have it."""
    three.allocate("b", "k", Allocate("k", labels=WEB))
    three.allocate("b", "other")

    assert [found(ask(three, name, query)) for name in "abc"] == [[("b", "k")]] * 3


def test_lost_packets_are_repeated(three: Cluster) -> None:
    """The response is complete even if half of all datagrams are lost."""
    three.allocate("c", "k")
    three.loss = 0.5

    answers = ask(three, "a", GetAllocations(key="k"), wait_s=20)

    assert (found(answers), answers.silent) == ([("c", "k")], ())


@pytest.mark.slow
def test_a_member_without_an_answer_is_named(three: Cluster) -> None:
    """An incomplete response names the unresponsive member and since when. Dead members cause no wait."""
    allocation = three.allocate("c", "k")
    three.crash("c")
    for query in (GetAllocations(key="k"), query_of(allocation)):
        began = three.now
        (silent,) = ask(three, "a", query, wait_s=1.0).silent
        assert (silent.peer.name, three.now - began <= 1.1) == ("c", True)
    three.run(30)
    began = three.now
    (silent,) = ask(three, "a", query).silent

    assert (silent.peer.name, silent.state) == ("c", MemberState.DEAD)
    assert silent.since_s > 10
    assert three.now == pytest.approx(began, abs=0.1)


@pytest.mark.slow
def test_claims_wait_for_a_member_that_seems_dead_for_a_while(three: Cluster) -> None:
    """A restore survives a false verdict on a busy member. A probe without claims does not wait."""
    three.crash("c")
    number = three.submit("a", AskMembers(Claims((b"{}",)), ("c",), 120))
    three.run(30, stop=lambda: three.states("a")["c"] is MemberState.DEAD)
    assert ask(three, "a", Claims(()), "c", wait_s=120).silent

    three.start("c")
    three.run(15)
    (requested,) = (each for _, each in three.notifications if isinstance(each, ClaimsRequested))
    three.answer("c", ClaimsDone(requested, ClaimResults((None,))))
    three.run(1)

    answers = three.responses[number]
    assert isinstance(answers, MemberResponses)
    assert [each.response for each in answers.responses] == [ClaimResults((None,))]


@pytest.mark.slow
def test_an_earlier_identity_is_named(three: Cluster) -> None:
    """
    An earlier identity is listed as unresponsive, because it may have allocations.

    Its downtime is unknown, because a running daemon has its name.
    """
    earlier = three.hosts["c"].peer
    three.lose_disk("c")
    three.start("c")
    three.run(20)

    answers = ask(three, "a", GetAllocations(key="k"))

    assert [answer.peer.name for answer in answers.responses] == ["a", "b", "c"]
    (silent,) = answers.silent
    assert silent == SilentMember(earlier, MemberState.DEAD, 0.0, earlier=True, advice=silent.advice)
    assert silent.advice.endswith(f"run weaveipam peer remove {earlier}")


def test_members_of_which_only_addresses_are_known_are_listed(three: Cluster) -> None:
    """A daemon that was restarted while another one is down knows that one only as an owner."""
    three.crash("c")
    three.crash("a")
    three.start("a")
    three.run(20)

    answer = three.answer("a", AskMembers(None))

    assert [(member.peer.name, member.state) for member in answer.silent] == [
        ("a", MemberState.ALIVE),
        ("b", MemberState.ALIVE),
        ("c", MemberState.DEAD),
    ]


@pytest.mark.slow
def test_a_down_member_is_listed_after_a_restart_until_it_is_removed(three: Cluster) -> None:
    """The member list and the status include a member that gossip no longer knows."""
    *_, before = three.answer("a", GetMembers()).members
    for name in "abc":
        three.crash(name)
    for name in "ab":
        three.start(name)
    three.run(20)

    *_, after = three.answer("a", GetMembers()).members

    assert (after.peer, after.endpoint, after.owned) == (before.peer, before.endpoint, before.owned)
    assert (after.state, after.is_in_gossip) == (MemberState.DEAD, False)
    assert after.seconds_in_state == pytest.approx(20, abs=1)
    assert (three.status("a").members_alive, three.status("a").members_total) == (2, 3)

    three.answer("a", RemovePeers(("c",)))
    three.run(20)

    assert [member.peer.name for member in three.answer("a", GetMembers()).members] == ["a", "b"]
    assert three.status("a").members_total == 2


def test_a_release_is_done_once(three: Cluster) -> None:
    """If the reply to a release is lost, a retry gets the same reply, though the key is already gone."""
    three.allocate("b", "k")
    three.lose(RemoteResponse)
    number = three.ask("a", AskMembers(Release(key="k"), ("b",), wait_s=5.0), wait_s=1.0)
    three.drop = lambda _name, _send: False
    three.run(2)

    (answer,) = three.responses[number].responses
    assert isinstance(answer.response, Released)
    assert [allocation.key for allocation in answer.response.allocations] == ["k"]
    assert found(ask(three, "a", GetAllocations())) == []


def test_a_range_is_listed_by_its_owners(three: Cluster) -> None:
    """Only a range's owners are asked, and each lists exactly the allocations in the range, page by page."""
    for index in range(4):
        three.allocate("b", f"k{index}")
    last = three.allocate("b", "last").client_addresses[0].range
    three.allocate("c", "elsewhere")
    query = GetAllocations(within=(Family.V4, Range(last.start - 2, last.stop)), limit=2)

    first = ask(three, "a", query)
    second = ask(three, "a", replace(query, after=("default", found(first)[-1][1])), "b")

    assert found(first) + found(second) == [("b", "k2"), ("b", "k3"), ("b", "last")]
    assert {answer.peer.name for answer in first.responses} == {"a", "b"}


@pytest.mark.parametrize("is_used", [False, True])
@pytest.mark.parametrize("is_range", [False, True])
def test_an_absent_owner_counts_only_for_names_in_use(three: Cluster, is_used: bool, is_range: bool) -> None:
    """
    An absent owner counts as unresponsive only for names in use.

    A decision takes the unused names from it, and later requests need no decision.
    """
    three.allocate("c", "k", Allocate("k", cluster_wide=True))
    if not is_used:
        three.answer("c", Release(key="k"))
    three.run(2)
    three.crash("c")
    three.run(20)
    query = GetAllocations(within=(Family.V6, NAMES if is_range else name_address(cluster_name("k"))))

    for wait_s in (2.0, 0.2):
        answers = ask(three, "a", query, wait_s=wait_s)
        assert [member.peer.name for member in answers.silent] == ["c"] * is_used


def test_named_members_answer_alone(three: Cluster) -> None:
    """A request for one member's allocations in a range asks no other owner of the range."""
    for name in "abc":
        three.allocate(name, f"key-{name}")
    whole = GetAllocations(within=(Family.V4, Range(0, Family.V4.size)))

    assert found(ask(three, "a", whole, "b")) == [("b", "key-b")]
    assert found(ask(three, "a", whole)) == [("a", "key-a"), ("b", "key-b"), ("c", "key-c")]


@pytest.mark.slow
def test_all_users_of_a_range_are_asked(three: Cluster) -> None:
    """Each owner names a member where one of its addresses is in use, and each of these is asked."""
    for index in range(6):
        three.add(f"node-{index}", join="a")
    three.run(5)
    ring = RingId("default", Family.V4)
    runs = three.ring("a", ring).runs
    half = runs[: len(runs) // 2]
    owners = {run.owner.name: run.start for run in half}
    others = [name for name in three.hosts if name not in owners]
    for (owner, address), user in zip(owners.items(), others, strict=False):
        loan = Loan(ring, Range(address, address + 1), f"key-{user}")
        three.running(owner)._local.lend([Lent(loan, three.hosts[user].peer, 1)], three.now + 60)
    query = GetAllocations(within=(Family.V4, Range(half[0].start, half[-1].stop)))

    asked = {answer.peer.name for answer in ask(three, others[0], query).responses}

    assert len(owners) > 3
    assert asked == {*owners, *others[: len(owners)]}


def test_a_list_has_pages(three: Cluster) -> None:
    """A paged list returns each allocation once, even if others are released meanwhile."""
    for index in range(10):
        three.allocate("b", f"k{index}")
    keys: list[str] = []
    after = None
    while True:
        (answer,) = ask(three, "a", GetAllocations(after=after, limit=3), "b").responses
        page: Any = answer.response
        keys += [allocation.key for allocation in page.allocations]
        if not page.more:
            break
        after = (page.allocations[-1].network, keys[-1])
        three.answer("b", Release(key=keys[0]))

    assert keys == [f"k{index}" for index in range(10)]


def test_an_unknown_member_is_refused(three: Cluster) -> None:
    """A request for an unknown member is rejected, and the refusal suggests a similar name."""
    three.add("node-1", join="a")
    three.run(5)

    answer = three.answer("a", AskMembers(GetAllocations(), ("nod-1",)))

    assert isinstance(answer, Refusal)
    assert (answer.reason, "node-1" in answer.detail) == (Reason.NOT_FOUND, True)


def test_a_refusal_names_its_member(three: Cluster) -> None:
    """If one member rejects a query, the refusal names it, and the other members still respond."""
    answers = ask(three, "a", GetAllocations(pool="nope"))

    assert [answer.response.reason for answer in answers.responses] == ["no-such-pool"] * 3  # type: ignore[union-attr]


def test_an_address_without_owner(three: Cluster) -> None:
    """An address without an owner is not found, and no other member is asked."""
    answers = ask(three, "a", GetAllocations(network="default", address=(Family.V4, 1)))

    assert (found(answers), answers.silent) == ([], ())


def test_vanished_pods_are_in_the_report_of_their_member(three: Cluster) -> None:
    """A member's report lists its latest vanished pods, without the keys that were released since."""
    three.allocate("a", "cni/net/c1/eth0")
    here = three.answer("a", ReportPodMismatches(("cni/net/c1/eth0", "cni/net/c2/eth0")))
    assert isinstance(here, Check)
    (answer,) = [each for each in ask(three, "c", GetReport(check=True)).responses if each.peer.name == "a"]

    assert ["pod-gone"] == [problem.kind for problem in here.problems]
    assert here.problems == answer.response.problems  # type: ignore[union-attr]
    assert Check(()) == three.answer("a", ReportPodMismatches(()))


def test_all_members_report(three: Cluster) -> None:
    """The members' reports add up to the whole pool, and each has the member's version."""
    three.allocate("a", "k")
    three.allocate("b", "l")
    three.answer("b", Release(key="l"))
    reports = [answer.response for answer in ask(three, "c", GetReport(check=True)).responses]

    counts = [count for report in reports for count in report.counts]  # type: ignore[union-attr]
    assert {(count.pool, count.size) for count in counts} == {("p", 256)}
    assert [
        sum(getattr(count, name) for count in counts) for name in ("owned", "used", "cooling", "free")
    ] == [
        *(256, 1, 1),
        254,
    ]
    assert {(report.version, report.state, report.problems) for report in reports} == {  # type: ignore[union-attr]
        (__version__, "ready", ())
    }


def test_reserved_addresses_are_counted(cluster: MakeCluster) -> None:
    """All members know how many addresses of a pool no ordinary request can get."""
    made = cluster()
    part = PoolRange(Family.V4, Range(0, 256), 24, reserved=(Range(0, 200),))
    made.form("ab", Pool("p", "default", (part,)))
    made.run(5)

    reports = [answer.response for answer in ask(made, "a", GetReport()).responses]

    assert [(report.counts[0].size, report.counts[0].reserved) for report in reports] == [(256, 200)] * 2  # type: ignore[union-attr]
