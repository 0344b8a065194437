"""A member of the explorer handles messages as the daemon does, without time and disks."""

from __future__ import annotations

from ring.address import Range
from ring.ring import Peer
from simulations.explorer.member import POOL, RING, Member, SentMessage, Step
from simulations.explorer.old_release import OldProposal
from simulations.explorer.shell import Shell
from simulations.explorer.worlds import World
from weaveipam.core.decisions.ballot import DecisionRequest
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.transfer import Grant, GrantAck
from weaveipam.core.protocol.messages.voting import (
    Accept,
    Accepted,
    AdmissionRequest,
    AdmissionVote,
    ConfigShare,
    Decided,
    Prepare,
    Promise,
    RemovalNotice,
)
from weaveipam.core.rules import RULES

A, B, N, X = (Peer(name, 1) for name in "abnx")
SHELL = Shell(RULES, frozenset())
FIRST = dict(zip((A, B, X, N), World(seeds="abx", newcomers="n", owners="abx").members(), strict=True))
REMOVE_X = DecisionRequest(removes=frozenset({X}))


def told(member: Member, *messages: SentMessage) -> tuple[Member, list[SentMessage]]:
    """A member after it has received some messages, and the messages that it sent."""
    sent: list[SentMessage] = []
    for message in messages:
        member, more = SHELL.receive(member, message)
        sent += more
    return member, sent


def to(peer: Peer, messages: list[SentMessage] | tuple[SentMessage, ...], kind: type) -> SentMessage:
    """The message of the given class that is addressed to a peer."""
    (found,) = [message for message in messages if message.to == peer and isinstance(message.content, kind)]
    return found


def decided() -> tuple[Member, Member]:
    """Members A and B after they have removed X."""
    begun = SHELL.begin(FIRST[A], REMOVE_X, OldProposal)
    assert begun is not None
    a, calls = begun
    b, promises = told(FIRST[B], to(B, calls, Prepare))
    a, accepts = told(a, to(A, promises, Promise))
    b, answers = told(b, to(B, accepts, Accept))
    a, sent = told(a, *[answer for answer in answers if answer.to == A])
    b, _ = told(b, to_all(sent))
    return a, b


def to_all(messages: list[SentMessage]) -> SentMessage:
    """The message that announces the decision."""
    (found,) = [message for message in messages if isinstance(message.content, Decided)]
    return found


def test_a_removal_takes_five_steps_of_two_members() -> None:
    """After a removal's five steps, both members know the decision, and live members own all addresses."""
    a, b = decided()

    assert a.acceptor.config == b.acceptor.config
    assert a.ring == b.ring
    assert [0, 1, 2] == sorted([*a.owned(), *b.owned()])


def test_an_owner_has_granted_before_anybody_hears_of_it() -> None:
    """A donor stops owning an address immediately, and the receiver can learn of it from any member."""
    granted = SHELL.grant(FIRST[A], 0, B)
    assert granted is not None
    a, (message,) = granted

    assert [] == [*a.owned()]
    assert message.to is None
    assert isinstance(message.content, Ownership)
    assert [0, 1] == [*told(FIRST[B], message)[0].owned()]


def test_nobody_grants_what_is_not_its_own_or_to_those_who_are_gone() -> None:
    """A member cannot grant an address that it does not own, nor grant one to itself or a removed member."""
    a, _ = decided()

    assert SHELL.grant(FIRST[A], 1, B) is None
    assert SHELL.grant(FIRST[A], 0, A) is None
    assert SHELL.grant(a, 0, X) is None
    assert SHELL.grant(FIRST[A], 0, X) is not None


def test_a_newcomer_is_admitted_by_a_majority() -> None:
    """Two of three electors suffice to admit a newcomer, which cannot propose a removal before that."""
    asked = SHELL.request_admission(FIRST[N])
    assert asked is not None
    n, messages = asked
    assert {A, B, X} == {message.to for message in messages}
    answers = [
        to(N, told(FIRST[peer], to(peer, messages, AdmissionRequest))[1], AdmissionVote) for peer in (A, B)
    ]

    n, _ = told(n, answers[0])
    assert not n.acceptor.admitted
    assert SHELL.begin(n, REMOVE_X, OldProposal) is None
    n, _ = told(n, answers[1])
    assert n.acceptor.admitted


def test_a_newcomer_that_is_behind_is_told_what_was_decided() -> None:
    """A newcomer that lags behind adopts the configuration, and asks the current electors."""
    a, _ = decided()
    asked = SHELL.request_admission(FIRST[N])
    assert asked is not None
    n, messages = asked
    _, (share,) = told(a, to(A, [*messages], AdmissionRequest))
    assert isinstance(share.content, ConfigShare)
    n, again = told(n, share)

    assert 1 == n.acceptor.config.number
    asked_again = {message.to for message in again if isinstance(message.content, AdmissionRequest)}
    assert {*a.acceptor.config.electors} == asked_again


def test_who_hears_that_it_is_over_stops() -> None:
    """A removed member stops and owns nothing. The removal of another member does not affect it."""
    x, _ = told(FIRST[X], SentMessage(A, X, RemovalNotice((B,))))
    assert [2] == [*x.owned()]
    x, _ = told(x, SentMessage(A, X, RemovalNotice((X,))))

    assert x.is_notified
    assert x.stopped
    assert [] == [*x.owned()]


def test_who_is_heard_is_not_called_gone() -> None:
    """A member that responds can only be removed by force."""
    shell = Shell(RULES, frozenset({X}))
    begun = shell.begin(FIRST[A], REMOVE_X, OldProposal)
    assert begun is not None
    assert begun[0].proposal is None
    assert () == begun[1]

    insisted = shell.begin(
        FIRST[A], DecisionRequest(removes=frozenset({X}), forced=frozenset({X})), OldProposal
    )
    assert insisted is not None
    assert insisted[0].proposal is not None


