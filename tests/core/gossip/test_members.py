"""Which of two rumours supersedes the other."""

from __future__ import annotations

from dataclasses import replace
from itertools import product
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ring.address import Family
from ring.ring import Peer
from weaveipam.core.gossip.members import GONE_MAX, HINTS_MAX, REFUTATIONS_MAX, Members, supersedes
from weaveipam.core.protocol.messages.membership import FreeHint, Rumour
from weaveipam.core.protocol.values import Endpoint, MemberState

ALIVE, SUSPECT, DEAD, LEFT = MemberState
HERE = Endpoint("192.0.2.1", 6783)
THERE = Endpoint("192.0.2.2", 6783)
ME = Peer("me", 5)
HIM = Peer("him", 5)

RUMOURS = st.builds(
    Rumour,
    st.builds(Peer, st.sampled_from(["a", "b", "me"]), st.integers(4, 6)),
    st.sampled_from([HERE, THERE]),
    st.sampled_from(MemberState),
    st.integers(0, 2),
)

MODEST = settings(max_examples=50, deadline=None)  # a shared machine may be slow now and then


def table() -> Members:
    """The table of a new daemon."""
    return Members(ME, HERE, 0.0)


@pytest.mark.parametrize(("said", "held"), list(product(MemberState, repeat=2)))
@pytest.mark.parametrize("refutation", [0, 1, 2])
def test_refutation_counts_before_state(said: MemberState, held: MemberState, refutation: int) -> None:
    """For one identity the higher refutation supersedes, and at one refutation the higher state."""
    rumour, other = Rumour(HIM, THERE, said, refutation), Rumour(HIM, THERE, held, 1)

    assert ((refutation, said) > (1, held)) == supersedes(rumour, other)


@given(RUMOURS, RUMOURS)
def test_of_two_different_rumours_one_supersedes(one: Rumour, other: Rumour) -> None:
    """Of two rumours about one identity exactly one supersedes the other, unless they are equal."""
    other = replace(other, peer=one.peer)

    assert (one != other) == (supersedes(one, other) != supersedes(other, one))


@given(
    st.lists(RUMOURS, max_size=12).flatmap(
        lambda rumours: st.tuples(st.just(rumours), st.permutations(rumours))
    )
)
@MODEST
def test_the_order_of_arrival_does_not_matter(orders: tuple[list[Rumour], list[Rumour]]) -> None:
    """The same rumours in any order give the same entries of other members."""
    tables = []
    for rumours in orders:
        members = table()
        for rumour in rumours:
            members.hear(rumour, 1.0)
        tables.append([member.rumour() for member in members.all()])

    assert tables[0] == tables[1]
    assert members.alive_count == len(members.alive())


@given(st.lists(RUMOURS, max_size=12))
@MODEST
def test_no_rumour_is_news_twice(told: list[Rumour]) -> None:
    """A repeated rumour changes nothing."""
    members = table()
    for rumour in told:
        members.hear(rumour, 1.0)

    assert [None] * len(told) == [members.hear(rumour, 2.0) for rumour in told]


@given(st.lists(RUMOURS, max_size=12))
@MODEST
def test_wrong_rumours_about_this_daemon_are_refuted(told: list[Rumour]) -> None:
    """A daemon that has not left refutes every other state and endpoint of its identity."""
    members = table()
    for rumour in told:
        members.hear(rumour, 1.0)

    assert (ME, HERE, ALIVE) == (members.me.peer, members.me.endpoint, members.me.state)
    assert not any(supersedes(rumour, members.me.rumour()) for rumour in told if rumour.peer == ME)


def test_a_refutation_is_one_higher_than_the_rumour() -> None:
    """A refutation is one higher than the rumour, and the same rumour is refuted only once."""
    members = table()

    change = members.hear(Rumour(ME, HERE, SUSPECT, 3), 1.0)

    assert change is not None
    assert Rumour(ME, HERE, ALIVE, 4) == change.after.rumour()
    assert members.hear(Rumour(ME, HERE, DEAD, 3), 2.0) is None


def test_a_restart_continues_the_refutations() -> None:
    """A true rumour about this daemon raises its refutation to that of its last process."""
    members = table()

    members.hear(Rumour(ME, HERE, ALIVE, 3), 1.0)

    assert Rumour(ME, HERE, ALIVE, 3) == members.me.rumour()


def test_having_left_is_not_refuted() -> None:
    """A daemon that has left does not refute rumours."""
    members = table()
    members.leave(1.0)

    members.hear(Rumour(ME, HERE, SUSPECT, 2), 2.0)

    assert LEFT is members.me.state


def test_a_later_identity_replaces_the_earlier_one() -> None:
    """When a later identity appears, the earlier one is dead, and rumours about it are ignored."""
    members = table()
    members.hear(Rumour(HIM, THERE, ALIVE, 7), 1.0)

    members.hear(Rumour(Peer("him", 6), HERE, ALIVE, 0), 2.0)

    assert members.hear(Rumour(HIM, THERE, SUSPECT, 9), 3.0) is None
    assert DEAD is members.state_of(HIM)
    assert ALIVE is members.state_of(Peer("him", 6))
    assert members.state_of(Peer("him", 7)) is None
    assert members.state_of(Peer("unheard", 1)) is None


@given(st.permutations([Rumour(HIM, THERE, LEFT, 0), Rumour(Peer("him", 6), THERE, ALIVE, 0)]))
def test_an_earlier_identity_has_left(told: list[Rumour]) -> None:
    """A daemon knows that an earlier identity has left, even if it heard of the next identity first."""
    members = table()
    for rumour in told:
        members.hear(rumour, 1.0)

    assert (LEFT, ALIVE) == (members.state_of(HIM), members.state_of(Peer("him", 6)))
    assert DEAD is members.state_of(Peer("him", 4))


