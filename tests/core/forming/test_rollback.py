"""Rollback counters, which reveal that a disk was restored to an earlier state."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from ring.ring import Peer
from support.members import header
from weaveipam.core.forming.rollback import (
    COUNTERS_MAX,
    REPEAT_S,
    WITNESS_CHECK_S,
    WITNESSES,
    WITNESSES_ASKED,
    RollbackWitness,
)
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol.effects import Durability, Persist, Report, SendMessage, TakeNewIdentity
from weaveipam.core.protocol.messages.identity import WitnessReply, WitnessRequest
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.records import RollbackMark
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.core.state.readiness import Readiness
from weaveipam.core.state.settings import AllocationSettings

ME = Peer("me", 5)
SETTINGS = AllocationSettings(rollback_counter_s=1.0)


@dataclass
class World:
    """A daemon, and members that reply when the test lets them."""

    names: tuple[str, ...] = ("a", "b", "c", "d", "e")
    me: Peer = ME
    members: Members = field(init=False)
    counters: RollbackWitness = field(init=False)

    def __post_init__(self) -> None:
        self.members = Members(self.me, Endpoint("me", 1), 0.0)
        for name in self.names:
            self.hear(name, MemberState.ALIVE)
        self.counters = RollbackWitness(self.me, SETTINGS, self.members, 0, Readiness(admitted=True))

    def hear(self, name: str, state: MemberState) -> None:
        """Apply a rumour about a member."""
        self.members.hear(Rumour(Peer(name, 1), Endpoint(name, 1), state, 0), 0.0)

    def told(self, steps: Iterable[object]) -> set[str]:
        """The receivers of the counter."""
        return {
            step.target.host
            for step in steps
            if isinstance(step, SendMessage) and type(step.message) is WitnessRequest
        }

    def answer(
        self, name: str, counter: int, proven: int = 0, before: int | None = None
    ) -> list[TakeNewIdentity]:
        """Lets a member reply with the counter that it has stored."""
        told = WitnessReply(self.me, counter, 0, proven, before)
        steps = self.counters.receive_reply(header(Peer(name, 1)), told, serving=True)
        return [step for step in steps if isinstance(step, TakeNewIdentity)]


def test_allocations_raise_the_counter_once_in_a_while() -> None:
    """Allocations raise the counter periodically, and the counter is on stable storage before it is sent."""
    it = World()
    it.counters.raise_soon(10.0)
    it.counters.raise_soon(10.5)
    assert it.counters.wake_at == 11.0
    assert it.counters.wake(10.9) == []
    first, *rest = it.counters.wake(11.0)

    assert isinstance(first, Persist)
    assert (RollbackMark(ME, 1, 0),) == first.put
    assert Durability.HOST is first.durability
    assert WITNESSES == len(it.told(rest)) == len(rest)
    assert it.counters.wake_at > 1e9


def test_the_counter_is_sent_until_it_is_confirmed() -> None:
    """The counter is resent only to witnesses that have not confirmed it."""
    it = World()
    it.counters.raise_soon(0.0)
    first, *others = sorted(it.told(it.counters.wake(1.0)))
    assert it.answer(first, 1) == []
    assert set(others) == it.told(it.counters.wake(1.0 + REPEAT_S))
    for witness in others:
        it.answer(witness, 1)

    assert it.counters.wake(1.0 + 2 * REPEAT_S) == []


def test_more_members_are_asked_after_a_restart() -> None:
    """A restarted daemon asks more members, because witnesses may have missed the counter."""
    it = World(tuple("abcdefghij"))
    it.counters.restore([RollbackMark(ME, 7)], 0.0)
    asked = it.told(it.counters.ask(WITNESSES_ASKED))
    assert it.told(it.counters.ask()) < asked
    assert WITNESSES_ASKED == len(asked)
    for witness in asked:
        assert not it.counters.known
        it.answer(witness, 7)

    assert it.counters.known


def test_a_new_witness_gets_the_counter() -> None:
    """A member that replaces a dead witness gets the counter, even if nothing was allocated since."""
    it = World()
    it.counters.raise_soon(0.0)
    witnesses = it.told(it.counters.wake(1.0))
    for witness in witnesses:
        it.answer(witness, 1)
    it.counters.wake(1.0 + REPEAT_S)
    it.hear(min(witnesses), MemberState.DEAD)
    fresh = it.told(it.counters.wake(1.0 + REPEAT_S + WITNESS_CHECK_S))

    assert 1 == len(fresh)
    assert fresh.isdisjoint(witnesses)


def test_the_witnesses_follow_from_names() -> None:
    """
    Each daemon's witnesses are derived from the names, so its next process asks the same ones.

    Different daemons have different witnesses.
    """
    asked = [World(me=Peer(f"n{number}", 1)).counters.ask() for number in range(20)]
    again = [World(me=Peer(f"n{number}", 1)).counters.ask() for number in range(20)]

    assert asked == again
    assert len({frozenset(World().told(tells)) for tells in asked}) > 3


def test_a_restart_restores_the_counters() -> None:
    """A restart restores the counters, but the daemon's own counter counts only for the same identity."""
    it = World()
    it.counters.restore([RollbackMark(ME, 7), RollbackMark(Peer("a", 1), 3, 3, 5)], 0.0)
    other = World(me=Peer("me", 6))
    other.counters.restore([RollbackMark(ME, 7)], 0.0)

    assert (7, 0) == (it.counters.counter, other.counters.counter)
    a = Peer("a", 1)
    assert [SendMessage(Endpoint("a", 1), WitnessReply(a, 3, 8, 3))] == it.counters.receive_counter(
        header(a), WitnessRequest(2, 2, 8, "me")
    )


