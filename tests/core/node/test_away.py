"""A node that is down blocks only its own addresses. The tests use the timings of the `lan` preset."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace

import pytest

from ring.address import Family, Range, format_range
from support.cluster import Cluster, messages, pool
from support.mutation import Mutation
from weaveipam.core.decisions.absences import AbsenceWatch
from weaveipam.core.protocol.messages.transfer import Grant, SpaceRequest
from weaveipam.core.protocol.messages.voting import (
    Accept,
    AdmissionRequest,
    ConfigShare,
    Decided,
    Prepare,
    Promise,
)
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Lookup, Want
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.membership import (
    DecisionProgress,
    GetDecisionProgress,
    Leave,
    RemovePeers,
)
from weaveipam.core.protocol.requests.pools import (
    Change,
    ChangeNetwork,
    ChangePool,
    GetNetworks,
    GetPools,
    NetworkChanged,
    PoolChanged,
)
from weaveipam.core.protocol.values import MemberState, Pool, RingId

pytestmark = pytest.mark.slow

RING = RingId("default", Family.V4)
P, Q, R = pool("p", "10.0.0.0/24"), pool("q", "10.9.0.0/24"), pool("r", "10.8.0.0/24")
(ALL,) = P.ranges
FIRST = ALL.range.start
SOON_S = 2.0
"""The longest time for a change that needs no absent member."""
NOTICED_S = 15.0
"""The time after which gossip has detected that a member is down."""
MINUTE_S = 60.0

RESERVED = (Range(FIRST + 240, FIRST + 250),)
TAKING_NOTHING: dict[str, Change] = {
    "network": ChangeNetwork("red", exists=True),
    "pool": ChangePool("q", None, Q),
    "manual pool": ChangePool("q", None, replace(Q, manual=True)),
    "range": ChangePool("p", P, replace(P, ranges=(ALL, *Q.ranges))),
    "labels": ChangePool("p", P, replace(P, labels=(("zone", "x"),))),
    "selector": ChangePool("p", P, replace(P, namespace_selector="team=x")),
    "node limit": ChangePool("p", P, replace(P, node_limit=9)),
    "disabled": ChangePool("p", P, replace(P, disabled=True)),
    "reserved": ChangePool("p", P, replace(P, ranges=(replace(ALL, reserved=RESERVED),))),
}
SHRUNK = pool("p", "10.0.0.128/25")
"""A smaller pool p. Among three daemons, it takes addresses from a and b."""


def formed(names: str, *pools: Pool, more: str = "", seed: int = 1) -> Cluster:
    """A cluster that has settled. The daemons in `more` have joined later, and own nothing at first."""
    it = Cluster(seed)
    it.preset = "lan"
    it.form(names, *(pools or (P,)))
    it.run(5)
    for name in more:
        it.add(name, join=",".join(names))
        it.run(5)
    return it


def switch_off(it: Cluster, names: str, wait_s: float = NOTICED_S) -> None:
    """Stop daemons without warning, and let time pass."""
    for name in names:
        it.crash(name)
    it.run(wait_s)


def restart(it: Cluster, name: str, wait_s: float = 5.0) -> None:
    """Start a daemon from its disk, and let time pass."""
    it.start(name)
    it.run(wait_s)


def is_made(it: Cluster, name: str, change: Change, within_s: float = SOON_S) -> bool:
    """Whether a daemon makes a change in time."""
    return isinstance(it.responses.get(it.ask(name, change, within_s)), PoolChanged | NetworkChanged)


def becomes(it: Cluster, condition: Callable[[], object], within_s: float = MINUTE_S) -> bool:
    """Let time pass until a condition holds, and return whether it did in time."""
    until = it.now + within_s
    while not condition() and it.now < until:
        it.run(0.5)
    return bool(condition())


def progress(it: Cluster, name: str, *about: str) -> DecisionProgress:
    """Returns a daemon's response about the progress of decisions, and of the removal of some members."""
    answer = it.answer(name, GetDecisionProgress(about))
    assert isinstance(answer, DecisionProgress), answer
    return answer


