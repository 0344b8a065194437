"""Random pool policies are valid, and random requests use all of them."""

from __future__ import annotations

from dataclasses import replace
from random import Random

from ring.address import Family, Range
from simulations.simulator.pools import size_of
from simulations.simulator.run import pools_of
from simulations.simulator.workloads.policies import (
    NAMES,
    RequestOptions,
    landmarks_of_response,
    random_node_labels,
    random_policies,
    random_request,
    reserved_requests,
    trim_reservations,
)
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Want
from weaveipam.core.protocol.values import Allocation, Assigned, Order, Pool

FIRST = pools_of([("blue", "10.32.0.0/26"), ("green", "10.40.0.16-10.40.0.47"), ("violet", "fd00:1::/122")])


def drawn(seed: int) -> tuple[Pool, ...]:
    """The first pools of a run."""
    rng = Random(seed)
    return tuple(random_policies(pool, rng) for pool in FIRST)


def test_an_operator_could_have_written_them() -> None:
    """Each random pool survives conversion to a table and back. Equal seeds generate equal pools."""
    for seed in range(100):
        for pool in drawn(seed):
            assert parse_pool(pool_table(pool)) == pool
        assert drawn(seed) == drawn(seed)


def test_a_pool_with_whole_blocks_stays_valid() -> None:
    """A pool with `block_size` cannot be sequential, and stays valid whichever policies it gets."""
    (first,) = pools_of([("blue", "10.32.0.0/26")], block_size="/29")
    for seed in range(30):
        pool = random_policies(first, Random(seed))
        assert parse_pool(pool_table(pool)) == pool


def test_every_policy_is_drawn() -> None:
    """Each policy is set in some pools and unset in others. Most addresses have no restriction."""
    pools = [pool for seed in range(40) for pool in drawn(seed)]
    for policy in (
        "labels",
        "manual",
        "node_selector",
        "namespace_selector",
        "pod_selector",
        "cooldown_s",
        "limit",
        "node_limit",
        "preallocations",
        "order",
    ):
        drawn_values = {getattr(pool, policy) for pool in pools}
        assert len(drawn_values) > 1, policy
        assert drawn_values & {None, False, "", (), Order.SPREAD}, policy
    assert {bool(addresses.reserved) for pool in pools for addresses in pool.ranges} == {False, True}
    assert all(len(list(reserved_requests(pool))) <= size_of([pool]) / 3 for pool in pools)


def test_daemons_are_in_zones() -> None:
    """Each daemon is in one of at least two zones."""
    for seed in range(10):
        labels = random_node_labels(Random(seed))
        assert {name for label in labels for name, _ in label} == {"zone"}
        assert len({*labels}) > 1


def test_clients_ask_in_every_way() -> None:
    """Requests use pools, labels, numbers, addresses and names, in many combinations."""
    rng, pools = Random(1), drawn(3)
    wishes = [random_request(pools, rng) for _ in range(300)]
    wants = [want for wish in wishes for want in wish.wants]

    assert {bool(wish.wants) for wish in wishes} == {False, True}
    assert {wish.name for wish in wishes} == {"", *NAMES}
    assert len({wish.subject for wish in wishes}) == 9
    for asked in ("pools", "selector", "within", "fallback"):
        assert {bool(getattr(want, asked)) for want in wants} == {False, True}, asked
    assert {want.index is None for want in wants} == {False, True}
    assert {wish.network for wish in wishes} == {"default"}


def test_what_is_kept_is_asked_for_one_by_one() -> None:
    """There is one request for each reserved or pre-allocated address, with the right name."""
    pool = parse_pool(
        {
            "name": "p",
            "ranges": ["10.0.0.0/28"],
            "gateway": "none",
            "reserve": ["10.0.0.8-10.0.0.9"],
            "preallocate": {"vm": "10.0.0.9", "old": "10.0.0.3"},
        }
    )
    base = pool.ranges[0].range.start

    def told(wish: RequestOptions) -> tuple[int, str]:
        (want,) = wish.wants
        (what,) = want.within
        assert want.pools == ("p",)
        assert what.size == 1
        return what.start - base, wish.name

    assert [told(wish) for wish in reserved_requests(pool)] == [(3, "old"), (8, ""), (9, "vm")]


def test_only_what_is_handed_out_is_kept() -> None:
    """If a pool has shrunk, reservations and pre-allocations outside of it are dropped."""
    pool = parse_pool(
        {
            "name": "p",
            "ranges": ["10.0.0.0/28"],
            "gateway": "none",
            "reserve": ["10.0.0.8-10.0.0.9"],
            "preallocate": {"vm": "10.0.0.12", "old": "10.0.0.3"},
        }
    )
    (whole,) = pool.ranges
    base = whole.range.start
    less = trim_reservations(
        replace(pool, ranges=(replace(whole, range=Range(base, base + 9), excluded=()),))
    )

    assert less.ranges[0].reserved == (Range(base + 8, base + 9),)
    assert [preallocation.name for preallocation in less.preallocations] == ["old"]
    assert trim_reservations(pool) == pool


def test_what_an_answer_was_is_told() -> None:
    """Counters record how an address was chosen, or that a node limit rejected the request."""
    pool = parse_pool(
        {"name": "p", "ranges": ["10.0.0.0/28"], "reserve": ["10.0.0.8"], "preallocate": {"vm": "10.0.0.3"}}
    )
    base, named = pool.ranges[0].range.start, Want(pools=("p",))

    def told(number: int, want: Want, name: str = "") -> list[str]:
        one = Assigned("p", Family.V4, Range(base + number, base + number + 1), 28, None)
        answer = Allocated(Allocation("k", "default", (one,), durable=False))
        return list(landmarks_of_response(Allocate("k", wants=(want,), name=name), answer, [pool]))

    assert told(2, named) == []
    assert told(3, named, "vm") == ["given-by-name"]
    assert told(8, named, "vm") == ["given-reserved"]
    assert told(2, Want()) == ["given-selected"]
    assert told(2, Want(pools=("q",), fallback=True)) == ["given-fallback"]
    refused = Refusal(
        Reason.EXHAUSTED,
        "this node may use no more addresses of pool p (2 of 2): its node_limit",
        Cause.NODE_LIMIT,
    )
    assert list(landmarks_of_response(Allocate("k"), refused, [pool])) == ["node-limited"]
    assert list(landmarks_of_response(Allocate("k"), None, [pool])) == []
