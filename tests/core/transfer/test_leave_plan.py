"""Which members get the ranges of a daemon that leaves."""

from __future__ import annotations

from collections.abc import Sequence

from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range, subtract, union
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.protocol.records import Departing
from weaveipam.core.protocol.values import Allocation, Assigned, ClusterGenesis, Pool, PoolRange, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.grant_contents import forget_departed, note_departing
from weaveipam.core.transfer.leave_plan import RangeBundle, plan, transferable

V4, V6 = RingId("default", Family.V4), RingId("default", Family.V6)
ME = Peer("me", 1)
OTHERS = tuple(Peer(name, 1) for name in "abcd")
SIZE = 256


def holding(*owners: Peer, size: int = SIZE, families: tuple[Family, ...] = (Family.V4,)) -> LocalState:
    """The state of `ME` if the rings are divided evenly among some owners, in order."""
    ranges = tuple(PoolRange(family, Range(0, size), 24) for family in families)
    local = LocalState(ME, AllocationSettings())
    local.join_cluster(ClusterGenesis(bytes(16), (Peer("nobody", 1),), (Pool("blue", "default", ranges),)))
    step = size // len(owners)
    for family in families:
        ring = RingId("default", family)
        runs = [Run(n * step, (n + 1) * step, Token(0, 1 + n), peer, peer) for n, peer in enumerate(owners)]
        local.merge(ring, Ring.of(runs))
    return local


def allocate(local: LocalState, key: str, *places: tuple[RingId, Range]) -> None:
    """Allocate addresses to a key."""
    for ring, addresses in places:
        taken = local.pools.take(PoolSlice("blue", ring), addresses.size, [addresses], cooling=False)
        assert taken is not None
        assert taken.range == addresses
    assigned = tuple(Assigned("blue", ring.family, addresses, 24, None) for ring, addresses in places)
    local.add_allocation(Allocation(key, "default", assigned, durable=True))


def planned(local: LocalState, receivers: Sequence[Peer] = OTHERS) -> list[RangeBundle]:
    """The whole plan."""
    return plan(local, receivers, 1000)


def test_a_fair_share_goes_to_one_neighbour() -> None:
    """A fair share goes to one neighbour as a whole, so that the ring gets no new border."""
    a, b = OTHERS[:2]

    assert planned(holding(a, ME, b, OTHERS[2])) == [RangeBundle(a, ((V4, Range(64, 128)),))]


def test_a_large_range_is_divided_among_several() -> None:
    """If the daemon owns nearly everything, all members get some of it."""
    bundles = planned(holding(ME))

    assert {bundle.receiver for bundle in bundles} == set(OTHERS)
    assert max(bundle.parts[0][1].size for bundle in bundles) <= SIZE // 2


def test_an_allocation_goes_to_one_receiver() -> None:
    """If a key has addresses in two rings, both ranges are in one grant. Other ranges are not."""
    local = holding(OTHERS[0], ME, OTHERS[1], ME, families=(Family.V4, Family.V6))
    allocate(local, "both", (V4, Range(70, 71)), (V6, Range(200, 201)))
    tied = [bundle for bundle in planned(local) if len(bundle.parts) > 1]

    assert [bundle.parts for bundle in tied] == [((V4, Range(64, 128)), (V6, Range(192, 256)))]


def test_without_receivers_nothing_is_planned() -> None:
    """The plan is empty while no member accepts ranges."""
    assert planned(holding(ME), ()) == []


def test_awaited_ranges_are_not_transferred() -> None:
    """Ranges from another leaving daemon stay until their grant has arrived."""
    local = holding(OTHERS[0], ME)
    leaver = OTHERS[0]
    (persist, *_) = note_departing(local, leaver, 7)
    assert Departing(leaver, 7) in persist.put  # type: ignore[union-attr]  # it is a Persist
    local.merge(V4, Ring.of([Run(0, 64, Token(0, 9), ME, leaver)]))

    assert local.awaited(local.rings[V4]) == [Range(0, 64)]
    assert transferable(local) == [(V4, Range(128, 256))]
    assert sum(pool_space.owned for pool_space in local.pools.spaces.values()) == 128


def test_grants_of_removed_members_are_not_awaited() -> None:
    """Once the leaving member is removed, its ranges cool, and this daemon restates them."""
    leaver = OTHERS[0]
    local = holding(leaver, ME)
    note_departing(local, leaver, 7)
    local.merge(V4, Ring.of([Run(0, 64, Token(0, 9), ME, leaver)]))
    (persist, *_) = forget_departed(local, leaver, 1.0)

    assert Departing(leaver, 7).record_key in persist.delete  # type: ignore[union-attr]  # it is a Persist
    assert not local.departing
    assert {run.author for run in local.rings[V4].owned_by(ME)} == {ME}
    spaces = [pool_space.space for pool_space in local.pools.spaces.values()]
    assert (sum(space.free_count for space in spaces), sum(space.cooling_count for space in spaces)) == (
        128,
        64,
    )


@given(
    st.lists(st.sampled_from([ME, *OTHERS]), min_size=1, max_size=16).map(tuple),
    st.lists(st.tuples(st.integers(0, 5), st.integers(0, 31)), max_size=6),
    st.integers(1, 4),
)
def test_everything_is_transferred_and_no_allocation_is_split(
    owners: tuple[Peer, ...], blocks: list[tuple[int, int]], count: int
) -> None:
    """Each owned address is in one grant, and each allocated block as a whole."""
    local = holding(*owners)
    mine = union(Range(run.start, run.stop) for run in local.rings[V4].owned_by(ME))
    held: list[Range] = []
    for bits, place in blocks:
        what = Range(place << bits, (place + 1) << bits)
        free = (
            what.stop <= SIZE
            and not subtract([what], mine)
            and not any(addresses.meet(what) for addresses in held)
        )
        if free:
            allocate(local, f"k{len(held)}", (V4, what))
            held.append(what)
    bundles = planned(local, OTHERS[:count])

    parts = sorted(addresses for bundle in bundles for ring, addresses in bundle.parts)
    assert union(parts) == mine
    assert sum(part.size for part in parts) == sum(addresses.size for addresses in mine)
    assert all(any(part.meet(addresses) == addresses for part in parts) for addresses in held)
    assert {bundle.receiver for bundle in bundles} <= set(OTHERS[:count])
