"""Clients' requests that wait."""

from __future__ import annotations

import math

from ring.address import Family
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.transfer.space_query import SpaceQuery
from weaveipam.core.transfer.waiting_clients import WaitingClient, WaitingClients

QUERY = SpaceQuery(PoolSlice("blue", RingId("default", Family.V4)), (), 1)


def test_keeps_the_order_of_arrival_and_the_earliest_deadline() -> None:
    """A request that is added again keeps its place."""
    pending = WaitingClients()
    waits = [
        WaitingClient(number, Allocate(f"k{number}"), deadline) for number, deadline in ((3, 9.0), (1, 5.0))
    ]
    for wait in (*waits, waits[0]):
        pending.add(wait)

    assert [3, 1] == [waiting_client.request_id for waiting_client in pending]
    assert 5.0 == pending.wake_at


def test_a_removed_request_does_not_wait() -> None:
    """A removed request no longer waits, and removing it again does nothing."""
    pending = WaitingClients()
    waiting = WaitingClient(1, Allocate("k"), 5.0, QUERY)
    pending.add(waiting)
    assert pending.awaits(QUERY)
    dropped = pending.drop(1), pending.drop(1)

    assert (waiting, None) == dropped
    assert waiting not in pending
    assert not pending.awaits(QUERY)
    assert math.inf == pending.wake_at


def test_found_by_key_and_network() -> None:
    """All requests of a key in one network are found."""
    pending = WaitingClients()
    for number, network in ((1, "default"), (2, "default"), (3, "other")):
        pending.add(WaitingClient(number, Allocate("k", network), 5.0))

    assert [1, 2] == [waiting_client.request_id for waiting_client in pending.of_key("default", "k")]
