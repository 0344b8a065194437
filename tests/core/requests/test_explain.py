"""The messages that explain rejected requests."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from ring.address import Family, Range
from ring.changes import grant
from ring.ring import Peer
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.findings import POOL_FULL, Reference
from weaveipam.core.protocol.messages.transfer import Need
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import ClusterGenesis, Pool, PoolRange, RingId
from weaveipam.core.requests.explain import why_late, why_unavailable
from weaveipam.core.requests.resolve import AddressQuery
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.space_query import Search, SpaceQuery
from weaveipam.core.transfer.waiting_clients import WaitingClient

ME, OTHER = Peer("me", 1), Peer("other", 1)
V4 = RingId("default", Family.V4)
BLUE = PoolSlice("blue", V4)
BIRTH = ClusterGenesis(
    bytes(16), (ME, OTHER), (Pool("blue", "default", (PoolRange(Family.V4, Range(0, 64), 26),)),)
)


def local() -> LocalState:
    """The state of a node with half of a /26."""
    made = LocalState(
        ME, AllocationSettings(), lambda about: f"start {', '.join(peer.name for peer in about)}"
    )
    made.join_cluster(BIRTH)
    return made


def waiting(*, taken: SpaceQuery | None = None) -> WaitingClient:
    """A request. With `taken`, an owner has said that the addresses of that query are in use."""
    one = WaitingClient(1, Allocate("k", wait_s=3.0), 3.0)
    if taken is not None:
        one.failed[taken] = Search(taken, Need.FREE, in_use_at=(OTHER, 1))
    return one


def test_an_unreachable_owner_is_the_nearest_cause() -> None:
    """The message for an unreachable owner gives the number of its addresses, and advice about it."""
    line = AddressQuery(V4, (BLUE,), (), 1)
    refusal = why_unavailable(local(), line, waiting(), {ME})

    assert Reason.EXHAUSTED is refusal.reason
    assert refusal.detail == (
        "pool blue has no free address that can be reached: 32 addresses belong to other, which is "
        "unreachable. An unreachable node keeps its share until it returns, because it may still be "
        "allocating behind a network partition; start other"
    )


def test_a_range_with_an_unreachable_owner_can_be_widened() -> None:
    """The message suggests widening a range with an unreachable owner, which helps without waiting."""
    query = AddressQuery(V4, (BLUE,), (Range(0, 64),), 1, ranged=True)

    assert "To get addresses now, widen the range" in why_unavailable(local(), query, waiting(), {ME}).detail


def test_a_running_daemon_is_not_called_unreachable() -> None:
    """A running daemon is not called unreachable when its earlier identity owns the addresses."""
    later = Peer(OTHER.name, OTHER.incarnation + 1)
    detail = why_unavailable(local(), AddressQuery(V4, (BLUE,), (), 1), waiting(), {ME, later}).detail

    assert f"32 addresses belong to {OTHER}, an earlier identity of other;" in detail


def test_a_refused_block_has_a_remedy() -> None:
    """If all members have replied, the message for a block suggests a release or a smaller block."""
    line = AddressQuery(V4, (BLUE,), (), 16)
    detail = why_unavailable(local(), line, waiting(), {ME, OTHER}).detail

    assert "pool blue has no free block of 16 addresses" in detail
    assert detail.endswith("Request a smaller block, or release unused addresses.")


def test_withheld_addresses_are_counted() -> None:
    """The message counts addresses that are withheld while a change of their pool waits for the users."""
    made = local()
    made.set_pools(BIRTH.pools, (RingRanges(V4, (Range(0, 40),)),), 0.0)
    detail = why_unavailable(made, AddressQuery(V4, (BLUE,), (), 1), waiting(), {ME, OTHER}).detail

    assert "40 of 64 addresses are being removed from their pool" in detail


def test_the_largest_unreachable_owners_are_named() -> None:
    """The message names the few largest unreachable owners, and counts the others."""
    many = tuple(Peer(f"n{i}", 1) for i in range(7))
    genesis = replace(BIRTH, seeds=(ME, *many))
    made = LocalState(ME, AllocationSettings())
    made.join_cluster(genesis)
    made.merge(V4, grant(made.rings[V4], Range(0, 4), ME, many[6]))
    detail = why_unavailable(made, AddressQuery(V4, (BLUE,), (), 1), waiting(), {ME}).detail

    assert (
        "60 addresses belong to unreachable members: n6 (12), n0 (8), n1 (8), n2 (8), n3 (8) and 2 more"
    ) in detail


def test_a_refused_block_names_the_best_candidate() -> None:
    """The message for a block names the best candidate, and the size of this node's largest free block."""
    line = AddressQuery(V4, (BLUE,), (), 64)
    one = waiting()
    goal = SpaceQuery(BLUE, (), 64)
    one.failed[goal] = Search(goal, Need.COOLING, best_candidate=(Range(0, 64), 40))
    detail = why_unavailable(local(), line, one, {ME, OTHER}).detail

    assert "this node's largest has 32" in detail
    assert "the best one, 0.0.0.0/26, has 40 of 64 free" in detail