def test_deaths_of_unknown_members_are_not_spread() -> None:
    """A daemon that only hears that an unknown member is dead does not spread it."""
    members = table()
    change = members.hear(Rumour(HIM, THERE, DEAD, 1), 1.0)

    assert change is not None
    assert not change.after.witnessed
    assert members.hear(Rumour(HIM, THERE, ALIVE, 1), 2.0) is None

    for state in (ALIVE, LEFT):
        members.hear(Rumour(HIM, THERE, state, 2), 3.0)
        (member,) = members.all()
        assert member.witnessed
        assert Rumour(HIM, THERE, state, 2) == member.rumour()


def test_dead_members_are_dropped_in_order() -> None:
    """Members that died or left before a given time are dropped with their hints, unless they came back."""
    members = table()
    hints = (FreeHint("default", Family.V4, 9),)
    for at, name in enumerate("abcd"):
        members.hear(Rumour(Peer(name, 1), THERE, ALIVE, 0), at)
        members.note_hints(Peer(name, 1), hints)
        members.hear(Rumour(Peer(name, 1), THERE, LEFT if name == "b" else DEAD, 0), 10.0 + at)
    members.hear(Rumour(Peer("a", 1), THERE, ALIVE, 1), 20.0)
    members.hear(Rumour(Peer("b", 1), THERE, LEFT, 1), 30.0)  # known already, so no later departure

    assert ["c", "d"] == members.dead()
    assert members.forget(10.9) == []
    assert members.forget(12.0) == ["b", "c"]
    assert members.get("b") is None
    assert ["a", "d"] == [member.peer.name for member in members.all()]
    assert members.hints_of(Peer("c", 1)) == ()
    assert members.forget(19.0) == ["d"]
    assert members.forget(1e9) == []


def test_the_number_of_dead_members_is_limited() -> None:
    """If there are too many dead members, the oldest are dropped."""
    members = table()
    for index in range(GONE_MAX + 2):
        members.hear(Rumour(Peer(f"n{index}", 1), THERE, DEAD, 0), 1.0)

    assert members.forget(0.0) == ["n0", "n1"]


def test_a_sample_has_live_and_suspect_members() -> None:
    """A sample consists of distinct live and suspect members, or of all of them if there are few."""
    members = table()
    for index, state in enumerate(MemberState):
        for copy in range(3):
            members.hear(Rumour(Peer(f"n{index}{copy}", 1), THERE, state, 0), 1.0)
    drawn = [frozenset(member.peer.name for member in members.sample(Random(seed), 2)) for seed in range(30)]

    assert {2} == {len(names) for names in drawn}
    assert frozenset.union(*drawn) == {member.peer.name for member in members.sample(Random(1), 9)}
    assert len(members.sample(Random(1), 9)) == 6


def test_lists_of_members_are_sorted() -> None:
    """`alive` has live and suspect members, and `all` has the others too."""
    members = table()
    for name, state in (("z", ALIVE), ("x", SUSPECT), ("y", DEAD), ("b", LEFT)):
        members.hear(Rumour(Peer(name, 1), THERE, state, 0), 1.0)

    assert ["x", "z"] == [member.peer.name for member in members.alive()]
    assert ["b", "x", "y", "z"] == [member.peer.name for member in members.all()]
    assert ["x", "z"] == [member.peer.name for member in members.all() if member.witnessed]
    assert members.get("me") is members.me
    assert members.get("unheard") is None


def test_since_is_the_last_change_of_state_or_identity() -> None:
    """A higher refutation keeps `since`. Another state or identity does not."""
    members = table()
    seen = []
    for now, peer, state, refutation in (
        (1.0, HIM, ALIVE, 0),
        (2.0, HIM, ALIVE, 1),
        (3.0, HIM, SUSPECT, 1),
        (4.0, HIM, SUSPECT, 2),
        (5.0, Peer("him", 6), SUSPECT, 0),
    ):
        members.hear(Rumour(peer, THERE, state, refutation), now)
        member = members.get("him")
        assert member is not None
        seen.append(member.since)

    assert [1.0, 1.0, 3.0, 3.0, 5.0] == seen


def test_a_refutation_above_the_limit_is_ignored() -> None:
    """A rumour with a refutation above the limit is ignored, because no higher one would fit in a packet."""
    members = table()

    assert members.hear(Rumour(ME, HERE, DEAD, REFUTATIONS_MAX + 1), 1.0) is None
    assert members.hear(Rumour(HIM, HERE, ALIVE, REFUTATIONS_MAX + 1), 1.0) is None
    assert members.all() == ()


def test_hints_are_of_one_identity() -> None:
    """Hints are stored for one identity, and only if it is known."""
    members = table()
    hints = (FreeHint("default", Family.V4, 9),)
    members.note_hints(HIM, hints)

    assert members.hints_of(HIM) == ()

    members.hear(Rumour(HIM, THERE, ALIVE, 0), 1.0)
    members.note_hints(HIM, hints)

    assert hints == members.hints_of(HIM)
    assert members.hints_of(Peer("him", 6)) == ()

    members.hear(Rumour(Peer("him", 6), THERE, ALIVE, 0), 2.0)

    assert members.hints_of(HIM) == ()
    assert members.hints_of(Peer("him", 6)) == ()


def test_the_number_of_hints_is_limited() -> None:
    """No more hints are stored than fit into a datagram."""
    members = table()
    members.hear(Rumour(HIM, THERE, ALIVE, 0), 0.0)
    hints = tuple(FreeHint(f"p{number}", Family.V4, 1) for number in range(HINTS_MAX + 5))
    members.note_hints(HIM, hints)

    assert members.hints_of(HIM) == hints[:HINTS_MAX]
