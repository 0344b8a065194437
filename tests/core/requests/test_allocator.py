"""Responses to clients, the searches for their addresses, and refills."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from random import Random

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from support.members import Members, header
from weaveipam.core.protocol.effects import Reply, SendMessage, Step
from weaveipam.core.protocol.messages.membership import FreeHint
from weaveipam.core.protocol.messages.transfer import Need, RefusalReason, SpaceRefusal, SpaceRequest
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Collect, Release, Released, Want
from weaveipam.core.protocol.values import ClusterGenesis, Pool, PoolRange, RingId
from weaveipam.core.requests.address_manager import AddressManager
from weaveipam.core.state.changes import Changes
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.refill import REFILL_DOUBLINGS_MAX
from weaveipam.core.transfer.space_query import SpaceQuery

ME, YOU = Peer("me", 1), Peer("you", 1)
V4 = RingId("default", Family.V4)
BLUE = PoolSlice("blue", V4)
BIRTH = ClusterGenesis(
    bytes(16), (ME, YOU), (Pool("blue", "default", (PoolRange(Family.V4, Range(0, 4), 30),)),)
)
"""This node owns two addresses."""
HEADER = header(YOU)
SETTINGS = AllocationSettings(watermark_min=1, pending_max=2)
ANY = SpaceQuery(BLUE, (), 1)


class World:
    """One node that serves at most two waiting clients."""

    def __init__(self, settings: AllocationSettings = SETTINGS) -> None:
        members = Members(YOU, hints={YOU: FreeHint("blue", Family.V4, 9)})
        self.manager = manager = AddressManager(ME, settings, members, Random(1), 0)
        self.local = manager.local
        self.local.join_cluster(BIRTH)
        self.readiness = manager.readiness
        self.readiness.serving = self.readiness.admitted = True
        self.local.changes = Changes()
        self.waiting = manager.waiting
        self.asking = manager._peer_requests
        self.searches = manager._searches
        self.clients, self.releases = manager.allocator, manager.releases

    def go_on(self, steps: list[Step], now: float = 0.0) -> list[Step]:
        """Returns some steps, followed by the steps that they cause."""
        return [*steps, *self.manager.settle(now)]

    def allocate(self, number: int, wait_s: float = 5.0) -> list[Step]:
        """Ask for any address with a new key."""
        return self.go_on(self.clients.allocate(number, Allocate(f"k{number}", wait_s=wait_s), 0.0))

    def refuse(self, steps: list[Step], now: float = 0.0) -> list[Step]:
        """Let the other node refuse all requests."""
        said: list[Step] = list(steps)
        while requests := [step.message for step in steps if isinstance(step, SendMessage)]:
            (asked,) = requests
            assert isinstance(asked, SpaceRequest)
            refusal = SpaceRefusal(asked.request, RefusalReason.NONE_FREE)
            steps = self.go_on(self.asking.receive(YOU, refusal, now), now)
            said += steps
        return said


@pytest.fixture
def world() -> World:
    """A node that serves and may ask others."""
    return World()


def answers(steps: Sequence[Step]) -> list[object]:
    """Returns the responses to clients."""
    return [step.response for step in steps if isinstance(step, Reply)]


def needs(steps: list[Step]) -> list[Need]:
    """The kinds of addresses that the other node is asked for."""
    return [
        step.message.need
        for step in steps
        if isinstance(step, SendMessage) and isinstance(step.message, SpaceRequest)
    ]


def test_a_local_address_is_allocated_at_once(world: World) -> None:
    """A local address is allocated without asking any member, and a repeat gets the same address."""
    (first,) = answers(world.allocate(1))
    (again,) = answers(world.clients.allocate(9, Allocate("k1"), 0.0))

    assert isinstance(first, Allocated)
    assert first == again
    assert world.releases.release(3, Release("k1"), 0.0)[-1] == Reply(3, Released((first.allocation,)))


def test_a_dry_run_allocates_nothing(world: World) -> None:
    """A dry run searches for free addresses here or at other members, whatever its key already has."""
    block = Allocate("k1", wants=(Want(prefix_length=31),), dry_run=True)
    for number in (1, 2):
        (found,) = answers(world.clients.allocate(number, block, 0.0))
        assert isinstance(found, Allocated)
        assert Range(0, 2) == found.allocation.addresses[0].range
    assert 0 == len(world.local.allocations)
    world.allocate(1)
    assert needs(world.clients.allocate(3, block, 0.0)) == [Need.FREE]


def test_equal_requests_wait_for_one_search(world: World) -> None:
    """Without a free local address, equal requests wait for one search. Too many are rejected."""
    for number in (1, 2):
        world.allocate(number)
    steps = [*world.allocate(3), *world.allocate(4)]

    assert answers(steps) == []
    assert len(world.waiting) == 2
    assert world.searches.running
    (refused,) = answers(world.allocate(5))
    assert isinstance(refused, Refusal)
    assert refused.reason is Reason.OVERLOADED


def test_a_request_is_refused_after_all_owners(world: World) -> None:
    """A request is rejected only after all owners were asked for free addresses, and then cooling ones."""
    for number in (1, 2):
        world.allocate(number)
    steps = world.refuse(world.allocate(3))

    assert needs(steps)[-2:] == [Need.FREE, Need.COOLING]
    (refused,) = answers(steps)
    assert isinstance(refused, Refusal)
    assert refused.reason is Reason.EXHAUSTED
    assert len(world.waiting) == 0


def test_a_waiting_request_gets_a_cooling_address_last(world: World) -> None:
    """A released address cools down until no owner has another one."""
    world.allocate(1)
    world.allocate(2)
    waits = world.allocate(3)
    assert needs(waits) == [Need.FREE]
    steps = world.go_on(world.releases.collect(7, Collect("k1", ()), 0.0))
    assert len(answers(steps)) == 1
    assert len(world.waiting) == 1
    assert world.searches.accepts_cooling(ANY) is False

    steps = world.refuse([step for step in waits if isinstance(step, SendMessage)])
    assert [type(answer) for answer in answers(steps)] == [Allocated]


def test_a_request_is_refused_at_its_deadline(world: World) -> None:
    """A request is rejected at its deadline, and a cancelled request gets no response."""
    world.readiness.serving = False
    assert world.allocate(1, wait_s=1.0) == []
    assert world.allocate(2, wait_s=1.0) == []
    world.waiting.drop(2)

    assert world.clients.wake(0.9) == []
    (refused,) = answers(world.clients.wake(1.0))
    assert isinstance(refused, Refusal)
    assert refused.reason is Reason.NOT_READY


def test_a_node_asks_others_once_admitted(world: World) -> None:
    """Requests without a local address wait until the node is admitted and may ask others."""
    world.readiness.admitted = False
    for number in (1, 2):
        world.allocate(number)
    assert world.allocate(3) == []
    world.readiness.admitted = True

    assert needs(world.clients.retry(world.waiting, 0.0)) == [Need.FREE]
    assert answers(world.clients.replies.refuse_all("because")) == [Refusal(Reason.NOT_READY, "because")]


def test_a_node_that_runs_low_asks_for_a_refill(world: World) -> None:
    """A node that runs low asks for a refill, and asks again after a pause that doubles a few times."""
    steps = [*world.allocate(1), *world.allocate(2)]
    assert needs(steps) == [Need.REFILL]
    now = 0.0
    pauses: list[float] = []
    for _ in range(REFILL_DOUBLINGS_MAX + 2):
        world.refuse(steps, now)
        pauses.append(world.searches.refill_at - now)
        now = world.searches.refill_at
        assert world.searches.refill_all(math.nextafter(now, 0.0)) == []
        steps = world.searches.refill_all(now)
        assert needs(steps) == [Need.REFILL]

    for doublings, pause_s in enumerate(pauses):
        longest_s = SETTINGS.refill_pause_s * 2 ** min(doublings, REFILL_DOUBLINGS_MAX)
        assert longest_s / 2 <= pause_s <= longest_s


def test_a_donor_asks_for_no_refill_at_once() -> None:
    """A donor asks for a refill only after it has used some of its other addresses, or if it has none."""
    world = World(replace(SETTINGS, watermark_min=2))
    world.local.transfer_ownership(V4, Range(0, 1), YOU)
    assert world.searches.refill_all(0.0) == []
    assert needs(world.searches.note_allocation(BLUE, 0.0)) == [Need.REFILL]

    world = World()
    world.local.transfer_ownership(V4, Range(0, 2), YOU)
    assert needs(world.searches.refill_all(0.0)) == [Need.REFILL]


def test_searches_in_removed_pools_end(world: World) -> None:
    """Searches and refills end when their pool is removed."""
    for number in (1, 2, 3):
        world.allocate(number)
    world.local.set_pools((), (), 0.0)

    world.searches.follow_pools()
    assert not world.searches.running
    assert world.searches.wake_at == world.searches.refill_at == math.inf


def test_a_pool_with_unknown_owners_is_not_exhausted(world: World) -> None:
    """A request waits, instead of failing, while the node knows a pool but not yet its owners."""
    ring = RingId("default", Family.V6)
    green = Pool("green", "default", (PoolRange(Family.V6, Range(0, 4), 126),))
    world.local.set_pools((*BIRTH.pools, green), (), 0.0)
    steps = world.go_on(world.clients.allocate(1, Allocate("k", wants=(Want(pools=("green",)),)), 0.0))
    assert [] == steps
    world.local.merge(ring, Ring.of([Run(0, 4, Token(1, 0), YOU, YOU)]))
    asked = world.searches.wake(1.0)

    (request,) = [step.message for step in asked if isinstance(step, SendMessage)]
    assert isinstance(request, SpaceRequest)
    assert request.pool == "green"