def electors(it: Cluster, name: str) -> str:
    """The names of the electors, as a daemon knows them."""
    return "".join(elector.name for elector in progress(it, name).electors)


def pools(it: Cluster, name: str) -> list[Pool]:
    """The pools that a daemon knows."""
    return [use.pool for use in it.answer(name, GetPools()).pools]


def owners(it: Cluster, name: str) -> set[str]:
    """The names of the owners of addresses, as a daemon knows them."""
    return {run.owner.name for run in it.ring(name, RING).runs}


def withheld(it: Cluster, names: str) -> int:
    """How many addresses some daemons keep free for a decision."""
    return sum(use.withheld for name in names for use in it.answer(name, GetPools()).pools)


def agree(it: Cluster, names: str) -> bool:
    """Whether some daemons know the same decisions, networks, pools and owners."""
    views = [
        (
            progress(it, name).number,
            [network.name for network in it.answer(name, GetNetworks()).networks],
            pools(it, name),
            it.ring(name, RING).runs,
        )
        for name in names
    ]
    return all(view == views[0] for view in views)


def problems(it: Cluster, names: str) -> list[str]:
    """The findings of the checks of some daemons."""
    return [problem.detail for name in names for problem in it.answer(name, GetCheck()).problems]


def exhaust(it: Cluster, names: str, name_of_pool: str = "p") -> list[int]:
    """Allocate all addresses of a pool at some daemons in turn, and return them sorted."""
    found: list[int] = []
    while True:
        key = f"{name_of_pool}{len(found)}"
        request = Allocate(key, wants=(Want(pools=(name_of_pool,)),))
        answer = it.answer(names[len(found) % len(names)], request, MINUTE_S)
        if not isinstance(answer, Allocated):
            return sorted(found)
        found.append(answer.allocation.addresses[0].range.start)


def addresses(of: Pool) -> list[int]:
    """All addresses of a pool."""
    return [address for part in of.ranges for address in range(part.range.start, part.range.stop)]


def remove(it: Cluster, at: str, names: str, survivors: Iterable[str] | None = None) -> DecisionProgress:
    """Remove some members once they are known to be dead, and return the progress a moment later."""
    becomes(it, lambda: all(it.states(at).get(name) is MemberState.DEAD for name in names))
    it.ask(at, RemovePeers(tuple(names), survivors=None if survivors is None else tuple(survivors)), SOON_S)
    return progress(it, at, *names)


def ballots(it: Cluster, seconds: float) -> int:
    """Let time pass, and return how many ballots begin meanwhile."""
    it.sent.clear()
    it.run(seconds)
    sent = (message for _, send in it.sent for message in messages(send))
    return len({(message.number, message.ballot) for message in sent if isinstance(message, Prepare)})


# Changes that take no address


@pytest.mark.parametrize("off_s", [0.0, NOTICED_S])
@pytest.mark.parametrize("change", TAKING_NOTHING)
def test_a_change_that_takes_no_address_is_made_at_once(change: str, off_s: float) -> None:
    """
    A change that takes no address is made immediately, even before gossip detects that a node is down.

    The node learns of the change when it is back, and keeps its identity.
    """
    it = formed("abc")
    held, identity = it.allocate("c", "mine"), it.status("c").peer
    switch_off(it, "c", off_s)
    assert is_made(it, "a", TAKING_NOTHING[change])
    assert agree(it, "ab")
    restart(it, "c")

    assert agree(it, "abc")
    assert identity == it.status("c").peer
    assert held == it.answer("c", Lookup(key="mine")).allocation
    assert [] == problems(it, "abc")


@pytest.mark.parametrize(("off", "proposer"), [("a", "b"), ("a", "d"), ("d", "c")])
def test_any_member_makes_changes_without_any_other(off: str, proposer: str) -> None:
    """
    Any member can create a pool while any other is down.

    The absent member gets no share of the pool, so all its addresses can be allocated.
    """
    it = formed("abc", more="d")
    small = replace(pool("q", "10.9.0.0/28"), manual=True)
    switch_off(it, off, 0.0)

    assert is_made(it, proposer, ChangePool("q", None, small))
    assert addresses(small) == exhaust(it, "abcd".replace(off, ""), "q")


