"""When a daemon joins its neighbouring runs, and which ones."""

from __future__ import annotations

import math

import pytest

from ring.address import Family, Range
from ring.merge import merge
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.coalescer import Coalescer

ME, OTHER, LEAVER = Peer("me", 1), Peer("other", 1), Peer("leaver", 1)
V4 = RingId("default", Family.V4)
PAUSE_S = 5.0


def run(start: int, stop: int, owner: Peer = ME, author: Peer = ME, epoch: int = 1) -> Run:
    """A run with an owner and an author."""
    return Run(start, stop, Token(0, epoch), owner, author)


RING = Ring.of(
    [
        run(0, 4, OTHER),
        run(4, 8),
        run(8, 12, epoch=3),
        run(12, 16, epoch=2),
        run(16, 20, ME, LEAVER),
        run(20, 24, OTHER),
    ]
)


@pytest.fixture
def coalescing() -> Coalescer:
    """A daemon that may not restate runs of a leaving member."""
    return Coalescer(ME, PAUSE_S, lambda _ring, part: part.owner == ME and part.author != LEAVER)


def test_what_is_gained_is_due_once_after_a_pause(coalescing: Coalescer) -> None:
    """Gained addresses are due for coalescing once, after a pause that begins with the first gain."""
    coalescing.expect(V4, Range(4, 8), 1.0)
    coalescing.expect(V4, Range(8, 12), 2.0)
    coalescing.expect(V4, Range(4, 8), 3.0)

    assert coalescing.wake_at == 1.0 + PAUSE_S
    assert list(coalescing.take_due(1.0)) == []
    assert list(coalescing.take_due(1.0 + PAUSE_S)) == [(V4, Range(4, 8))]
    assert list(coalescing.take_due(10.0)) == [(V4, Range(8, 12))]
    assert coalescing.wake_at == math.inf


def test_after_a_restart_only_what_has_neighbours_is_due(coalescing: Coalescer) -> None:
    """After a restart, only runs with a neighbour of the same owner are due, as no others can be joined."""
    coalescing.restore(V4, Ring.of([run(0, 4, OTHER), run(4, 8)]), Range(4, 8), 0.0)
    assert coalescing.wake_at == math.inf
    coalescing.restore(V4, RING, Range(4, 8), 0.0)
    assert coalescing.wake_at == PAUSE_S


def test_all_that_touches_becomes_one_run(coalescing: Coalescer) -> None:
    """Adjacent runs are joined into one, if this daemon may restate them."""
    merged = merge(RING, coalescing.build_change(V4, RING, Range(8, 12), 0)).ring

    assert [(part.start, part.stop) for part in merged] == [(0, 4), (4, 16), (16, 20), (20, 24)]


def test_an_old_token_is_renewed_unless_the_run_cannot_be_restated(coalescing: Coalescer) -> None:
    """An old token is renewed even if its run has no neighbour, unless the run cannot be restated."""
    alone = Ring.of([run(4, 8), run(16, 20, ME, LEAVER)])

    assert [Token(7, 2)] == [part.token for part in coalescing.build_change(V4, alone, Range(4, 8), 7)]
    assert not coalescing.build_change(V4, alone, Range(16, 20), 7)
