"""The choice of electors."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.decisions.electors import choose_electors, elector_count, electors_to_replace
from weaveipam.core.protocol.values import Birth


def peers(names: str) -> frozenset[Peer]:
    """A member for each letter."""
    return frozenset(Peer(name, 1) for name in names)


@pytest.mark.parametrize(
    ("going", "there", "electors", "replaced"),
    [
        ("d", "abcd", "abc", False),  # it is none
        ("a", "abcd", "abc", True),  # another member takes its place
        ("a", "abc", "abc", False),  # no other member does, and the rest can do without it
        ("ab", "abc", "abc", False),  # one would be left, whom two that are added again could outvote
        ("abc", "abcdef", "abcde", True),  # a new half takes over from an old one
        ("abcdefg", "abcdefghijk", "abcdefg", True),
        ("abcdefg", "abcdefghi", "abcdefg", False),
        ("a", "acde", "abc", False),  # b is missing, and a decision would wait for it
    ],
)
def test_electors_that_will_be_gone_are_replaced(
    going: str, there: str, electors: str, replaced: bool
) -> None:
    """Either others take their places, or the cluster could not decide without them."""
    me = min(peers(there))
    state = AcceptorState.new(me, Birth(b"", tuple(sorted(peers(electors))), ()))
    state = replace(state, config=replace(state.config, electors=tuple(sorted(peers(electors)))))

    assert (peers(going) if replaced else frozenset()) == electors_to_replace(going, state, peers(there))


def test_an_odd_number_of_electors_up_to_seven() -> None:
    """One more elector than an odd number would not help against losses."""
    assert [1, 1, 3, 3, 5, 5, 7, 7] == [elector_count(count) for count in range(1, 9)]


@pytest.mark.parametrize(
    ("current", "members", "retired", "leaving", "chosen"),
    [
        ("c", "abc", "", "", "abc"),  # they stay, and others come
        ("bc", "abcd", "", "", "abc"),
        ("ab", "bcde", "b", "", "cde"),  # no retired one
        ("ab", "bcd", "b", "", "cd"),  # even so that no place is free for it
        ("a", "a", "a", "", "a"),  # there is no other member
        ("a", "abcd", "", "a", "bcd"),
    ],
)
def test_electors_stay_unless_they_retire(
    current: str, members: str, retired: str, leaving: str, chosen: str
) -> None:
    """Daemons whose hosts will be gone soon are chosen last."""
    assert tuple(sorted(peers(chosen))) == choose_electors(
        peers(current), peers(members), peers(retired), leaving
    )


@pytest.mark.parametrize(
    ("current", "members", "away", "chosen"),
    [
        ("abc", "abcd", "a", "bcd"),
        ("abc", "abc", "a", "abc"),  # no other member can take its place
        ("abcde", "abcdef", "de", "abcdf"),
        ("abc", "abcde", "a", "bcd"),  # four members that answer need only three electors
        ("abc", "abcdef", "a", "bcdef"),
    ],
)
def test_electors_that_are_away_are_chosen_last(current: str, members: str, away: str, chosen: str) -> None:
    """The number of electors does not shrink for that."""
    assert tuple(sorted(peers(chosen))) == choose_electors(
        peers(current), peers(members), (), (), peers(away)
    )


def test_a_majority_replaces_electors_while_a_member_is_missing() -> None:
    """The decision does not wait for that member."""
    state = AcceptorState.new(Peer("a", 1), Birth(b"", tuple(sorted(peers("abc"))), ()))
    state = replace(state, config=replace(state.config, by_majority=True))

    assert peers("a") == electors_to_replace("a", state, peers("acde"))


def test_an_elector_is_replaced_if_it_makes_the_majority() -> None:
    """Electors that are away count as lost, also if too few members stay to take all places."""
    state = AcceptorState.new(Peer("c", 1), Birth(b"", tuple(sorted(peers("abcde"))), ()))
    state = replace(state, config=replace(state.config, by_majority=True))

    assert peers("c") == electors_to_replace("c", state, peers("cdef"))