def test_only_the_first_change_waits_for_a_silent_member() -> None:
    """Only the first change waits for an unresponsive member, or a hundred new pools would take a minute."""
    it = formed("abc")
    switch_off(it, "c", 0.0)
    assert is_made(it, "a", ChangePool("q", None, Q), 1.0)

    assert is_made(it, "a", ChangePool("r", None, R), 0.1)


def test_a_minority_decides_nothing() -> None:
    """A minority rejects a change, naming the missing electors, and the change is not made later."""
    it = formed("abc")
    it.cut = {"c"}
    refusal = it.answer("c", ChangePool("q", None, Q, wait_s=3))
    assert is_made(it, "a", ChangePool("r", None, R))
    it.cut = set()
    it.run(MINUTE_S)

    assert isinstance(refusal, Refusal)
    assert "waiting for a, b" in refusal.detail
    assert agree(it, "abc")
    assert [P, R] == pools(it, "c")


@pytest.mark.parametrize("seed", range(1, 9))
def test_two_proposers_make_their_changes_at_once(seed: int) -> None:
    """Two proposers make their changes promptly, although each needs the other's promise."""
    it = formed("abc", seed=seed)
    switch_off(it, "c", 0.0 if seed % 2 else NOTICED_S)
    asked = [it.ask(name, ChangePool(new.name, None, new)) for name, new in (("a", Q), ("b", R))]
    it.run(SOON_S)

    assert [PoolChanged(Q), PoolChanged(R)] == [it.responses.get(number) for number in asked]
    assert agree(it, "ab")


def test_a_change_is_finished_without_its_proposer() -> None:
    """The other members finish a change that a majority accepted, even if only its dead proposer knew."""
    it = formed("abc")
    it.lose(Decided)
    assert is_made(it, "c", ChangePool("q", None, Q), 0.01)
    it.crash("c")
    it.lose()

    assert becomes(it, lambda: [P, Q] == pools(it, "a") == pools(it, "b"))
    restart(it, "c")
    assert agree(it, "abc")


def test_a_vote_that_was_not_decided_is_dropped() -> None:
    """A returning member drops its vote if the others have made another decision with the same number."""
    it = formed("abc")
    it.lose(Accept)
    it.ask("c", ChangePool("q", None, Q), 0.1)
    switch_off(it, "c", 0.0)
    it.lose()
    assert is_made(it, "a", ChangePool("r", None, R))
    restart(it, "c")

    assert agree(it, "abc")
    assert [P, R] == pools(it, "c")


# Changes that take addresses


@pytest.mark.parametrize("off_s", [0.0, NOTICED_S])
def test_a_pool_loses_addresses_of_present_members_at_once(off_s: float) -> None:
    """Shrinking or deleting a pool succeeds immediately if only reachable members own the addresses."""
    it, small = formed("abc"), pool("q", "10.9.0.0/26")  # a larger one is divided among all three
    it.lose(SpaceRequest, of="c")
    assert is_made(it, "a", ChangePool("q", None, small))
    switch_off(it, "c", off_s)
    it.lose()

    assert is_made(it, "b", ChangePool("p", P, SHRUNK))
    assert is_made(it, "b", ChangePool("q", small, None))
    restart(it, "c")
    assert agree(it, "abc")
    assert addresses(SHRUNK) == exhaust(it, "abc")


@pytest.mark.parametrize(("inner", "is_free"), [("10.0.0.0/28", True), ("10.0.0.240/28", False)])
def test_a_nested_pool_needs_only_its_owner(inner: str, is_free: bool) -> None:
    """Creating a nested pool needs only the owner of the addresses that the outer pool loses."""
    it = formed("abc", replace(P, kind="aggregate"))
    switch_off(it, "c")

    assert is_free == is_made(it, "b", ChangePool("q", None, replace(pool("q", inner), kind="pool")))


