"""Runs as integers. Both directions are exact, and only sorted, disjoint runs are accepted."""

from __future__ import annotations

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.ring import Peer, Run, Token
from weaveipam.core.protocol.runs import INTEGERS, flatten, unflatten

PEERS = st.builds(Peer, st.text(min_size=1, max_size=4), st.integers(0, 3))


@st.composite
def some_runs(draw: st.DrawFn) -> tuple[Run, ...]:
    """Sorted, disjoint runs."""
    cuts = sorted(draw(st.sets(st.integers(0, 1 << 128), max_size=12)))
    pairs = zip(cuts[::2], cuts[1::2], strict=False)
    return tuple(Run(a, b, Token(draw(st.integers(0, 2)), 1), draw(PEERS), draw(PEERS)) for a, b in pairs)


@pytest.mark.slow
@given(some_runs())
def test_round_trip(runs: tuple[Run, ...]) -> None:
    """Converting runs to integers and back restores the same runs."""
    assert unflatten(*flatten(runs)) == runs


@given(st.lists(PEERS, max_size=3), st.lists(st.integers(-1, 3), max_size=18))
def test_any_integers_are_runs_or_refused(peers: list[Peer], integers: list[int]) -> None:
    """Any integers are either rejected, or restored to runs that give the same integers again."""
    try:
        runs = unflatten(peers, integers)
    except ValueError:
        return
    assert unflatten(*flatten(runs)) == runs
    assert len(runs) * INTEGERS == len(integers)


@pytest.mark.parametrize("second", [Run(2, 6, Token(0, 0), Peer("a", 1), Peer("a", 1)), None])
def test_unsorted_runs_are_refused(second: Run | None) -> None:
    """Unsorted or overlapping runs are rejected."""
    first = Run(4, 8, Token(0, 0), Peer("a", 1), Peer("a", 1))
    last = second or first._replace(start=0, stop=4)
    with pytest.raises(ValueError, match="not sorted"):
        flatten((first, last))


@pytest.mark.slow
def test_a_large_ring_is_short() -> None:
    """A new member gets 100,000 runs of 1,000 owners in 1.5 MB."""
    owners = [Peer(f"node-{number:04}", (1 << 60) + number) for number in range(1000)]
    start = 10 << 24
    runs = tuple(
        Run(start + at * 16, start + at * 16 + 16, Token(0, at % 300), owners[at % 1000], owners[at % 999])
        for at in range(100_000)
    )
    assert len(msgpack.packb(flatten(runs))) < 1_500_000
