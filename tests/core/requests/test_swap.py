"""Replacing some of the addresses that are kept for a name."""

from __future__ import annotations

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.protocol.values import NAMES, Allocation, ClusterGenesis, Pool, PoolRange, RingId
from weaveipam.core.requests.resolve import AddressQuery
from weaveipam.core.requests.swap import exchange, reusable_addresses
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.settings import AllocationSettings

ME = Peer("me", 1)
V4, V6 = RingId("default", Family.V4), RingId("default", Family.V6)
POOLS = (
    Pool("blue", "default", (PoolRange(Family.V4, Range(0, 8), 29),)),
    Pool("names", "default", (PoolRange(Family.V6, NAMES, 64),)),
    Pool("red", "default", (PoolRange(Family.V4, Range(8, 16), 29),)),
)


def local(*taken: tuple[RingId, int]) -> tuple[LocalState, Allocation]:
    """A state that owns all pools, and the allocation that is kept for a name."""
    made = LocalState(ME, AllocationSettings())
    made.join_cluster(ClusterGenesis(bytes(16), (ME,), POOLS))
    places = [(ring, Range(start, start + 1)) for ring, start in (*taken, (V6, NAMES.start + 5))]
    for ring, used in places:
        made.pools.mark_used(ring, used)
    addresses = tuple(made.pools.assigned(ring, addresses) for ring, addresses in places)
    kept = Allocation("name/web", "default", addresses, durable=True, name="web")
    made.allocations.add(kept)
    return made, kept


def test_a_kept_address_is_used_once() -> None:
    """Two queries do not get the same kept address."""
    _, kept = local((V4, 1), (V4, 9))
    blue, red = (
        AddressQuery(V4, (PoolSlice("blue", V4),), (), 1),
        AddressQuery(V4, (PoolSlice("red", V4),), (), 1),
    )

    assert (kept.client_addresses[1], kept.client_addresses[0]) == reusable_addresses(kept, (red, blue))
    assert (kept.client_addresses[0], None) == reusable_addresses(kept, (blue, blue))


def test_replaced_addresses_cool_down() -> None:
    """Replaced addresses cool down, and the key gets the new address and the name's own address."""
    made, kept = local((V4, 1))
    made.pools.mark_used(V4, Range(9, 10))
    fresh = made.pools.assigned(V4, Range(9, 10))
    given = kept._replace(key="pod", addresses=(fresh, kept.addresses[-1]))
    exchange(made, kept, given, 0.0)

    assert [given] == list(made.allocations)
    blue = made.pools.spaces[PoolSlice("blue", V4)]
    assert (0, [Range(1, 2)]) == (blue.used, list(blue.space.cooling_within(Range(0, 8))))