def test_a_disk_that_went_back_is_detected() -> None:
    """A higher counter than on disk ends this identity. Counters of other identities do not count."""
    it = World()
    it.counters.restore([RollbackMark(ME, 7, 7)], 0.0)

    assert [] == it.answer("a", 7, 7)
    assert [] == it.counters.receive_reply(
        header(Peer("a", 1)), WitnessReply(Peer("me", 4), 9, 0), serving=False
    )
    assert [TakeNewIdentity] == [type(step) for step in it.answer("a", 8, 7)]


def raised(counters: RollbackWitness, at: float) -> RollbackMark:
    """The record on disk after an allocation."""
    counters.raise_soon(at)
    noted, *_ = counters.wake(at + 1.0)
    assert isinstance(noted, Persist)
    (one,) = noted.put
    assert isinstance(one, RollbackMark)
    return one


def test_counters_without_witnesses_hide_no_rollback() -> None:
    """A lost proven counter is detected, however often the daemon raised its counter alone."""
    it = World()
    it.counters.restore([RollbackMark(ME, 7, 7)], 0.0)
    assert RollbackMark(ME, 8, 7) == raised(it.counters, 0.0)
    again = World()
    again.counters.restore([raised(it.counters, 2.0)], 3.0)

    assert {(9, 7)} == {
        (tell.message.counter, tell.message.proven)
        for tell in again.counters.ask()
        if isinstance(tell.message, WitnessRequest)
    }
    assert [] == again.answer("a", 9, 7)
    assert RollbackMark(ME, 10, 7) == raised(again.counters, 4.0), "a knows no more than this disk"
    assert [TakeNewIdentity] == [type(step) for step in again.answer("b", 8, 8)]


def test_confirmed_counters_are_proven() -> None:
    """A confirmed counter is proven, and the next process learns the last proven counter."""
    it = World()
    it.counters.restore([RollbackMark(ME, 7, 7)], 0.0)
    assert not it.counters.confirmed
    it.answer("a", 7, 7, before=6)
    assert not it.counters.confirmed
    it.answer("b", 7, 7, before=7)
    assert it.counters.confirmed

    assert RollbackMark(ME, 8, 8) == raised(it.counters, 0.0)
    assert RollbackMark(ME, 9, 9) == raised(it.counters, 2.0)
    assert [TakeNewIdentity] == [type(step) for step in it.answer("c", 9, 9, before=8)], (
        "b was away when that was told"
    )