@pytest.mark.parametrize("off_s", [0.0, NOTICED_S])
def test_a_change_names_the_absent_owner_and_its_addresses(off_s: float) -> None:
    """A waiting change names the absent owner and its addresses. All other addresses can be allocated."""
    it = formed("abc")
    (run,) = [run for run in it.ring("a", RING).runs if run.owner.name == "c"]
    switch_off(it, "c", off_s)
    number = it.ask("a", ChangePool("p", P, None, wait_s=4), SOON_S)
    view = progress(it, "a")
    assert 0 == withheld(it, "ab")
    it.run(SOON_S)

    refusal = it.responses[number]
    assert Reason.NOT_READY is refusal.reason
    assert ("c",) == view.awaited
    for text in (view.detail, refusal.detail):
        assert format_range(Family.V4, Range(run.start, run.stop)) in text
    assert refusal.detail.endswith(("run weaveipam peer remove c", "if this persists, run weaveipam check"))


@pytest.mark.parametrize("off_s", [0.0, NOTICED_S])
@pytest.mark.parametrize("is_back", [True, False])
def test_a_waiting_change_lets_others_pass(off_s: float, is_back: bool) -> None:
    """A waiting change lets other changes pass, and continues when the owner is back or removed."""
    it = formed("abc")
    switch_off(it, "c", off_s)
    number = it.ask("a", ChangePool("p", P, None, wait_s=600))
    assert is_made(it, "a", ChangePool("q", None, Q))
    assert is_made(it, "b", ChangePool("r", None, R))
    it.run(NOTICED_S)
    assert 0 == ballots(it, MINUTE_S)
    assert number not in it.responses
    if is_back:
        it.start("c")
    else:
        remove(it, "b", "c")
    it.run(SOON_S)

    assert PoolChanged(None) == it.responses[number]


def test_a_waiting_change_is_refused_if_the_owner_uses_the_addresses() -> None:
    """A waiting change is rejected if the isolated owner allocates one of its addresses meanwhile."""
    it = formed("abc")
    it.cut = {"c"}
    number = it.ask("a", ChangePool("p", P, None, wait_s=600), NOTICED_S)
    it.allocate("c", "late")
    it.cut = set()

    assert becomes(it, lambda: number in it.responses)
    assert "at c by late" in it.responses[number].detail


def test_addresses_of_a_closed_member_stay_in_their_pool() -> None:
    """A closed member's addresses stay in their pool, as it may have granted some to the absent member."""
    it = formed("abcde")
    switch_off(it, "ae")
    remove(it, "b", "a")
    refusal = it.answer("b", ChangePool("p", P, pool("p", "10.0.0.128/25"), wait_s=3))

    assert isinstance(refusal, Refusal)
    assert "e is not responding" in refusal.detail


def test_a_change_waits_quietly_for_a_grant_of_an_absent_member() -> None:
    """
    A change waits, with few ballots, for the missing grant of a member that went down while leaving.

    That grant may have contained allocations.
    """
    it = formed("abc")
    it.allocate("c", "disk", Allocate("disk", durable=True))
    it.lose(Grant, of="c")
    it.ask("c", Leave(), 5.0)
    switch_off(it, "c")
    assert {"a", "b"} == owners(it, "a")
    number = it.ask("a", ChangePool("p", P, None, wait_s=30), 5.0)

    assert ballots(it, 20) <= 10
    assert is_made(it, "a", ChangePool("q", None, Q))
    it.run(5)
    assert "c is not responding" in it.responses[number].detail
    assert 0 == withheld(it, "ab")


@pytest.mark.parametrize("off_s", [0.0, MINUTE_S])
def test_a_minority_withholds_no_addresses(off_s: float) -> None:
    """A minority withholds no addresses, because it could not make the decision that frees them again."""
    it = formed("abc")
    switch_off(it, "bc", off_s)
    smaller = replace(P, ranges=(replace(ALL, range=Range(FIRST + 64, ALL.range.stop)),))
    refusal = it.answer("a", ChangePool("p", P, smaller, wait_s=3))

    assert isinstance(refusal, Refusal)
    assert "b, c" in refusal.detail
    assert 0 == withheld(it, "a")


