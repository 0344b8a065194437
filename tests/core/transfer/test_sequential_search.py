"""Which owners of lower addresses are asked, for which addresses, and when the search ends."""

from __future__ import annotations

import math
from dataclasses import replace
from random import Random

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Run, Token
from support.members import Members
from weaveipam.core.protocol.effects import SendMessage, Step
from weaveipam.core.protocol.messages.transfer import (
    Grant,
    Need,
    PieceAvailability,
    RefusalReason,
    SpaceRefusal,
    SpaceRequest,
)
from weaveipam.core.protocol.values import ClusterGenesis, Order, Pool, PoolRange, RingId
from weaveipam.core.state.home_ranges import HomeRanges
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.donor_choice import DonorChoice
from weaveipam.core.transfer.headroom import Headroom
from weaveipam.core.transfer.peer_requests import PeerRequest, PeerRequests, PeerResponse
from weaveipam.core.transfer.sequential_search import DIRECT_MAX, SequentialSearches
from weaveipam.core.transfer.space_query import Search, SpaceQuery

V4 = RingId("default", Family.V4)
BLUE = PoolSlice("blue", V4)
ANY = SpaceQuery(BLUE, (), 1)
SETTINGS = AllocationSettings()
POOL = Pool("blue", "default", (PoolRange(Family.V4, Range(0, 64), 26),), order=Order.SEQUENTIAL)


class World:
    """A daemon named z, which owns the highest addresses of a pool. Others share the lower ones."""

    def __init__(self, others: str, order: Order = Order.SEQUENTIAL) -> None:
        me, peers = Peer("z", 1), tuple(Peer(name, 1) for name in others)
        self.members = Members(*peers)
        self.local = LocalState(me, SETTINGS)
        self.local.join_cluster(ClusterGenesis(bytes(16), (*peers, me), (replace(POOL, order=order),)))
        self.requests = PeerRequests(self.members, Random(1), self.local)
        headroom = Headroom(self.members, self.local, HomeRanges(self.local))
        self.searches = SequentialSearches(
            self, self.requests, DonorChoice(self.members, Random(1), self.local, headroom), self.local
        )

    def handle_response(self, request: PeerRequest, answer: PeerResponse | None, _now: float) -> list[Step]:
        """Implements `Requester.handle_response`."""
        self.searches.handle_response(request, answer)
        return []

    def step(self, query: SpaceQuery = ANY, now: float = 0.0) -> dict[str, SpaceRequest] | None:
        """The next requests by name of the owner. None: the search has ended."""
        asked = self.searches.step(query, now)
        if asked is None:
            return None
        requests = {step.target.host: step.message for step in asked if isinstance(step, SendMessage)}
        return {name: message for name, message in requests.items() if isinstance(message, SpaceRequest)}

    def refuse(self, asked: dict[str, SpaceRequest], name: str) -> None:
        """An owner has no matching address."""
        self.requests.receive(Peer(name, 1), SpaceRefusal(asked[name].request, RefusalReason.NONE_FREE), 0.0)

    def find(self, asked: dict[str, SpaceRequest], name: str, address: int) -> None:
        """Lets an owner reply which address it would grant."""
        found = PieceAvailability(asked[name].request, (Range(address, address + 1),))
        self.requests.receive(Peer(name, 1), found, 0.0)

    def grant(self, asked: dict[str, SpaceRequest], name: str, address: int) -> None:
        """An owner grants an address."""
        peer = Peer(name, 1)
        addresses = Range(address, address + 1)
        self.local.pools.gain(V4, addresses)
        runs = (Run(addresses.start, addresses.stop, Token(0, 1), Peer("z", 1), peer),)
        self.requests.receive(peer, Grant(1, asked[name].request, V4, runs), 0.0)


