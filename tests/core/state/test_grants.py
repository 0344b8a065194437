"""Grants that are not acknowledged yet."""

from __future__ import annotations

from dataclasses import dataclass

from ring.address import Family
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.messages.transfer import Grant
from weaveipam.core.protocol.records import PendingGrant
from weaveipam.core.protocol.values import NAMES, Allocation, Endpoint, MemberState, RingId, RingRuns
from weaveipam.core.state.grants import Grants
from weaveipam.core.state.rings import Rings
from weaveipam.core.state.settings import AllocationSettings

ME, RECEIVER = Peer("me", 1), Peer("receiver", 1)
RUN = Run(0, 8, Token(0, 1), RECEIVER, ME)
SETTINGS = AllocationSettings(repeat_s=1.0)


@dataclass
class World:
    """The grants of a daemon, and its members."""

    grants: Grants
    members: Members


def world(*, known: bool = True) -> World:
    """One grant was just sent. Its receiver may be unknown."""
    members = Members(ME, Endpoint("me", 1), 0.0)
    if known:
        members.hear(Rumour(RECEIVER, Endpoint("receiver", 1), MemberState.ALIVE, 0), 0.0)
    grants = Grants(SETTINGS)
    grants.add(PendingGrant(5, RECEIVER, RingId("default", Family.V4), (RUN,)), 9, 0.0)
    return World(grants, members)


def test_repeated_with_growing_pauses_until_acknowledged() -> None:
    """A grant is repeated unchanged, with growing pauses, until it is acknowledged."""
    sender = world()
    sent = []
    for _ in range(3):
        at = sender.grants.wake_at
        sent += [(at, tell.message) for tell in sender.grants.wake(sender.members, at)]

    assert [1.0, 3.0, 7.0] == [at for at, _ in sent]
    assert {Grant(5, 9, RingId("default", Family.V4), (RUN,))} == {message for _, message in sent}


def test_acknowledged_is_forgotten_on_disk_too() -> None:
    """An acknowledgement deletes the grant's record, and a second acknowledgement does nothing."""
    sender = world()
    (persist,) = sender.grants.acknowledged(5, RECEIVER)

    assert 1 == len(persist.delete)
    assert [] == sender.grants.acknowledged(5, RECEIVER)
    assert [] == sender.grants.wake(sender.members, 100.0)


def test_only_the_receiver_can_acknowledge() -> None:
    """Only the receiver can acknowledge a grant, and not another identity with its name."""
    sender = world()

    assert [] == sender.grants.acknowledged(5, Peer("receiver", 2))
    assert 1 == len(sender.grants)


def test_kept_while_the_receiver_is_unknown() -> None:
    """The grant waits until the receiver's endpoint is known."""
    sender = world(known=False)

    assert [] == sender.grants.wake(sender.members, 10.0)
    assert 1 == len(sender.grants)


def test_restored_is_repeated_at_once() -> None:
    """After a restart, all open grants are sent again."""
    sender = world()
    grants = Grants(SETTINGS)
    grants.restore([PendingGrant(5, RECEIVER, RingId("default", Family.V4), (RUN,))], 50.0)

    assert 50.0 == grants.wake_at
    assert 1 == len(grants.wake(sender.members, 50.0))


def test_a_doubled_request_is_recognised() -> None:
    """A duplicate request is recognized by its number and its sender."""
    sender = world()

    assert sender.grants.was_granted(RECEIVER, 9)
    assert not sender.grants.was_granted(ME, 9)


def test_the_grant_of_a_name_has_arrived_with_the_name() -> None:
    """
    A name's grant counts as arrived only when the name's own address is restated.

    Its other addresses may be restated while the grant is still in flight.
    """
    v6 = RingId("default", Family.V6)
    named = Run(NAMES.start, NAMES.start + 1, Token(0, 1), RECEIVER, ME)
    grants, rings = Grants(SETTINGS), Rings(ME, b"")
    record = PendingGrant(5, RECEIVER, RingId("default", Family.V4), (RUN,), (RingRuns(v6, (named,)),))
    grants.add(record, 0, 0.0)
    rings.merge(record.ring, Ring.of([RUN._replace(token=Token(0, 2), author=RECEIVER)]))

    assert [] == grants.acknowledge_restated(rings)
    rings.merge(v6, Ring.of([named._replace(token=Token(0, 2), author=RECEIVER)]))
    assert 1 == len(grants.acknowledge_restated(rings))
    assert 0 == len(grants)


def test_the_last_receiver_of_a_key_counts() -> None:
    """A key's last receiver stays known when an earlier receiver is removed."""
    key = Allocation("k", "default", (), durable=True)
    ring = RingId("default", Family.V4)
    grants = Grants(SETTINGS)
    for number, receiver in enumerate((RECEIVER, Peer("other", 1))):
        grants.add(PendingGrant(number, receiver, ring, (RUN,), allocations=(key,)), 0, 0.0)
        grants.acknowledged(number, receiver)
    grants.apply_decision(lambda record: None if record.receiver == RECEIVER else record)

    assert Peer("other", 1) == grants.receiver_of("default", "k")
