"""Whether a key may use its addresses again, according to their owners' replies."""

from __future__ import annotations

from random import Random

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.keys import shared_key
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.messages.transfer import RefusalReason, SpaceRefusal, SpaceRequest
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import (
    Allocation,
    Assigned,
    ClusterGenesis,
    Endpoint,
    MemberState,
    Pool,
    PoolRange,
    RingId,
)
from weaveipam.core.requests.confirmation import Confirmation, Verdict
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.donor import Donor
from weaveipam.core.transfer.reclaim import Reclaimer

ME, YOU = Peer("me", 1), Peer("you", 1)
V4 = RingId("default", Family.V4)
BIRTH = ClusterGenesis(
    bytes(16), (ME, YOU), (Pool("p", "default", (PoolRange(Family.V4, Range(0, 8), 29),)),)
)
"""This node owns the lower half, and the other member the upper half."""
SETTINGS = AllocationSettings.preset("test")
HEADER = Header(bytes(8), YOU, Endpoint("you", 1))


class World:
    """One node, and the other member that it knows."""

    def __init__(self) -> None:
        self.members = Members(ME, Endpoint("me", 1), 0.0)
        self.local = LocalState(ME, SETTINGS)
        self.local.join_cluster(BIRTH)
        donor = Donor(self.members, Random(1), self.local)
        self.local.readiness.serving = self.local.readiness.admitted = True
        self.recovery = Reclaimer(self.members, Random(1), self.local, donor)
        self.confirmation = Confirmation(self.local, self.recovery, self.members)

    def hold(self, *starts: int, size: int = 1, key: str = "k") -> Allocation:
        """Allocate an address to a key, whoever owns it."""
        given = tuple(Assigned("p", Family.V4, Range(start, start + size), 29, None) for start in starts)
        allocation = Allocation(key, "default", given, durable=False)
        self.local.receive_allocation(allocation)
        return allocation

    def say(self, what: Range, key: str) -> None:
        """Lets the owner reply that one of its keys has an address."""
        self.see(YOU, MemberState.ALIVE)
        held = Allocation(key, "default", (Assigned("p", Family.V4, what, 29, None),), durable=False)
        self.recovery.ask_soon(0.0)
        asked = [step.message for step in self.recovery.wake(0.0) if isinstance(step, SendMessage)]
        (request,) = (
            message for message in asked if isinstance(message, SpaceRequest) and message.within == (what,)
        )
        self.recovery.handle_refusal(HEADER, SpaceRefusal(request.request, RefusalReason.TAKEN, held), 0.0)

    def see(self, peer: Peer, state: MemberState) -> None:
        """A member appears, and then gets a state."""
        for member_state in (MemberState.ALIVE, state):
            self.members.hear(Rumour(peer, Endpoint(peer.name, 1), member_state, 0), 0.0)


@pytest.fixture
def world() -> World:
    """A node that owns half of the addresses."""
    return World()


def test_own_addresses_need_no_confirmation(world: World) -> None:
    """A key may use addresses that its own daemon owns without a confirmation."""
    assert world.confirmation.of(world.hold(1, 2)) is Verdict.CONFIRMED


def test_containers_of_one_machine_share_an_address(world: World) -> None:
    """Containers of one machine share an address, which the owner confirms for their common key."""
    held = world.hold(1, 5, 6, key=shared_key("vm"))
    assert world.confirmation.of(held) is Verdict.AWAITED
    world.say(Range(5, 6), shared_key("vm"))
    assert world.confirmation.of(held) is Verdict.AWAITED
    world.say(Range(6, 7), shared_key("vm"))
    assert world.confirmation.of(held) is Verdict.CONFIRMED


def test_an_address_of_another_key_is_lost(world: World) -> None:
    """If another key has the address, it is lost: the owner names that key, and grants nothing."""
    held = world.hold(5)
    world.say(Range(5, 6), "other")

    assert world.confirmation.of(held) is Verdict.LOST


@pytest.mark.parametrize(
    ("peer", "state", "answer"),
    [
        (YOU, MemberState.ALIVE, Verdict.AWAITED),
        (YOU, MemberState.SUSPECT, Verdict.AWAITED),
        (YOU, MemberState.DEAD, Verdict.UNREACHABLE),
        (Peer("you", 2), MemberState.ALIVE, Verdict.UNREACHABLE),
    ],
)
def test_only_a_running_owner_is_awaited(
    world: World, peer: Peer, state: MemberState, answer: Verdict
) -> None:
    """Only a running owner is awaited, as its later identity does not know what the earlier one confirmed."""
    held = world.hold(5)
    world.see(peer, state)

    assert world.confirmation.of(held) is answer


def test_an_address_in_no_pool_is_lost(world: World) -> None:
    """An address in no pool is lost: no owner can confirm it, and a later pool may allocate it to any key."""
    assert world.confirmation.of(world.hold(100)) is Verdict.LOST


def test_the_refusal_names_the_owner(world: World) -> None:
    """The refusal names the owner and the address, and says what to do."""
    refusal = world.confirmation.why_unconfirmed(world.hold(5))

    assert refusal.reason is Reason.NOT_READY
    assert refusal.detail.startswith(
        "you owns 0.0.0.5 now and has not confirmed that key k still has it. Try again"
    )