def test_counters_are_proven_once_all_witnesses_answer() -> None:
    """Counters are proven once all witnesses reply, so a daemon that was isolated is protected again."""
    it = World()
    assert RollbackMark(ME, 1, 0) == raised(it.counters, 0.0)
    it.answer("a", 1)
    assert RollbackMark(ME, 2, 0) == raised(it.counters, 2.0)
    for name in it.names:
        it.answer(name, 2)

    assert RollbackMark(ME, 3, 3) == raised(it.counters, 4.0)


def test_a_witness_sends_the_counter_from_before_this_process() -> None:
    """A witness keeps replying with the counter from before the asking process, until it restarts itself."""
    it, a = World(), Peer("a", 1)

    def before(counters: RollbackWitness, counter: int, process: int) -> int | None:
        *_, tell = counters.receive_counter(header(a), WitnessRequest(counter, counter, process, "me"))
        assert isinstance(tell, SendMessage)
        assert isinstance(tell.message, WitnessReply)
        return tell.message.before

    assert [None, None, 3, 3] == [before(it.counters, 3, process) for process in (8, 8, 9, 9)]
    assert 3 == before(it.counters, 4, 10)
    restarted = World()
    restarted.counters.restore([RollbackMark(a, 4, 4, 10)], 0.0)
    assert None is before(restarted.counters, 4, 10)
    assert 4 == before(restarted.counters, 4, 11)


def test_a_late_counter_of_an_earlier_process_is_harmless() -> None:
    """
    A witness ignores an earlier process's late counter.

    Otherwise the next process would mistake its own counters for those of another process.
    """
    it, a = World(), Peer("a", 1)
    for counter, process in ((3, 8), (3, 9), (5, 9), (3, 8)):
        it.counters.receive_counter(header(a), WitnessRequest(counter, counter, process, "me"))

    assert [SendMessage(Endpoint("a", 1), WitnessReply(a, 5, 9, 5, before=3))] == it.counters.receive_counter(
        header(a), WitnessRequest(5, 5, 9, "me")
    )


def test_a_later_identity_matters_before_serving() -> None:
    """News of a later identity ends this identity only if the daemon is not serving yet."""
    it, later = World(), Peer("me", 9)
    told = WitnessReply(later, 0, 0)

    ends = it.counters.receive_reply(header(Peer("a", 1)), told, serving=False)
    assert [later] == [step.later for step in ends if isinstance(step, TakeNewIdentity)]
    assert [] == it.counters.receive_reply(header(Peer("a", 1)), told, serving=True)


def test_a_witness_stores_the_highest_counter() -> None:
    """A witness stores the highest counter. A later identity replaces it; an earlier one gets no reply."""
    it, a = World(), Peer("a", 1)
    for counter, known in ((3, 3), (2, 3), (5, 5)):
        *noted, tell = it.counters.receive_counter(header(a), WitnessRequest(counter, 0, 8, "me"))
        assert tell == SendMessage(Endpoint("a", 1), WitnessReply(a, known, 8))
        assert bool(noted) == (counter == known)
    it.counters.receive_counter(header(Peer("a", 2)), WitnessRequest(0, 0, 8, "me"))

    assert [] == it.counters.receive_counter(header(a), WitnessRequest(9, 0, 8, "me"))


def test_a_counter_for_another_witness_is_ignored() -> None:
    """A counter that is addressed to another witness is ignored, because it would look like news later."""
    assert [] == World().counters.receive_counter(header(Peer("a", 1)), WitnessRequest(3, 0, 8, "b"))


def test_the_number_of_stored_counters_is_limited() -> None:
    """The number of stored counters is limited. Further daemons get no reply, and are reported."""
    it = World()
    it.counters.restore((RollbackMark(Peer(f"n{number}", 1), 1) for number in range(COUNTERS_MAX)), 0.0)
    (report,) = it.counters.receive_counter(header(Peer("a", 1)), WitnessRequest(1, 0, 8, "me"))

    assert isinstance(report, Report)
    assert "marks-full" == report.event