def test_to_hear_that_more_are_gone_begins_another_ballot() -> None:
    """Learning that more members are gone starts a ballot with a higher round, which repeats the promises."""
    begun = SHELL.begin(FIRST[A], REMOVE_X, OldProposal)
    assert begun is not None
    a, calls = begun
    again = SHELL.widen(a, [B])
    assert again is not None

    prepare = to(B, [*calls], Prepare).content
    assert isinstance(prepare, Prepare)
    assert again[0].acceptor.promised is not None
    assert again[0].acceptor.promised > prepare.ballot
    assert {B, X} == again[0].acceptor.fenced


NO_POOL = DecisionRequest(drop=(POOL,), vacates=(RingRanges(RING, (Range(0, 3),)),))


def asked_for_no_pool(member: Member) -> tuple[Member, Prepare]:
    """A member that has proposed to delete the pool, and its request for promises."""
    begun = SHELL.begin(member, NO_POOL, OldProposal)
    assert begun is not None
    call = to(B, begun[1], Prepare).content
    assert isinstance(call, Prepare)
    return begun[0], call


def done(step: Step | None) -> Member:
    """The member after a step, which must be possible."""
    assert step is not None
    return step[0]


def test_what_is_about_to_belong_to_no_pool_is_kept_back() -> None:
    """After its promise, a member does not allocate or grant the address. Other members still allocate."""
    _, call = asked_for_no_pool(FIRST[A])
    b, _ = told(FIRST[B], SentMessage(A, B, call))

    assert SHELL.allocate(b, 1) is None
    assert SHELL.grant(b, 1, A) is None
    assert SHELL.allocate(FIRST[X], 2) is not None
    assert SHELL.allocate(FIRST[X], 1) is None, "it is another's"


def test_what_is_in_use_is_told_and_keeps_the_pool() -> None:
    """While an address is in use, its pool cannot be deleted. The proposer can ask again later."""
    a, call = asked_for_no_pool(FIRST[A])
    b = done(SHELL.allocate(FIRST[B], 1))
    assert SHELL.allocate(b, 1) is None
    assert SHELL.grant(b, 1, A) is None
    b, promises = told(b, SentMessage(A, B, call))
    _, more = told(FIRST[X], SentMessage(A, X, call))
    a, sent = told(a, to(A, promises, Promise), to(A, more, Promise))
    assert a.proposal is not None
    assert a.proposal.command is None
    assert not [message for message in sent if isinstance(message.content, Accept)]

    again = SHELL.repeat_prepare(a)
    assert again is not None
    b, promises = told(done(SHELL.release(b, 1)), to(B, again[1], Prepare))
    _, more = told(FIRST[X], to(X, again[1], Prepare))
    a, _ = told(again[0], to(A, promises, Promise), to(A, more, Promise))
    assert a.proposal is not None
    assert a.proposal.command is not None
    assert (POOL,) == a.proposal.command.drop


def test_nobody_is_asked_again_while_nothing_is_in_use() -> None:
    """A member asks again only when all members have responded and an address was in use."""
    a, _ = asked_for_no_pool(done(SHELL.allocate(FIRST[A], 0)))
    assert SHELL.repeat_prepare(a) is None
    assert SHELL.repeat_prepare(FIRST[A]) is None


def test_what_is_handed_over_is_in_use_until_the_heir_has_it() -> None:
    """A handed-over address is in use at the heir once it acknowledges the grant. A repeat does nothing."""
    b = done(SHELL.allocate(FIRST[B], 1))
    assert SHELL.transfer_in_use(FIRST[B], 1, A) is None, "nobody uses it"
    step = SHELL.transfer_in_use(b, 1, A)
    assert step is not None
    b, messages = step
    grant = to(A, messages, Grant)
    assert [] == [*b.owned()]
    assert {1} == b.in_use

    a, answers = told(FIRST[A], grant)
    assert {1} == a.in_use
    b, _ = told(b, to(B, answers, GrantAck))
    assert frozenset() == b.in_use
    a = done(SHELL.release(a, 1))
    a, again = told(a, grant)
    assert frozenset() == a.in_use
    assert 1 == len(again)


def test_an_heir_waits_for_the_user_of_what_a_leaver_gave() -> None:
    """The new owner cannot allocate the address before the grant, nor accept the grant after a promise."""
    shell = Shell(RULES, frozenset(), "b")
    step = shell.transfer_in_use(done(shell.allocate(FIRST[B], 1)), 1, A)
    assert step is not None
    grant = to(A, step[1], Grant)
    a, _ = told(FIRST[A], *(message for message in step[1] if message.to is None))
    assert [0, 1] == [*a.owned()]
    assert shell.allocate(a, 1) is None

    keeps, _ = asked_for_no_pool(a)
    after, sent = told(keeps, grant)
    assert (keeps, []) == (after, sent)
    assert {1} == told(a, grant)[0].in_use


def test_a_decision_on_pools_confines_the_ring() -> None:
    """After a decision on pools, members forget addresses without a pool, and ignore messages about them."""
    a, call = asked_for_no_pool(FIRST[A])
    answers = [to(A, told(FIRST[peer], SentMessage(A, peer, call))[1], Promise) for peer in (B, X)]
    a, _ = told(a, *answers)
    accepts = [SentMessage(peer, A, Accepted(1, call.ballot)) for peer in (B, X)]
    a, _ = told(a, *accepts)

    assert 1 == a.acceptor.config.number
    assert [] == [*a.ring]
    a, _ = told(a, SentMessage(B, None, Ownership(RING, tuple(FIRST[B].ring))))
    assert [] == [*a.ring]
