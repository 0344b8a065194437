"""How a daemon asks for addresses that are in use here, and how their owner replies."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol.effects import Persist, Report, SendMessage, Step
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.messages.transfer import (
    Grant,
    Need,
    RefusalReason,
    SpaceRefusal,
    SpaceRequest,
)
from weaveipam.core.protocol.values import (
    Allocation,
    ClusterGenesis,
    Endpoint,
    Loan,
    MemberState,
    Pool,
    PoolRange,
    RingId,
)
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.donor import Donor
from weaveipam.core.transfer.reclaim import Reclaimer

A, B = Peer("a", 1), Peer("b", 1)
V4 = RingId("default", Family.V4)
BLUE = PoolSlice("blue", V4)
BIRTH = ClusterGenesis(
    bytes(16), (A, B), (Pool("blue", "default", (PoolRange(Family.V4, Range(0, 16), 28),)),)
)
"""Daemon `a` owns the lower half, and `b` the upper half."""
SETTINGS = AllocationSettings.preset("test")


class Side:
    """One of two daemons that know each other."""

    def __init__(self, me: Peer) -> None:
        self.me = me
        self.members = members = Members(me, Endpoint(me.name, 1), 0.0)
        other = B if me == A else A
        members.hear(Rumour(other, Endpoint(other.name, 1), MemberState.ALIVE, 0), 0.0)
        self.local = LocalState(me, SETTINGS)
        self.local.join_cluster(BIRTH)
        self.readiness = self.local.readiness
        self.readiness.serving = self.readiness.admitted = True
        donor = Donor(members, Random(1), self.local)
        self.reclaimer = Reclaimer(members, Random(1), self.local, donor)

    @property
    def header(self) -> Header:
        """The header of its packets."""
        return Header(bytes(8), self.me, Endpoint(self.me.name, 1))

    def use(self, key: str, at: int) -> Allocation:
        """Allocate a free address to a key."""
        taken = self.local.pools.take(BLUE, 1, [Range(at, at + 1)], cooling=True)
        assert taken is not None
        allocation = Allocation(key, "default", (self.local.pools.assigned(V4, taken.range),), durable=False)
        self.local.add_allocation(allocation)
        return allocation

    def free(self) -> int:
        """How many addresses it could allocate at most."""
        space = self.local.pools.spaces[BLUE].space
        return space.free_count + space.cooling_count


def messages(steps: Sequence[Step]) -> list[object]:
    """The messages among some steps."""
    return [step.message for step in steps if isinstance(step, SendMessage)]


def lost() -> tuple[Side, Side, Allocation]:
    """Daemon `a` uses an address that daemon `b` owns now."""
    user, owner = Side(A), Side(B)
    held = user.use("web", 3)
    for side in (user, owner):
        side.local.merge(V4, Ring.of([Run(0, 8, Token(1, 0), B, B)]))
    return user, owner, held


def test_the_owner_grants_addresses_in_use() -> None:
    """
    The owner grants exactly the address in use, and the user stops asking.

    The address cools down if it was released meanwhile.
    """
    user, owner, _ = lost()
    (asked,) = messages(user.reclaimer.wake(0.0))
    assert asked == SpaceRequest(
        getattr(asked, "request", 0), "blue", V4, (Range(3, 4),), 1, Need.COOLING, "web"
    )
    (grant, *_) = messages(owner.reclaimer.handle_request(user.header, asked, 0.0))
    assert isinstance(grant, Grant)
    assert [(run.start, run.stop, run.owner) for run in grant.runs] == [(3, 4, A)]
    assert [cooling.range for cooling in grant.cooling] == [Range(3, 4)]
    user.local.merge(V4, Ring.of(grant.runs))

    assert messages(user.reclaimer.wake(100.0)) == []
    assert not user.local.foreign


def test_addresses_are_reserved_for_a_daemon_that_is_not_admitted() -> None:
    """
    The owner reserves an unadmitted daemon's address for one cooldown after each request.

    No other key gets the address, even if it is the last one.
    """
    user, owner, _ = lost()
    user.readiness.admitted = False
    (asked,) = messages(user.reclaimer.wake(0.0))
    assert isinstance(asked, SpaceRequest)
    persist, answer = owner.reclaimer.handle_request(user.header, asked, 0.0)
    assert isinstance(persist, Persist)
    assert messages([answer]) == [SpaceRefusal(asked.request, RefusalReason.NOT_READY)]
    assert owner.free() == 15
    assert owner.local.pools.take(BLUE, 1, [Range(3, 4)], cooling=True) is None
    later = SETTINGS.loan_s - 0.1
    assert messages(owner.reclaimer.handle_request(user.header, asked, later)) == messages([answer]), (
        "a repeat writes nothing"
    )
    assert owner.reclaimer.wake(later + 0.1) == []
    assert owner.reclaimer.wake_at == later + SETTINGS.loan_s
    owner.reclaimer.wake(owner.reclaimer.wake_at)

    assert owner.free() == 16


def test_requests_are_repeated_well_within_a_cooldown() -> None:
    """Requests are repeated well within a cooldown, and a change of other addresses does not hasten them."""
    user, _, _ = lost()
    now = 0.0
    for _ in range(20):
        (asked,) = messages(user.reclaimer.wake(now))
        assert isinstance(asked, SpaceRequest)
        assert 0 < user.reclaimer.wake_at - now <= SETTINGS.loan_s / 4
        now = user.reclaimer.wake_at
    assert messages(user.reclaimer.wake(now))
    user.local.merge(V4, Ring.of([Run(12, 16, Token(1, 0), B, B)]))
    assert messages(user.reclaimer.wake(now + 0.01)) == []


def test_an_address_with_two_users_is_reported_at_both() -> None:
    """A duplicate IP is reported once at both daemons, and stays with its owner until a key is released."""
    user, owner, _ = lost()
    other = owner.use("db", 3)
    (asked,) = messages(user.reclaimer.wake(0.0))
    assert isinstance(asked, SpaceRequest)
    steps = owner.reclaimer.handle_request(user.header, asked, 0.0)
    (refusal,) = messages(steps)
    assert refusal == SpaceRefusal(asked.request, RefusalReason.TAKEN, other)
    here = user.reclaimer.handle_refusal(owner.header, refusal, 0.0)
    reports = [step for step in (*steps, *(here or ())) if isinstance(step, Report)]
    assert ["address-in-use-twice"] * 2 == [report.event for report in reports]
    assert user.reclaimer.conflicting_key(Loan(V4, Range(3, 4), "web"), B) == "db"
    owner.local.release_allocations([other], 1.0)
    (again,) = messages(user.reclaimer.wake(user.reclaimer.wake_at))
    assert isinstance(again, SpaceRequest)

    assert isinstance(messages(owner.reclaimer.handle_request(user.header, again, 1.0))[0], Grant)


def test_a_key_transferred_before_a_disk_restore_is_released_here() -> None:
    """A restored key is released here if the owner has its address under the same key."""
    user, owner, _ = lost()
    owner.use("web", 3)
    (asked,) = messages(user.reclaimer.wake(0.0))
    assert isinstance(asked, SpaceRequest)
    (refusal,) = messages(owner.reclaimer.handle_request(user.header, asked, 0.0))
    assert isinstance(refusal, SpaceRefusal)
    user.reclaimer.handle_refusal(owner.header, refusal, 0.0)

    assert not user.local.allocations


@pytest.mark.parametrize("state", [MemberState.DEAD, MemberState.LEFT, MemberState.ALIVE])
def test_a_reservation_outlasts_the_daemon_of_its_user(state: MemberState) -> None:
    """
    A reservation outlasts a daemon that is down, because its pods still run and it cannot renew.

    A daemon that has left has no pods.
    """
    user, owner, _ = lost()
    user.readiness.admitted = False
    (asked,) = messages(user.reclaimer.wake(0.0))
    assert isinstance(asked, SpaceRequest)
    owner.reclaimer.handle_request(user.header, asked, 0.0)
    owner.members.hear(Rumour(A, Endpoint("a", 1), state, 0), 1.0)
    for now in range(20, 200, 20):
        owner.reclaimer.wake(float(now))

    assert bool(owner.local.loans.of(V4)) == (state is MemberState.DEAD)


def test_a_grant_ends_the_reservation() -> None:
    """The user never reports a release of its own address, so a reservation would block it if it returned."""
    user, owner, _ = lost()
    (asked,) = messages(user.reclaimer.wake(0.0))
    assert isinstance(asked, SpaceRequest)
    owner.reclaimer.handle_request(user.header, replace(asked, need=Need.DRY_RUN), 0.0)
    assert owner.local.loans.of(V4)

    (grant, *_) = messages(owner.reclaimer.handle_request(user.header, asked, 0.0))
    owner.reclaimer.wake(0.0)

    assert isinstance(grant, Grant)
    assert (owner.local.loans.of(V4), owner.free()) == ((), 15)


def test_a_release_ends_the_reservation() -> None:
    """
    A release ends the reservation and starts a cooldown immediately.

    A late message about another request changes nothing.
    """
    user, owner, held = lost()
    user.readiness.admitted = False
    (asked,) = messages(user.reclaimer.wake(0.0))
    assert messages(user.reclaimer.wake(user.reclaimer.wake_at)) == [asked]
    assert isinstance(asked, SpaceRequest)
    owner.reclaimer.handle_request(user.header, asked, 1.0)
    assert user.reclaimer.foreign_in_use() == (Loan(V4, Range(3, 4), "web"),)
    user.local.release_allocations([held], 1.0)
    (released,) = messages(user.reclaimer.wake(1.0))
    assert released == replace(asked, within=())
    assert user.reclaimer.foreign_in_use() == ()

    assert owner.reclaimer.handle_request(user.header, replace(released, request=1), 1.0) == []
    assert owner.free() == 15
    assert isinstance(owner.reclaimer.handle_request(user.header, released, 1.0)[0], Persist)
    assert owner.free() == 16
