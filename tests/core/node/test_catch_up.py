"""A daemon that has missed a decision catches up before it rejects a request. Timings are those of `lan`."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family, Range
from support.cluster import Cluster, messages, pool
from weaveipam.core.protocol.messages.identity import PresenceQuery
from weaveipam.core.protocol.messages.voting import Accept, ConfigShare, Decided, Prepare
from weaveipam.core.protocol.requests import Reason, Refusal, Request
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Lookup, Release, Want
from weaveipam.core.protocol.requests.pools import (
    Change,
    ChangeNetwork,
    ChangePool,
    GetPools,
    NetworkChanged,
    PoolChanged,
)
from weaveipam.core.protocol.values import Preallocation

pytestmark = pytest.mark.slow

P, Q, RED = pool("p", "10.0.0.0/29"), pool("q", "10.9.0.0/24"), pool("r", "10.8.0.0/24", "red")
NEW = Q.ranges[0].range.start + 5
CREATE = ChangePool("q", None, Q)
WIDEN = ChangePool("p", P, replace(P, ranges=(*P.ranges, *Q.ranges)))
FROM_Q = Allocate("k", wants=(Want(pools=("q",)),))
TYPO = Allocate("k", wants=(Want(pools=("qq",)),))
CLAIM = Allocate("k", wants=(Want(Family.V4, within=(Range(NEW, NEW + 1),)),))


def formed() -> Cluster:
    """The electors a, b and c, and the member d."""
    it = Cluster()
    it.preset = "lan"
    it.form("abc", P)
    it.run(5)
    it.add("d", join="a,b,c")
    it.run(10)
    return it


def decide_without(it: Cluster, name: str, *changes: Change) -> None:
    """Make changes at a, of which one daemon hears nothing."""
    it.cut = {name}
    for change in changes:
        assert isinstance(it.answer("a", change), PoolChanged | NetworkChanged)
    it.cut = set()


@pytest.mark.parametrize("behind", "cd")
@pytest.mark.parametrize(
    ("changes", "request_"),
    [
        ([CREATE], FROM_Q),
        ([ChangeNetwork("red", exists=True), ChangePool("r", None, RED)], Allocate("k", "red")),
        ([WIDEN], CLAIM),
    ],
    ids=["pool", "network", "range"],
)
def test_what_was_just_created_elsewhere_serves(
    changes: list[Change], request_: Allocate, behind: str
) -> None:
    """A daemon, elector or not, serves a request that depends on a change just made at another daemon."""
    it = formed()
    decide_without(it, behind, *changes)

    assert isinstance(it.answer(behind, request_), Allocated)


def test_a_full_pool_that_was_just_widened_serves() -> None:
    """
    A daemon allocates from a full pool that was just widened elsewhere.

    A refusal that follows a search among the members also waits for the catch-up.
    """
    it = formed()
    for index in range(8):
        it.allocate("c", f"pod-{index}")
    it.run(5)
    decide_without(it, "c", WIDEN)

    assert Q.ranges[0].range.covers(it.allocate("c", "k").client_addresses[0].range)


def test_an_address_that_was_just_kept_for_another_name_serves_that_name() -> None:
    """A daemon that still keeps an address for an earlier name catches up, and serves it to the new name."""
    old, new = (replace(Q, preallocations=(Preallocation(name, Family.V4, NEW),)) for name in ("old", "new"))
    it = formed()
    it.answer("a", ChangePool("q", None, old))
    it.run(5)
    decide_without(it, "c", ChangePool("q", old, new))

    assert isinstance(it.answer("c", replace(CLAIM, name="new")), Allocated)


@pytest.mark.parametrize(
    ("made", "request_", "names"),
    [
        (CREATE, ChangePool("q", Q, replace(Q, disabled=True)), ["p", "q"]),
        (ChangeNetwork("red", exists=True), ChangePool("r", None, RED), ["p", "r"]),
        (CREATE, GetPools(wait_s=8), ["p", "q"]),
    ],
)
def test_changes_follow_those_made_elsewhere(made: Change, request_: Request, names: list[str]) -> None:
    """A change, or a pool listing that may wait, takes changes made at other daemons into account."""
    it = formed()
    decide_without(it, "c", made)

    assert not isinstance(it.answer("c", request_), Refusal)
    assert names == [use.pool.name for use in it.answer("c", GetPools()).pools]


def test_a_network_that_was_just_created_elsewhere_is_deleted() -> None:
    """A daemon really deletes a network that was just created elsewhere, instead of assuming it is gone."""
    it = formed()
    decide_without(it, "c", ChangeNetwork("red", exists=True))
    it.answer("c", ChangeNetwork("red", exists=False))
    it.run(5)

    assert Reason.NOT_FOUND is it.answer("a", ChangePool("r", None, RED)).reason


def test_an_elector_that_has_only_accepted_the_decision_is_no_proof() -> None:
    """A daemon catches up even if no elector in the first majority knows that the decision is complete."""
    it = formed()
    it.drop = lambda name, send: (
        name == "a"
        and any(
            isinstance(message, Decided | ConfigShare)
            or (send.target.host == "c" and isinstance(message, Prepare | Accept))
            for message in messages(send)
        )
    )
    it.answer("a", CREATE)
    number = it.ask("c", FROM_Q, 0.2)
    it.drop = lambda _name, _send: False
    it.run(3)

    assert isinstance(it.responses[number], Allocated)


@pytest.mark.parametrize(
    ("cut", "since_s", "limit_s"),
    [("", 0, 0.1), ("a", 0, 0.1), ("c", 0, 2.1), ("c", 60, 0.6), ("ab", 60, 0.6)],
)
def test_a_typo_is_refused_quickly(cut: str, since_s: float, limit_s: float) -> None:
    """A request with a typo is rejected quickly, even if the daemon or some electors are isolated."""
    it = formed()
    it.cut = set(cut)
    it.run(since_s)
    number = it.ask("c", replace(TYPO, wait_s=60), limit_s)

    assert Reason.NO_SUCH_POOL is it.responses[number].reason


def test_other_requests_do_not_wait() -> None:
    """Requests do not wait for a catch-up if the daemon can serve them, or if they must not wait."""
    it = formed()
    it.cut = {"c"}

    assert isinstance(it.responses[it.ask("c", Allocate("k"))], Allocated)
    assert Reason.NO_SUCH_POOL is it.responses[it.ask("c", replace(TYPO, key="l", wait_s=0))].reason


@pytest.mark.parametrize("cancels", [False, True])
def test_a_request_that_has_ended_allocates_nothing_later(*, cancels: bool) -> None:
    """A waiting request allocates nothing after its key was released or its client has disconnected."""
    it = formed()
    decide_without(it, "c", CREATE)
    number = it.ask("c", FROM_Q)
    if cancels:
        it.cancel("c", number)
    else:
        it.ask("c", Release(key="k"))
    it.run(5)

    assert cancels != (number in it.responses)
    assert Reason.NOT_FOUND is it.answer("c", Lookup(key="k")).reason


@pytest.mark.parametrize("wait_s", [0.0, 5.0])
@pytest.mark.parametrize("behind", "cd")
def test_a_change_that_seems_made_needs_a_quorum(behind: str, wait_s: float) -> None:
    """A deletion that seems done needs a quorum, because the daemon may have missed the pool's creation."""
    it = formed()
    decide_without(it, behind, CREATE)
    it.cut = {behind}

    answer = it.answer(behind, ChangePool("q", None, None, wait_s=wait_s))

    assert isinstance(answer, Refusal)
    assert answer.reason is Reason.NOT_READY
    assert "no response from a" in answer.detail


