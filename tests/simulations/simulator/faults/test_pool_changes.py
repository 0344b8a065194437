"""The random pool changes of a simulated operator are valid requests of all kinds."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from random import Random

from ring.address import Family, Range
from simulations.simulator.faults.pool_changes import (
    NAMES,
    RINGS,
    pool_of_block,
    random_block_request,
    random_change,
)
from simulations.simulator.run import pools_of
from simulations.simulator.workloads.policies import random_policies
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.core.decisions.pool_change import clashes, request_for
from weaveipam.core.protocol.decisions import ClusterConfig, with_changes
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.values import Allocation, Assigned, Order, Pool, RingId
from weaveipam.core.state.nesting import nest

FIRST = pools_of([("blue", "10.32.0.0/28")])


def lived(seed: int) -> tuple[Counter[str], tuple[Pool, ...]]:
    """Makes many random changes. Returns counts of each kind, and the final pools."""
    rng, done = Random(seed), Counter[str]()
    pools = FIRST
    for _ in range(300):
        change = random_change(pools, rng)
        base, wanted = change.base, change.wanted
        assert wanted is None or wanted.kind or clashes([wanted]) == []
        outcome = request_for(change, ClusterConfig(0, (), tuple(pools), (), ("nest", "red")))
        if isinstance(outcome, Refusal):
            done["refused"] += 1
            continue
        others = tuple(pool for pool in pools if pool.name != change.name)
        pools = others if wanted is None else with_changes(others, [wanted], ())
        done["nested"] += len(nest(pools).parents)
        if base is None or wanted is None:
            done["created" if base is None else "deleted"] += 1
        elif base.disabled != wanted.disabled:
            done["switched"] += 1
        elif base.order != wanted.order:
            done["reordered"] += 1
        elif outcome is not None:
            done["grown"] += bool(outcome.new_space)
            done["shrunk"] += bool(outcome.vacates)
    return done, pools


def test_every_kind_of_change_is_drawn() -> None:
    """Pools are created, deleted, resized, disabled, reordered and nested. Impossible changes are refused."""
    done, _ = lived(1)

    every = ("created", "deleted", "grown", "shrunk", "switched", "reordered", "refused")
    assert min(done[kind] for kind in every) > 5


def test_a_pool_that_becomes_sequential_loses_its_block_size() -> None:
    """A pool that becomes sequential loses its `block_size`, because a pool cannot have both settings."""
    pools = pools_of([("blue", "10.32.0.0/26")], block_size="/29")
    changed = [random_change(pools, Random(seed), name="blue").wanted for seed in range(50)]
    ordered = [pool for pool in changed if pool and pool.order is Order.SEQUENTIAL]

    assert ordered
    assert all(parse_pool(pool_table(pool)) == pool for pool in ordered)


def test_pools_stay_on_the_rings_that_are_looked_at() -> None:
    """New pools have one of a few names, and use only the rings that the simulator observes."""
    for seed in range(5):
        for pool in lived(seed)[1]:
            assert pool.name in (*NAMES, "blue")
            assert {RingId(pool.network, addresses.family) for addresses in pool.ranges} <= {*RINGS}


def test_the_second_of_two_changes_concerns_the_same_pool() -> None:
    """If a name is given, the change is for that pool, which may be new."""
    for name in ("blue", "coral"):
        change = random_change(FIRST, Random(3), name=name)
        assert change.name == name
        assert (change.base is None) == (name == "coral")


def test_equal_seeds_want_the_same() -> None:
    """Equal seeds give equal changes."""
    assert lived(7) == lived(7)


def test_pools_keep_their_policies() -> None:
    """A changed pool keeps its policies, as far as its addresses allow. New pools have policies too."""
    rng, kept, made = Random(5), 0, 0
    for _ in range(200):
        (base,) = (random_policies(pool, rng) for pool in FIRST)
        change = random_change([base], rng, name=rng.choice(("", "blue")), policies=True)
        if change.wanted is None or change.base is None:
            made += change.wanted is not None and bool(change.wanted.preallocations)
            continue
        kept += bool(change.wanted.preallocations)
        like = replace(base, ranges=(), preallocations=())
        assert replace(change.wanted, ranges=(), preallocations=(), disabled=False, order=base.order) == like
        assert {*change.wanted.preallocations} <= {*base.preallocations}
        text = pool_table(replace(change.wanted, limit=None))
        assert parse_pool(text).preallocations == change.wanted.preallocations

    assert kept > 10
    assert made > 10


def test_a_pool_of_a_free_block_lies_in_another() -> None:
    """
    An operator can create a pool from a free block of a parent pool.

    Without a parent pool, there is no search for a block.
    """
    (top,) = pools_of([("ivory", "10.50.0.0/27")])
    top = replace(top, network="nest", kind="aggregate")
    assert random_block_request(FIRST, Random(1)) is None
    for seed in range(50):
        look = random_block_request([*FIRST, top], Random(seed))
        assert look is not None
        (want,) = look.wants
        assert want.prefix_length is not None
        assert 28 <= want.prefix_length <= 31
        start = top.ranges[0].range.start
        what = Range(start, start + (1 << (32 - want.prefix_length)))
        found = Allocation(
            look.key, look.network, (Assigned("ivory", Family.V4, what, 27, None),), durable=False
        )
        change = pool_of_block(found)
        assert change.wanted is not None
        assert clashes([top, change.wanted]) == []