@pytest.mark.parametrize("others", ["a", "ab"])
def test_few_owners_are_asked_one_after_the_other(others: str) -> None:
    """A few owners are asked one after the other, each for addresses up to the first that is free here."""
    world = World(others)
    first = world.searches.lowest_here(ANY)
    assert first is not None
    assert len(others) <= DIRECT_MAX
    assert not world.searches.is_lowest(ANY, 0)

    for name in others:
        asked = world.step()
        assert asked is not None
        assert [name] == list(asked)
        assert (Need.FREE, (Range(0, first.stop),)) == (asked[name].need, asked[name].within)
        assert world.step() == {}
        world.refuse(asked, name)
    assert world.step() is None
    assert world.searches.is_lowest(ANY, first.start)


def test_only_owners_of_lower_addresses_are_asked_next() -> None:
    """Owners that have granted an address are not asked again."""
    world = World("ab")
    asked = world.step()
    assert asked is not None
    world.grant(asked, "a", 9)

    assert world.step() is None
    assert world.searches.lowest_here(ANY) == Range(9, 10)


def test_many_owners_are_first_asked_what_they_would_give() -> None:
    """Many owners are first surveyed, and then only the owner of the lowest address is asked to grant it."""
    world = World("abcd")
    looked = world.step()
    assert looked is not None
    assert list("abcd") == list(looked)
    assert {Need.DRY_RUN} == {space_request.need for space_request in looked.values()}
    world.refuse(looked, "a")
    for name, start in (("b", 20), ("c", 30)):
        world.find(looked, name, start)
        assert world.step() == {}
    world.refuse(looked, "d")

    asked = world.step()
    assert asked is not None
    assert ["b"] == list(asked)
    assert asked["b"].need is Need.FREE
    world.grant(asked, "b", 21)  # what it had told of is gone by now
    assert world.step() is None


def test_the_next_owner_is_asked_if_an_address_is_gone() -> None:
    """The next owner is asked if the lowest address is gone, or if the granted one is higher than its own."""
    world = World("abcd")
    looked = world.step()
    assert looked is not None
    for name, start in zip("abcd", (3, 20, 30, 40), strict=True):
        world.find(looked, name, start)

    asked = world.step()
    assert asked is not None
    assert ["a"] == list(asked)
    world.refuse(asked, "a")
    asked = world.step()
    assert asked is not None
    assert ["b"] == list(asked)
    world.grant(asked, "b", 35)
    asked = world.step()
    assert asked is not None
    assert ["c"] == list(asked)


def test_silent_owners_are_skipped() -> None:
    """Unresponsive owners are asked a few times and then skipped. Unreachable owners are not asked."""
    world = World("ab")
    del world.members.present["b"]
    assert world.step()
    for _ in range(SETTINGS.donor_tries):
        assert world.step() == {}
        world.requests.wake(world.requests.wake_at)

    assert world.step() is None
    world.searches.end(ANY)
    assert (0, math.inf) == (len(world.searches), world.requests.wake_at)


def test_requests_are_within_the_query() -> None:
    """Only addresses up to the lowest free block here are requested, or all if there is none."""
    world = World("a")  # has 0 to 31
    within = (Range(40, 44), Range(2, 6), Range(28, 37))
    query = SpaceQuery(BLUE, within, 4)
    asked = world.step(query)
    assert asked is not None
    assert (4, (Range(2, 6), Range(28, 36))) == (asked["a"].size, asked["a"].within)

    world.searches.end(query)
    world.local.pools.remove_free(V4, Range(32, 44))
    asked = world.step(query)
    assert asked is not None
    assert within == asked["a"].within


def test_other_pools_ask_no_owner() -> None:
    """A pool that is not sequential asks no owner, because any free local address is good enough."""
    world = World("ab", Order.SPREAD)
    assert world.searches.is_lowest(ANY, 0)
    assert not world.searches.should_ask(ANY, None)

    world = World("ab")
    assert world.searches.should_ask(ANY, None)
    assert world.searches.should_ask(ANY, Search(ANY, Need.FREE))
    assert not world.searches.should_ask(ANY, Search(ANY, Need.COOLING, failed=True))
