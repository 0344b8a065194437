"""A change of pools touches only what it changes, and has the same result as a start with these pools."""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from random import Random
from types import FrameType

import pytest

from ring.address import Family, Range
from ring.ring import Ring
from support.cluster import Cluster, messages
from weaveipam.core.decisions.member import EAGER_SHARE_POOLS_MAX
from weaveipam.core.decisions.pool_change import request_for
from weaveipam.core.node.anti_entropy import RINGS_PER_ROTATION
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.messages.anti_entropy import TableDigest
from weaveipam.core.protocol.messages.membership import ProbeMessage
from weaveipam.core.protocol.messages.voting import ConfigShare, Decided
from weaveipam.core.protocol.records import Cooling
from weaveipam.core.protocol.requests import Refusal, Request
from weaveipam.core.protocol.requests.allocation import Allocate, Release, Want
from weaveipam.core.protocol.requests.pools import ChangeNetwork, ChangePool, PoolChanged
from weaveipam.core.protocol.requests.status import GetStatus
from weaveipam.core.protocol.values import Endpoint, Pool, PoolRange, Preallocation, RingId
from weaveipam.core.state.audit import audit
from weaveipam.core.state.pools import Pools

MANY = 400


def plain(name: str, start: int, size: int = 64, kind: str = "") -> Pool:
    """A pool of one range."""
    return Pool(name, "default", (PoolRange(Family.V4, Range(start, start + size), 24),), kind=kind)


