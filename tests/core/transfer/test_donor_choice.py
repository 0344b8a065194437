"""Which members are asked for addresses, and in which order."""

from __future__ import annotations

import math
from dataclasses import replace
from random import Random

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from support.members import Members
from weaveipam.core.protocol.messages.membership import FreeHint
from weaveipam.core.protocol.messages.transfer import Need
from weaveipam.core.protocol.values import ClusterGenesis, Pool, PoolRange, RingId
from weaveipam.core.state.home_ranges import HomeRanges
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.donor_choice import DonorChoice
from weaveipam.core.transfer.headroom import Headroom
from weaveipam.core.transfer.space_query import Search, SpaceQuery

ME, RICH, POOR, NONE = (Peer(name, 1) for name in ("me", "rich", "poor", "none"))
V4 = RingId("default", Family.V4)
BLUE = PoolSlice("blue", V4)
BIRTH = ClusterGenesis(
    bytes(16), (ME, POOR, RICH), (Pool("blue", "default", (PoolRange(Family.V4, Range(0, 48), 26),)),)
)
"""Each of the three has 16 addresses, in this order."""
ANY = SpaceQuery(BLUE, (), 1)
HINTS = {peer: FreeHint("blue", Family.V4, 5 if peer == RICH else 1) for peer in (NONE, POOR, RICH)}


@pytest.fixture
def choice() -> DonorChoice:
    """The choice of a daemon that knows three members."""
    settings = AllocationSettings()
    local = LocalState(ME, settings)
    local.join_cluster(BIRTH)
    members = Members(NONE, POOR, RICH, hints=HINTS)
    return DonorChoice(members, Random(1), local, Headroom(members, local, HomeRanges(local)))


def names(choice: DonorChoice, query: SpaceQuery, need: Need) -> list[str]:
    """The names of the members to ask."""
    return sorted(peer.name for peer in choice.donors(Search(query, need)))


def test_only_owners_are_asked(choice: DonorChoice) -> None:
    """Members are asked only for addresses that they own."""
    assert names(choice, ANY, Need.FREE) == ["poor", "rich"]
    assert names(choice, SpaceQuery(BLUE, (Range(40, 41),), 1), Need.FREE) == ["rich"]
    assert names(choice, SpaceQuery(BLUE, (Range(0, 4),), 1), Need.FREE) == []


def test_refills_only_ask_owners_with_many_free_addresses(choice: DonorChoice) -> None:
    """Members that run low themselves are asked only for waiting clients."""
    assert names(choice, ANY, Need.REFILL) == ["rich"]


def test_owners_with_many_free_addresses_mostly_come_first(choice: DonorChoice) -> None:
    """The order of donors is random, and weighted by their reported free addresses."""
    first = [choice.donors(Search(ANY, Need.FREE))[0] for _ in range(200)]
    assert 150 < first.count(RICH) < 200


def test_donors_below_an_address(choice: DonorChoice) -> None:
    """Donors below an address are sorted by their lowest address that matches the query."""
    assert choice.donors_below(ANY, math.inf) == [POOR, RICH]
    assert choice.donors_below(ANY, 33) == [POOR, RICH]
    assert choice.donors_below(ANY, 32) == [POOR]
    assert choice.donors_below(ANY, 16) == []
    assert choice.donors_below(SpaceQuery(BLUE, (Range(40, 48), Range(31, 34)), 1), 40) == [POOR, RICH]
    assert choice.donors_below(SpaceQuery(BLUE, (Range(32, 40),), 1), math.inf) == [RICH]


def test_this_daemon_is_reachable(choice: DonorChoice) -> None:
    """All running members are reachable, and the daemon itself."""
    assert choice.reachable() == {ME, RICH, POOR, NONE}


def test_owners_of_the_pool_come_first() -> None:
    """Before members report the free addresses of a new pool, owners of other pools are asked last."""
    green = Pool("green", "default", (PoolRange(Family.V4, Range(64, 66), 26),))
    local = LocalState(ME, AllocationSettings())
    local.join_cluster(replace(BIRTH, pools=(*BIRTH.pools, green)))
    (owner,) = {run.owner for run in local.rings[V4].within(Range(64, 66))} - {ME}
    members = Members(POOR, RICH)
    choice = DonorChoice(members, Random(1), local, Headroom(members, local, HomeRanges(local)))
    search = Search(SpaceQuery(PoolSlice("green", V4), (), 1), Need.FREE)

    assert {tuple(choice.donors(search)) for _ in range(20)} == {(owner, *({POOR, RICH} - {owner}))}
