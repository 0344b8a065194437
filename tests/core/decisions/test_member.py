"""How a member replies to proposers, and how it learns of decisions."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.decisions.member import NOTICE_INTERVAL_S, DecisionMember
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol.decisions import (
    Ballot,
    ClusterConfig,
    Command,
    Removal,
    RingRanges,
)
from weaveipam.core.protocol.effects import Persist, SendMessage, Step, TakeNewIdentity
from weaveipam.core.protocol.messages import Header, Message
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.messages.voting import (
    Accept,
    Accepted,
    AdmissionRequest,
    AdmissionVote,
    ConfigShare,
    Decided,
    Declined,
    Objection,
    Prepare,
    Promise,
    RemovalNotice,
)
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint, MemberState, Pool, PoolRange, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.readiness import Readiness
from weaveipam.core.state.settings import AllocationSettings

ME, B, C, DEAD, NEW = (Peer(name, 1) for name in ("a", "b", "c", "dead", "new"))
RING = RingId("default", Family.V4)
BIRTH = ClusterGenesis(
    bytes(16), (ME, B, C, DEAD), (Pool("p", "default", (PoolRange(Family.V4, Range(0, 64), 26),)),)
)
SETTINGS = AllocationSettings(inquiry_s=1.0, recently_heard_s=5.0)
BALLOT = Ballot(1, 1, B)
PREPARE = Prepare(1, BALLOT, (DEAD,), 1, (), 0)
ACCEPT = Accept(1, BALLOT, Command((DEAD,), (), (ME, B, C)), ())


def member(me: Peer = ME, *there: Peer) -> DecisionMember:
    """A member that has just joined the cluster, and sees some others. Its decisions need all members."""
    local = LocalState(me, SETTINGS)
    local.join_cluster(BIRTH)
    members = Members(me, Endpoint(me.name, 1), 0.0)
    for peer in there:
        members.hear(Rumour(peer, Endpoint(peer.name, 1), MemberState.ALIVE, 0), 0.0)
    it = DecisionMember(me, SETTINGS, members, local, Random(1), Readiness(serving=True))
    it.restore(BIRTH, (), 0.0)
    return it


def hear(it: DecisionMember, message: object, sender: Peer = B, now: float = 100.0) -> list[Step]:
    """The steps after a message."""
    return it.receive(Header(bytes(8), sender, Endpoint(sender.name, 1)), message, now)  # type: ignore[arg-type]  # of some kind


def sent(steps: list[Step]) -> list[Message]:
    """The messages in some steps."""
    return [step.message for step in steps if isinstance(step, SendMessage)]


def decided(it: DecisionMember) -> None:
    """Make one decision with this member."""
    hear(it, PREPARE)
    hear(it, ACCEPT)
    hear(it, Decided(1))


def test_a_promise_is_on_disk_before_it_is_sent() -> None:
    """A promise is persisted before it is sent, and has all that is known of fenced members' addresses."""
    persist, told = hear(member(), PREPARE)

    assert isinstance(persist, Persist)
    assert isinstance(told, SendMessage)
    assert isinstance(told.message, Promise)
    assert {DEAD} == {run.owner for statement in told.message.statements for run in statement.runs}


def test_a_repeated_request_gets_the_same_answer() -> None:
    """A repeated request for a promise gets the same reply, without another write."""
    it = member()
    first = sent(hear(it, PREPARE))

    assert [first, []] == [
        sent(steps := hear(it, PREPARE)),
        [step for step in steps if type(step) is Persist],
    ]


def test_only_the_promised_ballot_is_accepted() -> None:
    """Only the promised ballot is accepted, and a repeated request gets the reply again."""
    it = member()
    (declined,) = sent(hear(it, ACCEPT))
    assert isinstance(declined, Declined)
    assert Objection.BALLOT is declined.why

    hear(it, PREPARE)
    assert [Accepted(1, BALLOT)] == sent(hear(it, ACCEPT)) == sent(hear(it, ACCEPT))