def crowded(count: int) -> Cluster:
    """Three daemons with an aggregate, and about so many pools inside it and beside it."""
    pools = [plain(f"n{number}", number << 6, kind="pool") for number in range(count // 2)]
    pools += [plain(f"p{number}", (1 << 24) + (number << 7)) for number in range(count // 2)]
    cluster = Cluster()
    cluster.form("abc", *sorted((plain("top", 0, 1 << 24, "aggregate"), *pools), key=lambda pool: pool.name))
    cluster.run(5)
    return cluster


def calls_of(work: Callable[[], object]) -> int:
    """The number of Python functions that a function calls or resumes, except to encode and decode."""
    count = depth_in_codec = 0

    def note(frame: FrameType, event: str, _argument: object) -> None:
        nonlocal count, depth_in_codec
        # This cluster writes its whole configuration, unlike a store. Hints fill a ping up to their limit.
        if frame.f_code.co_filename.endswith(("fields.py", "<string>")):
            depth_in_codec += (event == "call") - (event == "return")
        count += event == "call" and not depth_in_codec

    before = sys.getprofile()
    sys.setprofile(note)
    try:
        work()
    finally:
        sys.setprofile(before)
    return count


def costs(cluster: Cluster) -> dict[str, tuple[int, int]]:
    """The calls and the bytes sent by all daemons for each kind of request, and for an idle time."""
    new, narrow = plain("o", 1 << 25), plain("o", 1 << 25, 32)
    inner = plain("m", 1 << 23, kind="pool")
    requests: dict[str, Request] = {
        "create": ChangePool("o", None, new),
        "allocate": Allocate("key", wants=(Want(pools=("o",)),)),
        "release": Release("key"),
        "narrow": ChangePool("o", new, narrow),
        "delete": ChangePool("o", narrow, None),
        "nest": ChangePool("m", None, inner),
        "unnest": ChangePool("m", inner, None),
        "open": ChangeNetwork("red", exists=True),
        "close": ChangeNetwork("red", exists=False),
        "idle": GetStatus(only_pools=()),
    }
    found = {}
    for name, request in requests.items():
        cluster.sent.clear()
        calls = calls_of(partial(cluster.ask, "a", request, 0.25))
        sent = (send for _, send in cluster.sent if not isinstance(messages(send)[0], ProbeMessage))
        found[name] = calls, sum(len(send.packet) for send in sent)
        cluster.run(2)  # the search for islands looks at all ranges, once for any number of changes
    assert len(requests) == sum(not isinstance(answer, Refusal) for answer in cluster.responses.values())
    return found


@pytest.mark.slow
def test_costs_do_not_grow_with_the_pools() -> None:
    """With 400 pools, no request takes twice the calls or the packets' bytes that it takes with 2."""
    few, many = costs(crowded(2)), costs(crowded(MANY))
    ping_bytes = 1000  # other messages may share a packet with one

    assert [] == [name for name, (calls, _) in many.items() if calls > 2 * few[name][0]], f"{few} {many}"
    assert [] == [name for name, (_, sent) in many.items() if sent > 2 * few[name][1] + ping_bytes]


@pytest.mark.slow
def test_a_large_configuration_goes_only_to_a_member_that_stays_behind() -> None:
    """A large configuration is sent to a member that was down, but not in reply to a late message."""
    cluster = crowded(2 * EAGER_SHARE_POOLS_MAX)
    cluster.delay = lambda name, send: 0.5 * (name == "c" and isinstance(messages(send)[0], Decided))
    node = cluster.running("c")
    late = node._effects([SendMessage(Endpoint("a", 1), Decided(node._decisions.number))])
    cluster._perform("c", late)
    cluster.ask("a", ChangePool("o", None, plain("o", 1 << 25)), 2.0)

    assert not any(isinstance(told, ConfigShare) for _, send in cluster.sent for told in messages(send))
    cluster.cut = {"c"}
    assert isinstance(cluster.answer("a", ChangePool("q", None, plain("q", 1 << 26))), PoolChanged)
    cluster.cut = set()
    cluster.run(5)
    assert "q" in [use.pool.name for use in cluster.status("c").pools]


def drawn(name: str, rng: Random) -> Pool:
    """Returns a random pool among few addresses, so that it often touches, overlaps or contains others."""

    def part(addresses: Range, family: Family = Family.V4) -> PoolRange:
        out, kept = (Range(at, at + 1) for at in rng.sample(range(addresses.start, addresses.stop), 2))
        return PoolRange(family, addresses, 24, None, (out,) * rng.randrange(2), (kept,) * rng.randrange(2))

    if name in "tuvwxyz":
        size = rng.choice((4, 8, 16, 32, 64))
        start = rng.randrange(0, 64, size)
        kind = "aggregate" if name in "tuvw" else "pool"
        pool = Pool(name, "default", (part(Range(start, start + size)),), kind=kind)
    else:
        places = sorted(rng.sample([(family, at) for family in Family for at in range(64, 96, 4)], 3))
        steady = [PoolRange(family, Range(at, at + 4), 24) for family, at in places]
        pool = Pool(name, "default", (part(steady[0].range, steady[0].family), *steady[1:]))
    first = pool.ranges[0]
    named = (Preallocation("n", first.family, first.range.start),) * (
        rng.random() < 0.2 and not first.excluded
    )
    return replace(pool, preallocations=named, disabled=rng.random() < 0.1)


def changed(pool: Pool, rng: Random) -> Pool | None:
    """The pool with other labels, with fewer ranges, or with everything new; or None."""
    labelled = replace(pool, labels=(("a", str(rng.random())),))
    return rng.choice((None, labelled, replace(pool, ranges=pool.ranges[:2]), drawn(pool.name, rng)))


def layout(pools: Pools) -> object:
    """All that follows from the pools alone."""
    places = [(ring, address) for ring in pools.rings() for address in range(96)]
    return (
        {pool_slice: (space.assignable, space.size) for pool_slice, space in pools.spaces.items()},
        [
            (pools.domain(ring), pools.whole(ring), [*pools.areas_in(ring, Range(0, 96))])
            for ring in pools.rings()
        ],
        [(pools.range_at(ring, at), pools.preallocated_to(ring, Range(at, at + 1))) for ring, at in places],
        [(pool, pools.parent(pool.name), pools.slices_of(pool.name)) for pool in pools],
        (pools.names("default"), pools.has_kinds("default"), pools.size, pools.counts),
        (pools.disabled_or_limited, pools.client_dependent),
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_changes_lead_to_the_state_of_a_start(seed: int) -> None:
    """After any pool changes and allocations, the indexes, counts and disk match a fresh start."""
    rng, cluster = Random(seed), Cluster(seed)
    cluster.form("ab")
    cluster.run(3)
    for step in range(120):
        host, name = rng.choice("ab"), rng.choice("pqrtuvwxyz")
        node = cluster.running(host)
        config, local = node._decisions.acceptor.state.config, node._local
        current = config.pool(name)
        change = ChangePool(name, current, drawn(name, rng) if current is None else changed(current, rng))
        assert request_for(change, config) == request_for(change, config, local.pools)
        cluster.ask(host, change, 0.2)
        cluster.ask(host, Allocate(f"k{step % 5}", wait_s=0.1), 0.2)
        cluster.ask(rng.choice("ab"), Release(f"k{rng.randrange(5)}"), 0.01)

        assert layout(Pools(node._decisions.acceptor.state.pools, 0)) == layout(local.pools)
        assert sorted(local.pools.spaces) == [
            it for pool in local.pools for it in local.pools.slices_of(pool.name)
        ]
        assert [] == audit(local)
        assert local.rings.size == sum(run.size for ring in local.rings.all().values() for run in ring)
        stored = sorted(key for key in cluster.hosts[host].disk if key.kind == "Resting")
        cooling = {
            Cooling(pool_slice.ring, addresses).record_key
            for pool_slice, space in local.pools.spaces.items()
            for addresses in space.space.cooling_ranges()
        }
        assert cooling <= set(stored) if local.cooldowns.all_withheld() else sorted(cooling) == stored
    assert cluster.running("a")._decisions.number > 20


@pytest.mark.slow
def test_refills_of_many_small_pools_share_their_wake_ups() -> None:
    """Refills of many small pools without spare addresses do not each wake the daemon."""
    cluster = Cluster()
    cluster.form("abc", *(plain(f"p{number:03}", number << 7, 4) for number in range(MANY)))
    cluster.run(5)
    paused = cluster.running("a")._manager._searches._paused.take_due(cluster.now + 3600)

    assert len(paused) == MANY
    assert len({search.resume_at for search in paused}) < MANY / 4


@pytest.mark.slow
def test_a_change_of_one_ring_does_not_compare_all() -> None:
    """While one ring changes, the others are compared in turns. After that, all are compared together."""
    pools = [replace(plain(f"p{n:03}", 0), network=f"n{n}") for n in range(3 * RINGS_PER_ROTATION - 1)]
    cluster = Cluster()
    cluster.form("abc", plain("busy", 0), *pools)
    cluster.run(5)
    node = cluster.running("a")
    rings, busy = node._local.rings, RingId("default", Family.V4)

    def compared(*, changes: bool) -> set[RingId]:
        if changes:
            run = rings[busy].nth(0)
            rings.merge(busy, Ring.of([run._replace(token=run.token._replace(epoch=run.token.epoch + 1))]))
        told = (tell.message for tell in node._anti_entropy.begin(Endpoint("b", 1)))
        return {digest.ring for digest in told if isinstance(digest, TableDigest) and digest.ring}

    compared(changes=False)
    turns = [compared(changes=True) for _ in range(3)]

    assert all(busy in turn and len(turn) <= RINGS_PER_ROTATION + 1 for turn in turns)
    assert set().union(*turns) == compared(changes=False) == set(rings.all())