def test_an_address_in_use_is_refused_with_its_node() -> None:
    """If the owner reports that an address is in use, the message names its node."""
    line = AddressQuery(V4, (BLUE,), (Range(40, 41),), 1)
    found = why_unavailable(local(), line, waiting(taken=SpaceQuery(BLUE, line.within, 1)), {ME, OTHER})

    assert found == Refusal(
        Reason.IN_USE,
        "0.0.0.40 is in use at other. "
        "Request another address, because releasing one that is still used causes a duplicate IP.",
    )


def test_an_address_of_an_unreachable_owner_is_refused_with_its_name() -> None:
    """The message for an unreachable owner's address names the owner, and does not report exhaustion."""
    line = AddressQuery(V4, (BLUE,), (Range(40, 41),), 1)
    found = why_unavailable(local(), line, waiting(), {ME})

    assert Reason.NOT_OWNER is found.reason
    assert "0.0.0.40 is owned by other, which is unreachable; start other" in found.detail


def test_a_late_refusal_names_the_cause() -> None:
    """A timeout blames the daemon itself before it serves, and other daemons afterwards."""
    assert "the daemon is not ready: seed b is silent" == why_late(waiting(), None, "seed b is silent")
    assert "within 3 s. Try" in why_late(waiting(), None, "")


def test_a_late_refusal_names_silent_members() -> None:
    """A timeout names the unresponsive members, including those of earlier searches for the request."""
    goal = SpaceQuery(BLUE, (), 1)
    one = waiting()
    one.failed[goal] = Search(goal, Need.FREE, unresponsive=[OTHER])
    search = Search(goal, Need.FREE, tries=Counter({Peer("third", 1): 1}))

    assert "no response from other, third. Try again." in why_late(one, search, "")


def full(*pools: str, within: tuple[Range, ...] = ()) -> Refusal:
    """Returns the refusal for pools of eight addresses that are all in use."""
    made = LocalState(ME, AllocationSettings())
    starts = range(0, 8 * len(pools), 8)
    made.join_cluster(
        ClusterGenesis(
            bytes(16),
            (ME,),
            tuple(
                Pool(name, "default", (PoolRange(Family.V4, Range(at, at + 8), 29),))
                for name, at in zip(pools, starts, strict=True)
            ),
        )
    )
    made.pools.mark_used(V4, Range(0, 8 * len(pools)))
    found = why_unavailable(made, AddressQuery(V4, tuple(made.pools.spaces), within, 1), waiting(), {ME})
    assert Reason.EXHAUSTED is found.reason
    return found


def test_a_range_that_covers_its_pool_is_explained_by_the_full_pool() -> None:
    """A full range that covers its pool is explained as a full pool, so `check` reports only `pool-full`."""
    refusal = full("p", within=(Range(0, 8),))

    assert refusal.detail.startswith("range 0.0.0.0/29 is full (8 of 8 in use), so pool p is full too.")
    assert (Reference(POOL_FULL, "p"),) == refusal.findings == full("p").findings
    assert () == full("p", within=(Range(0, 4),)).findings


def test_a_request_for_one_address_is_not_told_to_be_smaller() -> None:
    """If no address could ever match, the message names the settings that cause it."""
    detail = full("p", within=(Range(8, 12),)).detail

    assert detail.startswith("range 0.0.0.8/30 has no address for automatic allocation, because all are ")


def test_the_full_range_or_pool_is_named() -> None:
    """The message names the full range if one was requested, and otherwise some of the full pools."""
    assert full("p").detail == (
        "pool p is full (8 of 8 in use). "
        "Add a range to the definition of the pool, or release unused addresses."
    )
    assert full("p", within=(Range(0, 4),)).detail == (
        "range 0.0.0.0/30 is full (4 of 4 in use). "
        "Widen the range in the network configuration, or release unused addresses."
    )
    assert full(*"abcdefgh").detail == (
        "pools a, b, c, d, e and 3 more are full (64 of 64 in use). "
        "Add a range to the definition of a pool, or release unused addresses."
    )
