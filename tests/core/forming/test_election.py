"""Which daemon forms a cluster with `consensus`. `tests/core/node/test_forming.py` has whole daemons."""

from __future__ import annotations

from random import Random
from typing import NamedTuple

import pytest

from ring.ring import Peer
from weaveipam.core.forming.election import FounderElection

A, B, C, D = (Peer(name, 1) for name in "abcd")


class State(NamedTuple):
    """The vote that each daemon has on disk, the votes that it knows, and the winners."""

    votes: tuple[Peer | None, ...]
    heard: tuple[frozenset[tuple[Peer, Peer | None]], ...]
    won: frozenset[Peer]
    said: frozenset[tuple[Peer, Peer | None]]
    """Every vote that was ever sent. It may be received at any time, repeatedly, or never."""


def after(
    state: State, peers: tuple[Peer, ...], expected: int, index: int, told: dict[Peer, Peer | None]
) -> State:
    """The state after one daemon has heard these votes."""
    me = peers[index]
    election = FounderElection(me, expected, state.votes[index])
    won = state.won
    if me not in won:
        election.update_vote(told)
        won = won | {me} if election.has_won(told) else won
    votes = (*state.votes[:index], election.vote, *state.votes[index + 1 :])
    heard = (*state.heard[:index], frozenset(told.items()), *state.heard[index + 1 :])
    return State(votes, heard, won, state.said | {(me, election.vote)})


def steps(state: State, peers: tuple[Peer, ...], expected: int) -> list[State]:
    """All next states: a daemon hears one more vote, or restarts and knows none."""
    found = []
    for index, me in enumerate(peers):
        found.append(state._replace(heard=(*state.heard[:index], frozenset(), *state.heard[index + 1 :])))
        for sender, vote in state.said:
            if sender != me:
                told = dict(state.heard[index]) | {sender: vote}
                found.append(after(state, peers, expected, index, told))
    return found


def beginning(peers: tuple[Peer, ...]) -> State:
    """The state before the first vote. All daemons know each other."""
    return State(
        (None,) * len(peers), (frozenset(),) * len(peers), frozenset(), frozenset((p, None) for p in peers)
    )


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 3])
def test_no_order_of_events_makes_two_clusters(count: int) -> None:
    """Two clusters never form, even if votes are late, repeated or lost, and daemons restart."""
    peers = (A, B, C)[:count]
    seen = {beginning(peers)}
    left = list(seen)
    while left:
        for state in steps(left.pop(), peers, count):
            assert len(state.won) <= 1
            if state not in seen:
                seen.add(state)
                left.append(state)

    assert {peer for state in seen for peer in state.won} == set(peers[:-1])


@pytest.mark.parametrize("seed", range(20))
def test_one_daemon_wins(seed: int) -> None:
    """One of five or six daemons wins once all of them know all votes, in whichever order they came."""
    rng = Random(seed)
    peers = tuple(Peer(name, 1) for name in "abcdef"[: rng.choice((5, 6))])
    state = beginning(peers)
    for _ in range(rng.randint(0, 200)):
        state = rng.choice(steps(state, peers, len(peers)))
        assert len(state.won) <= 1
    for _ in range(2 * len(peers)):
        for index, me in enumerate(peers):
            votes = {peer: vote for peer, vote in zip(peers, state.votes, strict=True) if peer != me}
            state = after(state, peers, len(peers), index, votes)

    assert 1 == len(state.won)


def test_nobody_votes_before_a_majority_is_known() -> None:
    """No daemon votes until it knows more than half of the expected daemons, even of an even number."""
    one = FounderElection(A, 4)

    assert not one.update_vote({B: None})
    assert "3 of 4 daemons must agree on a cluster, but this one knows only 2 (a,b)" in one.why({B: None})
    assert one.update_vote({B: None, C: None})
    assert A == one.vote
    assert not one.has_won({B: A, C: C})
    assert "agreeing on a new cluster with a,b,c; 3 of 4 must respond" == one.why({B: None, C: None})
    assert one.has_won({B: A, C: A})


def test_a_vote_holds_until_its_candidate_gives_up() -> None:
    """A daemon keeps waiting for an unresponsive candidate that it voted for, and its status names it."""
    one = FounderElection(D, 4)
    one.update_vote({B: B, C: C})
    assert B == one.vote
    assert not one.update_vote({A: A, C: C})
    assert "waiting for b to form the cluster; run weaveipam status there" in one.why({A: A, C: C})

    assert one.update_vote({A: A, B: A, C: C})
    assert A == one.vote
