"""Which free islands a daemon gives away, and to whom."""

from __future__ import annotations

from dataclasses import replace
from itertools import accumulate, pairwise
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range
from ring.changes import coalesce, grant
from ring.merge import merge
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.protocol.values import Allocation, Assigned, ClusterGenesis, Pool, PoolRange, RingId
from weaveipam.core.state.home_ranges import HomeRanges
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.islands import ISLANDS_KEPT, PIECES_MAX, Islands, receiver_of

ME, YOU, SHE = Peer("me", 1), Peer("you", 1), Peer("she", 1)
PEERS = (ME, YOU, SHE)
SETTINGS = AllocationSettings()
V4 = RingId("default", Family.V4)


def ring_of(*parts: tuple[Peer, int]) -> Ring:
    """A ring that begins at 0: each owner with the size of its range."""
    runs, at = [], 0
    for owner, size in parts:
        runs.append(Run(at, at + size, Token(1, at), owner, owner))
        at += size
    return Ring.of(runs)


def pool(name: str, *ranges: Range, excluded: tuple[Range, ...] = ()) -> Pool:
    """A pool with these ranges. If some addresses are excluded, it has one range."""
    parts = tuple(PoolRange(Family.V4, part, 24, None, excluded) for part in ranges)
    return Pool(name, "default", parts)


def daemon(ring: Ring, *pools: Pool, me: Peer = ME, taken: tuple[int, ...] = ()) -> LocalState:
    """A daemon of a ring, with some addresses in use."""
    local = LocalState(me, SETTINGS)
    whole = pool("blue", Range(0, max(run.stop for run in ring)))
    local.join_cluster(ClusterGenesis(bytes(16), (Peer("nobody", 1),), pools or (whole,)))
    local.merge(V4, ring)
    for address in taken:
        local.pools.mark_used(V4, Range(address, address + 1))
    return local


def given_away(local: LocalState, *there: Peer) -> list[tuple[Range, Peer | None]]:
    """The islands with their receivers."""
    ring, reachable = local.rings[V4], there or (YOU, SHE)
    spare, _ = Islands(local, HomeRanges(local)).rank((V4, part) for part in ring.ranges_of(local.me))
    return [(island, receiver_of(island, ring, reachable.__contains__)) for _, island in spare]


def test_the_largest_islands_stay() -> None:
    """Of islands of 1, 4, 2 and 3 addresses, those of 1 and 2 can go."""
    ring = ring_of((ME, 1), (YOU, 1), (ME, 4), (YOU, 1), (ME, 2), (YOU, 1), (ME, 3))

    assert given_away(daemon(ring)) == [(Range(0, 1), YOU), (Range(7, 9), YOU)]


def test_an_island_is_ranked_against_those_that_are_kept() -> None:
    """A larger island displaces a kept one, and a kept island that has been used no longer counts."""
    local = daemon(ring_of((ME, 1), (YOU, 1), (ME, 4), (YOU, 1), (ME, 2)))
    small, large, medium = ((V4, part) for part in local.rings[V4].ranges_of(ME))
    islands = Islands(local, HomeRanges(local))

    assert islands.rank([small, medium]) == ([], [])
    assert islands.rank([large]) == ([], [small])
    assert islands.rank([small]) == ([small], [])
    local.pools.mark_used(V4, Range(3, 4))
    assert islands.rank([small]) == ([], [])


def test_each_range_of_a_manual_pool_stays_divided() -> None:
    """
    Each range of a manual pool stays divided.

    Otherwise one member would get all addresses of a controller's pool object.
    """
    ring = ring_of(*[(ME, 4), (YOU, 6)] * 3)
    usual = pool("blue", Range(0, 9), Range(10, 19), Range(20, 29))

    assert len(given_away(daemon(ring, usual))) == 1
    assert given_away(daemon(ring, replace(usual, manual=True))) == []


def test_the_last_free_addresses_stay() -> None:
    """A daemon with two islands keeps both, however small they are."""
    assert given_away(daemon(ring_of((ME, 1), (YOU, 9), (ME, 1)))) == []


def test_ranges_in_use_stay() -> None:
    """A range with an address that is in use or cooling is no island."""
    ring = ring_of((ME, 9), (YOU, 1), (ME, 9), (YOU, 1), (ME, 2), (YOU, 1), (ME, 2), (YOU, 1), (ME, 2))
    local = daemon(ring, taken=(20, 24))
    (space,) = local.pools.spaces.values()
    space.space.release(Range(24, 25), 0.0)

    assert given_away(local) == [(Range(26, 28), YOU)]


def test_touching_runs_are_one_island() -> None:
    """An island reaches from one border with another owner to the next, however many runs it has."""
    ring = ring_of((ME, 9), (YOU, 1), (ME, 9), (YOU, 1), (ME, 1), (ME, 2), (YOU, 1))

    assert given_away(daemon(ring)) == [(Range(20, 23), YOU)]


def test_excluded_addresses_are_given_away() -> None:
    """Excluded addresses are transferred, alone or with the free addresses around them."""
    ring = ring_of((ME, 1), (YOU, 1), (ME, 4), (YOU, 1), (ME, 3), (YOU, 1), (ME, 3))
    blue = pool("blue", Range(0, 14), excluded=(Range(0, 1), Range(7, 8)))

    assert given_away(daemon(ring, blue)) == [(Range(0, 1), YOU), (Range(7, 10), YOU)]