def test_the_next_request_completes_a_decision() -> None:
    """A request for the next decision completes the current one, since a proposer makes them in order."""
    it = member()
    hear(it, PREPARE)
    hear(it, ACCEPT)
    (told,) = sent(hear(it, Prepare(2, Ballot(0, 1, C), (), 1, (), 0), C))

    assert isinstance(told, Promise)
    assert 1 == it.number


def test_a_ballot_that_waits_for_clients_is_left_alone() -> None:
    """No other member takes over a ballot that waits for a pool to drain, so its addresses stay withheld."""
    it = member(ME, B, C, DEAD)
    it.acceptor.save(it.acceptor.state.as_founded(), 0.0)
    kept = (RingRanges(RING, (Range(0, 8),)),)
    for asked in range(1, 20):
        now = it.wake_at
        assert not [message for message in sent(it.wake(now)) if isinstance(message, Prepare)]
        hear(it, Prepare(2, Ballot(0, 1, B), (), asked, (), 0, (), kept), now=now)

    assert kept == it.acceptor.state.withheld


def test_a_member_that_lacks_decisions_gets_the_configuration() -> None:
    """The configuration is sent to a member that is new, lacks decisions, or proposes a past decision."""
    it = member()
    decided(it)
    declined, share = sent(hear(it, PREPARE, C))

    assert isinstance(declined, Declined)
    assert Objection.DECIDED is declined.why
    assert ConfigShare(it.acceptor.state.config) == share
    assert [share] == sent(hear(it, Decided(0), C)) == sent(hear(it, AdmissionRequest(0), NEW))
    assert [] == sent(hear(it, Decided(1), C))


def test_a_member_asks_for_missing_decisions() -> None:
    """A member that lacks decisions asks for them by replying with the number that it knows."""
    assert [Decided(0)] == sent(hear(member(), Decided(3)))


@pytest.mark.parametrize(
    "message",
    [
        replace(PREPARE, fenced=(ME,)),
        replace(ACCEPT, command=replace(ACCEPT.command, removes=(ME,))),
        RemovalNotice((ME,)),
        ConfigShare(ClusterConfig(2, (B, C), BIRTH.pools, (Removal(2, ME),))),
        ConfigShare(ClusterConfig(2, (B, C), BIRTH.pools)),
    ],
    ids=lambda message: type(message).__name__,
)
def test_a_removed_member_takes_a_new_identity(message: Message) -> None:
    """
    A member takes a new identity if it is removed or fenced, or missed a decision.

    The reason names the sender.
    """
    it = member()

    (end,) = hear(it, message)
    assert isinstance(end, TakeNewIdentity)
    assert end.why.startswith(f"{B.name} ")


def test_a_removal_of_others_is_ignored() -> None:
    """A member ignores a removal notice that lists only other members."""
    it = member()
    assert [] == hear(it, RemovalNotice((C, DEAD)))


def test_removed_members_are_notified() -> None:
    """Each packet of a fenced member can cause a notice, but not more than one a second."""
    it = member()
    hear(it, PREPARE)
    header = Header(bytes(8), DEAD, Endpoint("dead", 1))
    soon = 100.0 + NOTICE_INTERVAL_S / 2

    assert [RemovalNotice((DEAD,))] == sent(it.heard(header, 100.0))
    assert [] == it.heard(header, soon)
    assert [RemovalNotice((DEAD,))] == sent(it.heard(header, soon + NOTICE_INTERVAL_S))


def test_a_member_objects_to_removing_one_that_it_hears() -> None:
    """A member objects to a removal until some time after the target's last packet, unless it is forced."""
    it = member()
    it.heard(Header(bytes(8), DEAD, Endpoint("dead", 1)), 99.0)
    calls = (hear(it, PREPARE), hear(it, replace(PREPARE, forced=(DEAD,))), hear(it, PREPARE, now=104.5))
    promises = [message for steps in calls for message in sent(steps) if isinstance(message, Promise)]

    assert [(DEAD,), (), ()] == [promise.heard for promise in promises]


