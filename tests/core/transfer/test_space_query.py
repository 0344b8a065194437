"""When a search begins another round, and when it fails."""

from __future__ import annotations

import math

from ring.address import Family
from ring.ring import Peer
from weaveipam.core.protocol.messages.transfer import Need, RefusalReason
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.transfer.space_query import FREE_ROUNDS_MAX, Search, SpaceQuery

QUERY = SpaceQuery(PoolSlice("blue", RingId("default", Family.V4)), (), 1)
A, B = Peer("a", 1), Peer("b", 1)
PAUSE_S = 0.1
TRIES_MAX = 3


def ended(search: Search, moves: int = 0, now: float = 0.0, moved: int = 0) -> Search:
    """All owners refuse in one round, while the ring changes `moved` times."""
    search.begin_round((A, B), moves)
    while search.queue:
        search.record_refusal(search.queue.pop(0), RefusalReason.NONE_FREE, TRIES_MAX)
    search.end_round(moves + moved, now, PAUSE_S)
    return search


def test_cooling_addresses_are_searched_after_free_ones() -> None:
    """A search fails only after a round for free addresses and then a round for cooling addresses."""
    search = ended(Search(QUERY, Need.FREE), now=1.0)
    assert (Need.COOLING, False, 1.0) == (search.need, search.failed, search.resume_at)
    assert ended(search).failed


def test_a_refill_has_one_round() -> None:
    """A refill fails after one round, even if the ring has changed."""
    assert ended(Search(QUERY, Need.REFILL), moved=1).failed


def test_a_round_is_repeated_if_the_ring_changed() -> None:
    """A round is repeated after a pause if the ring changed, as addresses may have moved past the search."""
    search = ended(Search(QUERY, Need.FREE), now=1.0, moved=1)

    assert (Need.FREE, False, 1.0 + PAUSE_S) == (search.need, search.failed, search.resume_at)


def test_cooling_addresses_are_searched_though_the_ring_keeps_changing() -> None:
    """Cooling addresses are searched even if the ring keeps changing, but failing needs a stable round."""
    search = Search(QUERY, Need.FREE)
    needs = [ended(search, moves, moved=1).need for moves in range(100)]

    assert [Need.FREE] * FREE_ROUNDS_MAX + [Need.COOLING] * (100 - FREE_ROUNDS_MAX) == needs
    assert not search.failed


def test_a_silent_owner_is_asked_a_few_times() -> None:
    """An unresponsive owner is retried a few times, after the others, and then counts as unreachable."""
    search = Search(QUERY, Need.FREE)
    search.begin_round((A, B), 0)
    asked = []
    while search.queue:
        asked.append(search.queue.pop(0))
        search.record_refusal(asked[-1], None, TRIES_MAX)

    assert [A, B] * TRIES_MAX == asked
    assert [A, B] == search.unresponsive


def test_an_address_in_use_ends_the_search() -> None:
    """If the requested address is in use, no owner is asked for cooling ones."""
    search = Search(QUERY, Need.FREE)
    search.begin_round((A,), 0)
    search.in_use_at = (search.queue.pop(0), 7)
    search.end_round(1, 0.0, PAUSE_S)

    assert (True, math.inf) == (search.failed, search.resume_at)
