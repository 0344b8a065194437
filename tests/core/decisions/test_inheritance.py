"""The heir of a removed member adopts many allocations at once."""

from __future__ import annotations

import math

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from support.cluster import pool
from weaveipam.core.decisions.inheritance import inherit
from weaveipam.core.protocol.effects import Persist, Report
from weaveipam.core.protocol.records import Leased
from weaveipam.core.protocol.values import Allocation, Assigned, ClusterGenesis, RingId, RingRuns
from weaveipam.core.state.coalescer import RUNS_MAX
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.settings import AllocationSettings

ME, LOST = Peer("me", 1), Peer("lost", 1)
V4 = RingId("default", Family.V4)
SIZE = 1 << 16


@pytest.fixture
def local() -> LocalState:
    """A daemon that owns the whole pool 0.0.0.0/16."""
    made = LocalState(ME, AllocationSettings(cooldown_s=10.0))
    made.join_cluster(ClusterGenesis(bytes(16), (ME,), (pool("p", "0.0.0.0/16"),)))
    return made


def durable(key: str, start: int, size: int = 1) -> Allocation:
    """An allocation of an address or a block."""
    address = Assigned("p", Family.V4, Range(start, start + size), 16, None)
    return Allocation(key, "default", (address,), durable=True)


def adopt(local: LocalState, *kept: Allocation) -> tuple[dict[str, int], list[str]]:
    """The first address of each allocation that is stored, by key, and the events."""
    persist, *reports = inherit(local, [(allocation, LOST.name) for allocation in kept], 0.0)
    assert isinstance(persist, Persist)
    stored = [record.allocation for record in persist.put if isinstance(record, Leased)]
    events = [each.event for each in reports if isinstance(each, Report)]
    return {each.key: each.addresses[0].range.start for each in stored}, events


def test_conflicts_affect_only_their_own_allocations(local: LocalState) -> None:
    """
    A conflict affects only its own allocation, and no adopted address stays available.

    An allocation whose address is in use is dropped, and a key that is in use is renamed.
    """
    local.receive_allocation(durable("here", 4))
    local.start_cooldown(V4, Range(6, 10), 0.0)
    kept = (
        durable("free", 2),
        durable("used", 4),
        durable("cooling", 7),
        durable("here", 8),
        durable("free", 12),
    )

    stored, events = adopt(local, *kept)

    assert stored == {"free": 2, "cooling": 7, "here of lost": 8, "free of lost": 12}
    assert events == ["allocation-lost", "key-renamed", "key-renamed"]
    assert [at for at in range(1, 16) if not local.pools.is_unused(V4, Range(at, at + 1))] == [2, 4, 7, 8, 12]
    assert local.pools.spaces[PoolSlice("p", V4)].used == 5


def test_of_two_overlapping_allocations_only_the_first_is_adopted(local: LocalState) -> None:
    """The heir adopts only the first of two overlapping allocations, without relying on the proposer."""
    assert adopt(local, durable("block", 4, 4), durable("inside", 5)) == ({"block": 4}, ["allocation-lost"])


@pytest.mark.slow
def test_many_inherited_runs_are_joined_in_several_steps(local: LocalState) -> None:
    """Many inherited runs are joined in several short writes, until one run remains."""
    starts = range(0, 4 * RUNS_MAX, 2)
    local.merge(V4, Ring.of(Run(at, at + 1, Token(0, 1), LOST, ME) for at in starts))
    local.announce(
        local.apply_decision(RingRuns(V4, tuple(Run(at, at + 1, Token(2, 0), ME, ME) for at in starts)), 0.0),
        0.0,
    )

    deleted = []
    while local.coalesce_at < math.inf:
        steps = local.coalesce(local.coalesce_at)
        deleted.append(sum(len(step.delete) for step in steps if isinstance(step, Persist)))

    assert max(deleted) <= 2 * RUNS_MAX
    assert [run.range for run in local.rings[V4]] == [Range(0, SIZE)]