def test_a_member_that_has_missed_an_exclusion_does_not_give_the_addresses_out() -> None:
    """
    A member that has missed an exclusion does not allocate the excluded addresses.

    Their owner leaves, and transfers them to that member before it has the configuration.
    """
    small, excluded = pool("p", "10.0.0.0/26"), Range(FIRST + 8, FIRST + 12)
    without = replace(small, ranges=(replace(small.ranges[0], excluded=(excluded,)),))
    it = formed("abc", small)
    it.cut = {"c"}
    assert is_made(it, "a", ChangePool("p", small, without))
    it.lose(ConfigShare)
    it.cut = set()
    for name in "ba":
        it.ask(name, Leave(), 10.0)
    assert [] == [address for address in exhaust(it, "c") if address in excluded]
    it.lose()
    it.run(MINUTE_S)

    assert [address for address in addresses(small) if address not in excluded] == exhaust(it, "c")


def test_a_member_learns_of_a_pool_that_was_deleted_and_created_again() -> None:
    """A member that missed the deletion and re-creation of a pool learns the new owners of the same pool."""
    it = formed("abc")
    small = pool("q", "10.9.0.0/28")
    it.lose(SpaceRequest, of="c")
    assert is_made(it, "a", ChangePool("q", None, small))
    switch_off(it, "c")
    it.lose()
    assert is_made(it, "a", ChangePool("q", small, None))
    assert is_made(it, "b", ChangePool("q", None, small))
    restart(it, "c")

    assert agree(it, "abc")
    assert addresses(small) == exhaust(it, "cab", "q")


# Electors


@pytest.mark.parametrize("seed", range(1, 9))
@pytest.mark.parametrize("off", "ac")
def test_an_absent_elector_is_replaced_within_a_minute(off: str, seed: int) -> None:
    """An absent elector is replaced within a minute, so admission survives the loss of a second elector."""
    it = formed("abc", more="d", seed=seed)
    assert "abc" == electors(it, "d")
    switch_off(it, off, MINUTE_S)
    assert "abcd".replace(off, "") == electors(it, "d")
    switch_off(it, "b", 0.0)
    it.add("e", join="d")
    it.run(NOTICED_S)

    assert it.status("e").ready


def test_a_restarted_elector_stays() -> None:
    """Restarting an elector causes no decision."""
    it = formed("abc", more="d")
    before = progress(it, "a")
    switch_off(it, "c", 10.0)
    restart(it, "c", MINUTE_S)

    assert before == progress(it, "a")


def test_an_elector_is_replaced_by_a_member_that_the_first_one_has_not_admitted() -> None:
    """
    An elector can be replaced by a member that the first elector has not admitted.

    A member is only guaranteed to be on the rosters of a majority of the electors.
    """
    it = formed("abc")
    it.drop = lambda _name, send: send.target.host == "a" and AdmissionRequest in map(type, messages(send))
    it.add("d", join="b")
    it.run(5)
    switch_off(it, "c", MINUTE_S)

    assert "abd" == electors(it, "d")


def test_all_members_are_replaced_and_none_is_removed() -> None:
    """All members can be replaced without a removal, each powered off a minute after a new one has joined."""
    it = formed("abc")
    for old, new, known in zip("abc", "def", "bcd", strict=True):
        it.add(new, join=known)
        it.run(5)
        assert it.status(new).ready
        switch_off(it, old, MINUTE_S)

    assert "def" == electors(it, "f")
    assert is_made(it, "f", ChangePool("q", None, Q))


# Removals


def test_nothing_waits_behind_a_removal() -> None:
    """A pending removal blocks nothing, and frees its addresses as soon as the absent member is back."""
    it = formed("abcde")
    switch_off(it, "de")
    view = remove(it, "a", "e")
    assert (["e"], (), ("d",)) == ([peer.name for peer in view.fenced], view.removed, view.awaited)
    assert is_made(it, "a", ChangePool("q", None, Q))
    assert is_made(it, "b", ChangePool("r", None, R))
    it.add("f", join="a")
    it.run(5)
    it.allocate("f", "k")
    assert "e" in owners(it, "f")
    it.start("d")

    assert becomes(it, lambda: progress(it, "d", "e").removed, 30.0)
    assert "e" not in owners(it, "d")
    assert becomes(it, lambda: agree(it, "abcdf"), 5.0)


