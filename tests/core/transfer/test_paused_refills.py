"""Refills that wait for their next attempt."""

from __future__ import annotations

import math

from ring.address import Family
from weaveipam.core.protocol.messages.transfer import Need
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.transfer.paused_refills import PausedRefills
from weaveipam.core.transfer.space_query import Search, SpaceQuery


def test_searches_are_due_in_order_unless_they_are_removed() -> None:
    """Paused searches become due in order, once each, and a removed search causes no wake-up."""
    paused = PausedRefills()
    a, b, c = (
        Search(SpaceQuery(PoolSlice(name, RingId("default", Family.V4)), (), 1), Need.REFILL, resume_at=at)
        for name, at in (("a", 3.0), ("b", 1.0), ("c", 2.0))
    )
    for search in (a, b, c):
        paused.add(search)
    paused.remove(b.query)

    assert (2.0, None, [a.query]) == (paused.wake_at, paused.get(b.query), paused.of(a.query.pool_slice))
    assert ([], [c, a], []) == (paused.take_due(1.5), paused.take_due(3.0), paused.take_due(3.0))
    assert math.inf == paused.wake_at