def test_only_electors_admit_new_members() -> None:
    """Only electors admit a member. They persist it before they reply, and reply again to a repeat."""
    persist, told = hear(member(), AdmissionRequest(0), NEW)

    assert isinstance(persist, Persist)
    assert isinstance(told, SendMessage)
    assert AdmissionVote(0, NEW) == told.message
    it = member(NEW)
    assert [] == hear(it, AdmissionRequest(0), Peer("newer", 1))


def test_nobody_is_admitted_shortly_after_a_promise() -> None:
    """
    Nobody is admitted shortly after a promise, because the ballot would have to restart.

    If the ballot takes long, a new daemon need not wait for it.
    """
    it = member()
    hear(it, PREPARE)

    assert [] == sent(hear(it, AdmissionRequest(0), NEW))
    assert [AdmissionVote(0, NEW)] == sent(hear(it, AdmissionRequest(0), NEW, now=103.0))
    (declined,) = sent(hear(it, ACCEPT, now=103.0))
    assert isinstance(declined, Declined)
    assert Objection.ROSTER_GREW is declined.why


def test_fenced_and_removed_members_are_not_admitted() -> None:
    """Fenced and removed members get no admission vote."""
    it = member()
    hear(it, PREPARE)
    assert [] == hear(it, AdmissionRequest(0), DEAD, now=200.0)
    hear(it, ACCEPT)
    hear(it, Decided(1))
    assert [] == hear(it, AdmissionRequest(1), DEAD, now=200.0)


def test_a_majority_of_the_electors_admits_a_member() -> None:
    """Admission needs three of four electors, or two including the first, and is persisted."""
    it = member(NEW)
    assert not it.admitted
    for elector in (DEAD, B):
        hear(it, AdmissionVote(0, NEW), elector)
        assert not it.admitted
    assert [] == hear(it, AdmissionVote(0, ME), C)  # it was sent to another newcomer
    steps = hear(it, AdmissionVote(0, NEW), C)

    assert it.admitted
    assert isinstance(steps[0], Persist)


def test_a_new_member_adopts_the_configuration() -> None:
    """A new member adopts the configuration, although it took no part in the earlier decisions."""
    it = member(NEW)
    config = ClusterConfig(3, (B, C), BIRTH.pools, (Removal(3, DEAD),))
    hear(it, ConfigShare(config))

    assert config == it.acceptor.state.config


def test_a_request_ends_if_it_was_decided_already() -> None:
    """A removal request ends when a new member learns that the removal was already decided."""
    it = member(NEW, B, C)
    it.proposer.remove((DEAD,), None, 100.0, forced=True)
    assert it.proposer.busy
    hear(it, ConfigShare(ClusterConfig(1, (B, C), BIRTH.pools, (Removal(1, DEAD),))))

    assert not it.proposer.busy


def test_an_older_configuration_is_ignored() -> None:
    """An older configuration is ignored, because it may be delayed or meant for an earlier identity."""
    it = member()
    decided(it)

    assert [] == hear(it, ConfigShare(ClusterConfig(0, (ME, B, C, DEAD), BIRTH.pools)))


def test_a_sync_brings_missing_decisions() -> None:
    """A sync brings the missing decisions, and sends nothing to a member that is up to date."""
    it = member()
    decided(it)
    header = Header(bytes(8), C, Endpoint("c", 1))

    assert [ConfigShare(it.acceptor.state.config)] == [tell.message for tell in it.missing_config(header, 0)]
    assert [] == it.missing_config(header, 1)


def test_the_view_lists_fenced_members() -> None:
    """The view lists fenced members until the decision, even at members that have only promised."""
    it = member()
    hear(it, PREPARE)
    view = it.view(100.0)
    assert ((DEAD,), False, 0) == (view.fenced, view.busy, view.number)

    hear(it, ACCEPT)
    hear(it, Decided(1))
    view = it.view(100.0)
    assert ((), 1) == (view.fenced, view.number)