def test_the_removal_of_the_absent_member_frees_all_addresses() -> None:
    """Removing the absent member too frees the addresses of both members in one decision."""
    it = formed("abcde")
    switch_off(it, "de")
    remove(it, "a", "e")
    remove(it, "b", "d")

    assert ["d", "e"] == [peer.name for peer in progress(it, "c", "d", "e").removed]
    it.run(MINUTE_S)
    assert addresses(P) == exhaust(it, "abc")


def test_a_grant_of_a_closed_member_to_an_absent_one_counts() -> None:
    """
    A closed member's grant to an absent member counts.

    No other member has heard of the grant, and the receiver uses the addresses.
    """
    it = formed("abcde", pool("p", "10.0.0.0/26"))
    it.cut = {"d", "e"}
    it.run(NOTICED_S)
    used = {it.allocate("d", f"k{number}").addresses[0].range.start for number in range(20)}
    switch_off(it, "e", 0.0)
    remove(it, "a", "e")
    it.run(MINUTE_S)
    it.cut = set()
    assert becomes(it, lambda: progress(it, "a", "e").removed)
    it.run(MINUTE_S)

    assert addresses(pool("p", "10.0.0.0/26")) == sorted((*used, *exhaust(it, "abc")))


@pytest.fixture
def without_marks() -> Iterator[None]:
    """Prolongs the time before a member is marked as absent, during which removals wait for it."""
    with Mutation(AbsenceWatch.count, "checks >= required_checks", "False").applied():
        yield


@pytest.mark.usefixtures("without_marks")
def test_each_member_knows_a_closed_identity() -> None:
    """
    A repeated removal can name a closed identity at any daemon.

    This holds even if the identity owns nothing, and the two have never met.
    """
    it = formed("abcde", pool("p", "10.0.0.0/30"), more="f")
    identity = it.status("f").peer
    switch_off(it, "ef")
    remove(it, "a", "f")
    restart(it, "f", NOTICED_S)
    it.add("g", join="a")
    it.run(NOTICED_S)

    assert (identity,) == progress(it, "g").closed
    assert isinstance(it.answer("g", RemovePeers((str(identity),))), DecisionProgress)


@pytest.mark.usefixtures("without_marks")
def test_a_daemon_knows_the_identities_that_its_removal_waits_for() -> None:
    """A daemon knows the identities that its removal waits for, even from the electors' rosters alone."""
    it = formed("abcde", pool("p", "10.0.0.0/30"), more="f")
    identity = str(it.status("f").peer)
    it.lose_disk("f")
    restart(it, "f", NOTICED_S)
    it.add("g", join="a")
    it.run(NOTICED_S)
    switch_off(it, "e")
    it.ask("g", RemovePeers(("e",)), wait_s=3)

    assert identity in progress(it, "g").awaited
    assert isinstance(it.answer("g", RemovePeers(("e", identity))), DecisionProgress)


def test_a_closed_daemon_comes_back_with_a_new_identity() -> None:
    """
    A closed daemon returns with a new identity and serves immediately.

    It keeps its allocations when the addresses of its former identity are freed.
    """
    it = formed("abcde")
    held, identity = it.allocate("e", "mine"), it.status("e").peer
    switch_off(it, "de")
    remove(it, "a", "e")
    restart(it, "e", NOTICED_S)
    assert it.status("e").peer > identity
    fresh = it.allocate("e", "fresh")
    assert (identity,) == progress(it, "e").fenced
    it.start("d")
    assert becomes(it, lambda: (identity,) == progress(it, "a", "e").removed)
    it.run(MINUTE_S)

    assert held == it.answer("e", Lookup(key="mine")).allocation
    used = [allocation.addresses[0].range.start for allocation in (held, fresh)]
    assert addresses(P) == sorted((*used, *exhaust(it, "abcde")))


def test_a_member_leaves_while_another_one_is_away() -> None:
    """A member can leave while another is down, because its addresses are transferred without a decision."""
    it = formed("abcde")
    switch_off(it, "e")
    it.ask("d", Leave())

    assert becomes(it, lambda: "d" in it.ended, NOTICED_S)
    assert {*"abce"} == owners(it, "a")
    assert becomes(it, lambda: "d" not in electors(it, "a"))