def test_an_excluded_address_stays_while_a_pod_has_it() -> None:
    """Otherwise the grant would take the allocation away from the pod's node."""
    local = daemon(ring_of((ME, 1), (YOU, 9)), pool("blue", Range(0, 10), excluded=(Range(0, 1),)))
    assert given_away(local) == [(Range(0, 1), YOU)]
    assigned = Assigned("blue", Family.V4, Range(0, 1), 24, None)
    local.receive_allocation(Allocation("pod", "default", (assigned,), durable=False))

    assert given_away(local) == []


@pytest.mark.parametrize("pieces", [PIECES_MAX, PIECES_MAX + 1])
def test_a_range_of_very_many_pieces_is_no_island(pieces: int) -> None:
    """The work for one release must not grow with the pools and exclusions around it."""
    ring = ring_of((ME, 2 * pieces), (YOU, 1), (ME, 999), (YOU, 1), (ME, 999))
    holes = tuple(Range(at, at + 1) for at in range(0, 2 * pieces, 2))
    local = daemon(ring, pool("blue", Range(0, 2 * pieces + 2000), excluded=holes))

    assert bool(given_away(local)) == (pieces == PIECES_MAX)


def test_islands_of_each_pool_slice_stay() -> None:
    """The only free addresses of one pool stay, though there are larger islands in another."""
    ring = ring_of((ME, 9), (YOU, 1), (ME, 9), (YOU, 1), (ME, 1), (YOU, 1), (ME, 2))
    pools = pool("blue", Range(0, 20), Range(21, 24)), pool("green", Range(20, 21))

    assert given_away(daemon(ring, *pools)) == [(Range(22, 24), YOU)]


def test_islands_for_any_request_stay_first() -> None:
    """Larger islands of reserved addresses do not replace the last ones that any request can get."""
    ring = ring_of((ME, 9), (YOU, 1), (ME, 8), (YOU, 2), (ME, 1), (YOU, 1), (ME, 2))
    blue = Pool("blue", "default", (PoolRange(Family.V4, Range(0, 24), 24, None, (), (Range(0, 20),)),))

    assert given_away(daemon(ring, blue)) == [(Range(0, 9), YOU), (Range(10, 18), YOU)]


@pytest.mark.parametrize(
    ("there", "receiver"), [((YOU, SHE), SHE), ((YOU,), YOU), ((ME,), None)], ids=["both", "one", "none"]
)
def test_the_larger_neighbour_receives_an_island(there: tuple[Peer, ...], receiver: Peer | None) -> None:
    """An island goes to the larger of its reachable neighbours."""
    ring = ring_of((YOU, 2), (ME, 2), (SHE, 3), (ME, 9), (YOU, 1), (ME, 9))

    assert given_away(daemon(ring), *there) == [(Range(2, 4), receiver)]


def test_an_island_without_neighbours_stays() -> None:
    """An island without neighbours stays, because no member could join it with its own ranges."""
    runs = [Run(start, start + 4, Token(1, 0), ME, ME) for start in (0, 8, 16)]
    pools = pool("blue", Range(0, 4), Range(8, 12), Range(16, 20))

    assert given_away(daemon(Ring.of(runs), pools)) == []


parts = st.lists(st.tuples(st.sampled_from(PEERS), st.integers(1, 5), st.booleans()), min_size=2, max_size=40)


@pytest.mark.slow
@given(parts, st.randoms(use_true_random=False))
def test_it_ends_with_a_small_ring(made: list[tuple[Peer, int, bool]], rng: Random) -> None:
    """Every grant leaves fewer runs. In the end, only islands that are kept or in use are left."""
    ring = ring_of(*((owner, size) for owner, size, _ in made))
    ends = accumulate(size for _, size, _ in made)
    used = tuple(end - 1 for end, (_, _, taken) in zip(ends, made, strict=True) if taken)
    whole = Range(0, max(run.stop for run in ring))
    ring = tidied(ring, whole)
    while True:
        found = []
        for peer in PEERS:
            mine = tuple(
                address for address in used if (run := ring.at(address)) is not None and run.owner == peer
            )
            local = daemon(ring, me=peer, taken=mine)
            gifts = given_away(local, *(other for other in PEERS if other != peer))
            found += [(peer, island, receiver) for island, receiver in gifts if receiver is not None]
            free = sum(space.space.free_count for space in local.pools.spaces.values())
            assert free > sum(island.size for island, _ in gifts) or not gifts, "it gives its last address"
        if not found:
            break
        owner, island, receiver = rng.choice(found)
        before = len(ring)
        ring = tidied(merge(ring, grant(ring, island, owner, receiver)).ring, whole)
        assert len(ring) < before

    assert len(ring) <= ISLANDS_KEPT * len(PEERS) + len(used)


def tidied(ring: Ring, whole: Range) -> Ring:
    """The ring once all owners have joined their neighbouring runs."""
    for peer in PEERS:
        ring = merge(ring, coalesce(ring, peer, whole)).ring
    assert all(before.owner != after.owner for before, after in pairwise(ring))
    return ring
