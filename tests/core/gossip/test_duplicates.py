"""Two processes with one identity or name."""

from __future__ import annotations

from dataclasses import dataclass, field
from random import Random

import pytest

from ring.ring import Peer
from weaveipam.core.gossip.duplicates import BLOCK_S, QUERIES_MAX, DuplicateIdentity
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol.effects import Report, SendMessage, Step, TakeNewIdentity
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.identity import DuplicateNotice, PresenceQuery, PresenceReply
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.values import Endpoint, MemberState

A, LATER = Peer("a", 1), Peer("a", 2)
HOME, AWAY, THIRD = Endpoint("home", 1), Endpoint("away", 1), Endpoint("third", 1)


def header(identity: Peer, endpoint: Endpoint) -> Header:
    """The header of a packet."""
    return Header(bytes(8), identity, endpoint)


@dataclass
class Process:
    """A process, and the messages that it gets."""

    identity: Peer
    endpoint: Endpoint
    number: int
    serving: bool = True
    duplicates: DuplicateIdentity = field(init=False)
    members: Members = field(init=False)

    def __post_init__(self) -> None:
        self.members = Members(self.identity, self.endpoint, 0.0)
        self.duplicates = DuplicateIdentity(self.members, Random(self.number))
        self.duplicates.process = self.number
        self.duplicates.serving = self.serving

    @property
    def header(self) -> Header:
        """The header of its packets."""
        return header(self.identity, self.endpoint)

    def hear(self, other: Process, message: object, now: float = 1.0) -> list[Step]:
        """Handle a message of another process."""
        assert isinstance(message, PresenceQuery | PresenceReply | DuplicateNotice)
        return self.duplicates.receive(other.header, message, now)


def member() -> Process:
    """A member that sees identity `A` at home."""
    made = Process(Peer("m", 1), THIRD, 99)
    made.members.hear(Rumour(A, HOME, MemberState.ALIVE, 0), 0.0)
    return made


def deny(at: Process, asker: Process) -> dict[Endpoint, object]:
    """Returns a member's reply to a process that asks to join."""
    holder = at.duplicates.holder(asker.header)
    assert holder is not None
    steps = at.duplicates.refuse(asker.header, holder, asker.number, serves=asker.serving)
    return {step.target: step.message for step in steps}


def sent(steps: list[Step]) -> dict[Endpoint, object]:
    """Messages by receiver."""
    return {step.target: step.message for step in steps if isinstance(step, SendMessage)}


def proved(original: Process, copy: Process) -> tuple[list[Step], list[Step]]:
    """The steps of both processes after a member has proved to them that they are two."""
    at = member()
    said = deny(at, copy)
    copy.hear(at, said[copy.endpoint])
    here = sent(original.hear(at, said[original.endpoint]))[THIRD]
    both = sent(at.hear(original, here))
    back = both.get(original.endpoint)
    return original.hear(at, back) if back else [], copy.hear(at, both[copy.endpoint])


@pytest.mark.parametrize(
    ("original_serves", "copy_serves", "original_ends", "copy_ends"),
    [(True, False, False, True), (True, True, True, True), (False, False, False, True)],
)
def test_the_copy_takes_a_new_identity(
    original_serves: bool,
    copy_serves: bool,
    original_ends: bool,
    copy_ends: bool,
) -> None:
    """The copy takes a new identity. If both have served clients, the original does too."""
    original, copy = Process(A, HOME, 1, original_serves), Process(A, AWAY, 2, copy_serves)
    here, there = proved(original, copy)

    assert original_ends == any(isinstance(step, TakeNewIdentity) for step in here)
    assert copy_ends == any(isinstance(step, TakeNewIdentity) for step in there)
    reported = [step.event for step in here if isinstance(step, Report)]
    assert (["clone"] if original_serves and not copy_serves else []) == reported


def test_a_daemon_that_moved_is_not_accused() -> None:
    """A daemon at a new endpoint waits while nothing replies at the old one, and reports why."""
    at, moved = member(), Process(A, AWAY, 2, serving=False)
    said = deny(at, moved)

    assert moved.hear(at, said[AWAY]) == []
    assert moved.duplicates.refused_until > 1e9
    assert "home:1" in moved.duplicates.why
    at.members.hear(Rumour(A, HOME, MemberState.DEAD, 0), 2.0)
    assert at.duplicates.holder(moved.header) is None
    moved.duplicates.note_admission(at.header)
    assert moved.duplicates.refused_until < 0


def test_another_identity_waits_for_the_name() -> None:
    """A newer identity does not displace a running daemon. It waits, and reports that once."""
    original, later = Process(A, HOME, 1), Process(LATER, AWAY, 2, serving=False)
    here, there = proved(original, later)

    assert not any(isinstance(step, TakeNewIdentity) for step in (*here, *there))
    for sent in (here, there):
        assert ["name-in-use"] == [step.event for step in sent if isinstance(step, Report)]
    assert 1.0 < later.duplicates.refused_until < 100.0


def test_late_answers_prove_nothing() -> None:
    """A process ignores proofs for another process, and replies to other queries."""
    copy = Process(A, AWAY, 2)
    stale = DuplicateNotice(7, A, HOME, proved=True, serves=True)

    assert copy.hear(member(), stale) == []
    assert copy.duplicates.receive(header(A, HOME), PresenceReply(5, 1, serves=True), 1.0) == []


def test_two_serving_processes_query_each_other() -> None:
    """A daemon that sees its identity at another endpoint asks there. A reply of another process is proof."""
    original, copy = Process(A, HOME, 1), Process(A, AWAY, 2)
    (call,) = original.duplicates.query_endpoint(AWAY, 1.0)
    assert original.duplicates.query_endpoint(AWAY, 1.5) == []
    here = sent(copy.hear(original, call.message))[HOME]

    assert [TakeNewIdentity] == [type(step) for step in original.hear(copy, here)]


def test_two_processes_without_other_members_wait() -> None:
    """If two processes see only each other, and neither serves, both wait."""
    one, other = (Process(A, at, number, serving=False) for at, number in ((HOME, 1), (AWAY, 2)))
    (call,) = one.duplicates.query_endpoint(AWAY, 1.0)
    told_of = one.hear(other, sent(other.hear(one, call.message))[HOME])

    assert ["clone"] == [step.event for step in told_of if isinstance(step, Report)]
    assert 1.0 + BLOCK_S == one.duplicates.refused_until
    assert "copy of this disk" in one.duplicates.why


def test_its_own_echo_proves_nothing() -> None:
    """A daemon's own packet from another address is not taken for a duplicate."""
    original = Process(A, HOME, 1)
    (call,) = original.duplicates.query_endpoint(AWAY, 1.0)
    here = sent(original.hear(original, call.message))[HOME]

    assert original.hear(original, here) == []


def test_the_number_of_queries_is_limited() -> None:
    """A member stores only the latest queries, however many processes ask."""
    at, copy = member(), Process(A, AWAY, 2)
    first = deny(at, copy)[HOME]
    for _ in range(QUERIES_MAX):
        deny(at, copy)
    assert isinstance(first, PresenceQuery)

    assert [] == at.hear(Process(A, HOME, 1), PresenceReply(first.query, 1, serves=True))