def test_lost_electors_come_back_with_later_decisions() -> None:
    """Lost electors that return with later decisions take new identities, and their decisions are void."""
    it = formed("abc", more="d")
    survivors = [it.status(name).peer for name in "cd"]
    it.cut = {"c", "d"}
    it.run(NOTICED_S)
    assert is_made(it, "a", ChangePool("q", None, Q))
    assert is_made(it, "a", ChangePool("r", None, R))
    switch_off(it, "ab")
    assert not remove(it, "c", "ab").removed
    assert 2 == len(remove(it, "c", "ab", survivors="cd").removed)
    other = pool("s", "10.9.0.0/25")
    assert is_made(it, "d", ChangePool("s", None, other))
    it.cut = set()
    for name in "ab":
        it.start(name)
    it.run(MINUTE_S)

    assert survivors == [it.status(name).peer for name in "cd"]
    assert agree(it, "abcd")
    assert [P, other] == pools(it, "a")
    assert addresses(other) == exhaust(it, "abcd", "s")
    assert addresses(P) == exhaust(it, "abcd")


# Releases


def test_a_majority_decides_once_all_daemons_of_0_1_are_back() -> None:
    """Changes need all members until every daemon upgraded from 0.1.0 is back, and then only a majority."""
    it = formed("abc")
    it.upgrade_from_0_1()
    switch_off(it, "c")
    assert not is_made(it, "a", ChangePool("q", None, Q, wait_s=1))
    restart(it, "c", 30.0)
    switch_off(it, "b", 0.0)

    assert is_made(it, "c", ChangePool("q", None, Q))


def test_a_new_cluster_never_needs_all_members() -> None:
    """
    A new cluster decides without a seed that went down right after it replied to the founder.

    The seed keeps its identity when it is back.
    """
    it = Cluster()
    it.form("abc", P)
    while "cluster-joined" not in it.events("a"):
        it.run(0.0002)
    switch_off(it, "c")

    assert is_made(it, "a", ChangePool("q", None, Q))
    restart(it, "c")
    assert agree(it, "abc")
    assert "next-life" not in it.events()


# Rest


def bytes_per_s(it: Cluster, seconds: float) -> float:
    """Let time pass, and return what a running daemon sends in a second."""
    it.sent.clear()
    it.run(seconds)
    running = sum(host.node is not None for host in it.hosts.values())
    return sum(len(send.packet) for _, send in it.sent) / seconds / running


@pytest.mark.parametrize(("more", "waiting"), [("", "nothing"), ("", "removal"), ("f", "change")])
def test_a_cluster_rests_while_nodes_are_off(more: str, waiting: str) -> None:
    """While nodes are down, the cluster begins no ballots and sends little, even if a client keeps asking."""
    it = formed("abcde", more=more)
    switch_off(it, "de")
    if waiting == "change":
        it.ask("a", ChangePool("p", P, None, wait_s=3600))
    it.run(MINUTE_S)
    for _ in range(3 if waiting == "removal" else 0):
        assert not remove(it, "b", "e").removed
    it.run(MINUTE_S)
    number, early = progress(it, "a").number, bytes_per_s(it, MINUTE_S)
    for _ in range(2):
        if waiting == "removal":
            it.ask("b", RemovePeers(("e",)))
        assert 0 == ballots(it, MINUTE_S)

    assert number == progress(it, "a").number
    assert bytes_per_s(it, MINUTE_S) < min(256, 1.2 * early)


def test_no_series_of_decisions_waits_for_a_silent_member() -> None:
    """A series of decisions does not wait for a member that seems alive but whose promises are lost."""
    it = formed("abcde")
    switch_off(it, "e", MINUTE_S)
    before = progress(it, "a").number
    it.lose(Promise, of="d")
    remove(it, "a", "e")
    it.run(MINUTE_S)
    assert MemberState.ALIVE is it.states("a")["d"]
    assert progress(it, "a").number <= before + 2
    it.lose()

    assert becomes(it, lambda: progress(it, "a", "e").removed, 5.0)