@pytest.mark.parametrize("wait_s", [0.0, 5.0])
def test_a_quorum_confirms_a_repeated_change(wait_s: float) -> None:
    """A quorum confirms a repeated change in one round trip, even if one elector is down."""
    it = formed()
    it.answer("d", CREATE)
    it.crash("a")

    assert it.answer("d", replace(CREATE, wait_s=wait_s), 0.5) == it.answer("b", CREATE, 0.5)
    assert isinstance(it.answer("d", replace(CREATE, wait_s=wait_s), 0.5), PoolChanged)


def test_a_change_that_another_proposer_has_completed_succeeds() -> None:
    """A daemon whose own ballot had a quorum confirms its change without asking the electors again."""
    it = formed()
    it.lose(Accept, PresenceQuery, of="c")
    number = it.ask("c", replace(CREATE, wait_s=5), 0.1)
    it.answer("a", ChangeNetwork("red", exists=True))
    it.run(10)

    assert [use.pool.name for use in it.answer("a", GetPools()).pools] == ["p", "q"]
    assert isinstance(it.responses[number], PoolChanged)


def test_an_earlier_ballot_does_not_confirm_a_change() -> None:
    """A ballot from before a request does not show that the daemon has missed no decision since."""
    it = formed()
    it.answer("c", ChangeNetwork("red", exists=True))
    it.lose(Prepare, PresenceQuery, of="c")
    number = it.ask("c", replace(CREATE, wait_s=5), 0.1)
    it.answer("a", CREATE)
    it.run(10)

    assert "not confirmed" in it.responses[number].detail
