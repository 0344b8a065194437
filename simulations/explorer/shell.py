"""
The transition function of the model checker: how a member handles messages and takes spontaneous steps.

The rings, acceptors and proposals are the daemon's real classes. `Shell` is a thin layer around them that
drives them as the daemon does, but without timers, disks or packets.

Each step takes a member's state, and returns a `Step`: the next state, and the messages to send. The model
assumes that the state reaches the disk before the messages are sent. A spontaneous step, which is one that no
message triggers, returns None if it is not possible.

`docs/design/safety.md` describes the protocol. In short:

- A *ring* is a member's map of address ownership. Each of its *runs* assigns an owner to a range of
  addresses, with a version called a *token*. A decision's runs are also called *statements*.
- A *grant* transfers addresses to another member, and raises their token.
- Members remove other members and change pools through Paxos *decisions*, on which the *electors* vote.
- A member that is being removed is *fenced*, which means that the others ignore it.
- A member *withholds* (stops allocating) the addresses that a proposal would *vacate* (remove from the pool).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace

from ring.address import Range
from ring.changes import coalesce, grant, renew
from ring.merge import merge
from ring.ring import Peer, Ring, Run
from simulations.explorer import names
from simulations.explorer.member import (
    RING,
    Member,
    SentMessage,
    Step,
    digest,
    ownership_messages,
    pool_index,
)
from weaveipam.core.decisions.acceptor import promise_reply, still_running
from weaveipam.core.decisions.ballot import DecisionRequest, Proposal
from weaveipam.core.protocol.decisions import Ballot, ClusterConfig, RingRanges
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.names import NameAction, NameReply, NameRequest
from weaveipam.core.protocol.messages.transfer import Grant, GrantAck
from weaveipam.core.protocol.messages.voting import (
    Accept,
    Accepted,
    AddressUse,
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
from weaveipam.core.protocol.values import Pool, RingRuns
from weaveipam.core.rules import Rules
from weaveipam.core.state.extent import merge_spans
from weaveipam.core.state.grants import UNSOLICITED


@dataclass(frozen=True, slots=True)
class Shell:
    """The behaviour of all members under a given set of safety rules."""

    rules: Rules
    reachable: frozenset[Peer]
    """The peers that every member has recently heard from, and so refuses to remove without force."""
    leavers: str = ""
    """
    The names of the members that may leave.

    Their addresses may be in use, so a receiver must wait for the grant, which carries the allocation.
    """
    has_names: bool = False
    """Whether the addresses stand for names, which the electors must store before they are used."""

    # Spontaneous steps

    def grant(self, member: Member, address: int, receiver: Peer) -> Step | None:
        """Transfers a free address to another member."""
        if not self._may_receive(member, receiver):
            return None
        if not self._may_use(member, address) or address in member.used:
            return None
        return self._publish(member, grant(member.ring, Range(address, address + 1), member.me, receiver))

    def transfer_in_use(self, member: Member, address: int, receiver: Peer) -> Step | None:
        """Transfers an address together with its allocation, as a leaving member does."""
        if not self._may_receive(member, receiver):
            return None
        if not self._may_use(member, address) or address not in member.used:
            return None
        (run,) = delta = grant(member.ring, Range(address, address + 1), member.me, receiver)
        message = Grant(_grant_number(run), UNSOLICITED, RING, (run,))
        member = replace(
            member, used=member.used - {address}, unconfirmed=member.unconfirmed | {(receiver, message)}
        )
        member, messages = self._publish(member, delta)
        return member, (*messages, SentMessage(member.me, receiver, message))

    def _may_receive(self, member: Member, receiver: Peer) -> bool:
        if receiver == member.me or not self.rules.may_receive(receiver, _removed(member)):
            return False
        return self.rules.may_transfer_to(receiver, member.acceptor.config.absent_since)

    def allocate(self, member: Member, address: int) -> Step | None:
        """Allocates an address to a client."""
        if not self._may_use(member, address) or address in member.used or member.excludes(address):
            return None
        if self.has_names and not names.may_use(member, address, self.rules):
            return None
        return replace(member, used=member.used | {address}), ()

    def claim(self, member: Member, address: int) -> Step | None:
        """Asks the electors to store the name that a free address stands for."""
        is_free = self._may_use(member, address) and address not in member.used
        return (member, names.build_requests(member, address, NameAction.STORE)) if is_free else None

    def _may_use(self, member: Member, address: int) -> bool:
        """Returns whether a member is admitted, has received an address, and is not withholding it."""
        may_own = member.is_running and member.acceptor.admitted
        return may_own and self._has_received(member, address) and not member.withholds(address)

    def _has_received(self, member: Member, address: int) -> bool:
        """Returns whether a member owns an address, and is not still waiting for a leaving donor's grant."""
        run = member.ring.at(address)
        if run is None or run.owner != member.me:
            return False
        return run.author == member.me or run.author.name not in self.leavers

    def release(self, member: Member, address: int) -> Step | None:
        """Releases an address. For a name, it also raises the token and sends the electors a tombstone."""
        if not member.is_running:
            return None
        member = replace(member, used=member.used - {address})
        if not self.has_names or not self._may_use(member, address):
            return member, ()
        tombstones = names.build_requests(member, address, NameAction.END)
        member, gossip = self._publish(
            member, grant(member.ring, Range(address, address + 1), member.me, member.me)
        )
        return member, (*gossip, *tombstones)

    def coalesce(self, member: Member) -> Step | None:
        """Merges the member's adjacent runs, if it has any."""
        delta = coalesce(member.ring, member.me, Range(0, RING.family.size))
        return self._publish(member, delta) if member.is_running and delta else None

    def renew(self, member: Member, *, keeps_epochs: bool = False) -> Step | None:
        """
        Raises the tokens that predate the latest decision to mark a member as absent.

        A raised token proves that the address was not transferred to the absent member. With `keeps_epochs`,
        only the generation rises, as in a `per_node` pool in which the member has no block.
        """
        restate = renew if keeps_epochs else coalesce
        marked_at = max(member.acceptor.config.absent_since.values())
        single = (
            Range(address, address + 1) for address in member.owned() if self._has_received(member, address)
        )
        delta = Ring.of(run for part in single for run in restate(member.ring, member.me, part, marked_at))
        return self._publish(member, delta) if delta else None

    def request_admission(self, member: Member) -> Step | None:
        """Asks the electors to admit the member."""
        if not member.is_running or member.acceptor.admitted:
            return None
        config = member.acceptor.config
        return member, tuple(
            SentMessage(member.me, elector, AdmissionRequest(config.number)) for elector in config.electors
        )

    def begin(
        self,
        member: Member,
        request: DecisionRequest,
        kind: type[Proposal],
        extra_fenced: Collection[Peer] = (),
    ) -> Step | None:
        """Starts a ballot whose round is higher than any round that the member knows."""
        if not member.is_running or not member.acceptor.admitted:
            return None
        promised = member.acceptor.promised
        ballot_round = 1 if promised is None else promised.round + 1
        if self.rules.electors_suffice(
            request.removes.union(member.acceptor.fenced, extra_fenced), member.acceptor.config.electors
        ):
            request = replace(request, survivors=None)  # a quorum remains, so no list is needed
        if self.has_names:
            whole = RingRanges(RING, pool_index(member.acceptor.pools).whole(RING))
            request = replace(request, name_space=(whole,))
        proposal = kind.begin(member.acceptor, {RING: member.ring}, request, ballot_round, extra_fenced)
        if member.me in proposal.fenced:
            return None
        survivors = (Peer(name, member.me.incarnation) for name in sorted(request.survivors or ()))
        return self._send_prepare(member, proposal.with_survivors(survivors).with_withholding_postponed())

    def widen(self, member: Member, extra_fenced: Collection[Peer]) -> Step | None:
        """Adds members to the removal in progress, in a new ballot if the rules require one."""
        proposal = member.proposal
        if not member.is_running or proposal is None:
            return None
        fenced = proposal.fenced.union(extra_fenced)
        request = replace(proposal.request, removes=proposal.request.removes.union(extra_fenced))
        if not self.rules.fits_ballot(proposal.fenced, fenced):
            return self.begin(member, request, type(proposal), fenced)
        wider = replace(proposal, fenced=fenced, participants=proposal.participants - fenced, request=request)
        return None if wider == proposal else self._continue(member, wider)

    def repeat_prepare(self, member: Member) -> Step | None:
        """Asks the members again to promise, if the proposal is waiting for addresses to be released."""
        proposal = member.proposal
        if not member.is_running or proposal is None or not proposal.is_promised(self.rules):
            return None
        waits = proposal.is_blocked(self.rules) or proposal.lacks_owners(self.rules)
        return self._send_prepare(member, proposal.with_new_round()) if waits else None

    def stop_waiting(self, member: Member) -> Step | None:
        """Stops waiting for the promises of all members, and continues if enough have promised."""
        proposal = member.proposal
        if not member.is_running or proposal is None or not proposal.is_promised(self.rules):
            return None
        return self._continue(member, proposal, wait_for_all=False)

    # Message handlers

    def receive(self, member: Member, message: SentMessage) -> Step:  # noqa: C901, PLR0912  # one case per message
        """Processes the arrival of a message."""
        sender, content = message.sender, message.content
        ignores_sender = not self.rules.learns_from(sender, _removed(member))
        match content:
            case Ownership() if all(run.author == sender for run in content.runs):
                return self._merge(member, content.runs), ()  # other members may have relayed the runs
            case Decided() if ignores_sender:
                return member, (SentMessage(member.me, sender, RemovalNotice((sender,))),)
            case Ownership() | Grant() | ConfigShare() if ignores_sender:
                pass
            case Ownership() | Grant() | GrantAck():
                return self._receive_transfer(member, sender, content)
            case NameRequest() | NameReply():
                return names.receive(member, sender, content, self.rules)
            case Prepare():
                return self._promise(member, sender, content)
            case Promise() if member.proposal is not None and member.proposal.command is None:
                return self._continue(member, member.proposal.add_promise(sender, content))
            case Declined():
                return self._receive_declined(member, content)
            case Accept():
                return self._accept(member, sender, content)
            case Accepted() if member.proposal is not None and member.proposal.ballot == content.ballot:
                if member.proposal.number == content.number:
                    return self._continue(member, member.proposal.add_accepted(sender))
            case Decided():
                return self._learn_number(member, sender, content)
            case AdmissionRequest(number):
                return self._admit(member, sender, number)
            case AdmissionVote(number, newcomer) if newcomer == member.me:
                return self._count_vote(member, sender, number), ()
            case ConfigShare(config) if config.number > member.acceptor.config.number:
                return self._learn_config(member, config)
            case RemovalNotice(removed):
                return self._notify(member, removed), ()
        return member, ()

    def _receive_transfer(self, member: Member, sender: Peer, content: Ownership | Grant | GrantAck) -> Step:
        match content:
            case Ownership():
                return self._merge(member, content.runs), ()
            case Grant():
                return self._receive_grant(member, sender, content)
            case GrantAck(number):
                done = {
                    (receiver, grant)
                    for receiver, grant in member.unconfirmed
                    if (receiver, grant.grant) == (sender, number)
                }
                return replace(member, unconfirmed=member.unconfirmed - done), ()

    def _receive_grant(self, member: Member, donor: Peer, received: Grant) -> Step:
        """Adopts an address that is in use, and raises its token so that a duplicate grant is recognized."""
        (run,) = received.runs
        if member.withholds(run.start):
            return member, ()
        member = self._merge(member, received.runs)
        current_run = member.ring.at(run.start)
        if current_run is None or current_run.token < run.token:
            return member, ()  # the ring has rejected the statement, at least for now
        messages: tuple[SentMessage, ...] = ()
        if current_run.token == run.token:
            member = replace(member, used=member.used | {run.start})
            member, messages = self._publish(
                member, grant(member.ring, Range(run.start, run.stop), member.me, member.me)
            )
        return member, (*messages, SentMessage(member.me, donor, GrantAck(received.grant)))

    def _promise(self, member: Member, sender: Peer, content: Prepare) -> Step:
        """Responds to a `Prepare` with a promise or a rejection, and notifies the members that it fences."""
        messages: tuple[SentMessage, ...] = ()
        if member.acceptor.has_accepted(content.number - 1, rules=self.rules):
            # Complete the previous decision first. Otherwise no member might propose the next one.
            member, messages = self._complete(member)
        acceptor, declined = member.acceptor.promise(
            content, self.reachable.intersection(content.fenced), self.rules
        )
        if declined is not None:
            return member, (*messages, *self._decline(member, sender, declined))
        member = replace(member, acceptor=acceptor)
        notices = (SentMessage(member.me, fenced, RemovalNotice(content.fenced)) for fenced in content.fenced)
        return member, (
            *messages,
            SentMessage(member.me, sender, self._build_promise(member, content)),
            *notices,
        )

    def _build_promise(self, member: Member, prepare: Prepare) -> Promise:
        """Returns a member's promise, with the addresses that it uses or owns among those to be vacated."""
        vacated = {
            address
            for span in prepare.vacates
            for part in span.ranges
            for address in range(part.start, part.stop)
        }
        uses = [
            AddressUse("client", RING, Range(address, address + 1))
            for address in sorted(member.in_use & vacated)
        ]
        reply = promise_reply(member.acceptor, {RING: member.ring}, prepare, digest, uses)
        if prepare.names:
            reply = names.with_names(reply, member)
        owned = (Range(address, address + 1) for address in vacated if self._has_received(member, address))
        heard = still_running(self.reachable & member.acceptor.ignored, prepare, self.rules)
        return replace(reply, owned=merge_spans([RingRanges(RING, tuple(owned))]), heard=heard)

    def _decline(self, member: Member, sender: Peer, declined: Declined) -> tuple[SentMessage, ...]:
        message = SentMessage(member.me, sender, declined)
        if declined.why is Objection.DECIDED:
            return message, SentMessage(member.me, sender, ConfigShare(member.acceptor.config))
        return (message,)

    def _receive_declined(self, member: Member, content: Declined) -> Step:
        """Handles a rejected ballot. If the acceptor has fenced further members, they are removed as well."""
        proposal = member.proposal
        is_current = proposal is not None and (proposal.number, proposal.ballot) == (
            content.number,
            content.ballot,
        )
        if proposal is None or not is_current or content.why is not Objection.CLOSED:
            return member, ()
        if self.rules.fits_ballot(proposal.fenced, content.fenced):
            return member, ()
        return self.widen(member, content.fenced) or (member, ())

    def _accept(self, member: Member, sender: Peer, content: Accept) -> Step:
        acceptor, declined = member.acceptor.accept(content, self.rules)
        if declined is not None:
            return member, self._decline(member, sender, declined)
        member, messages = self._apply_accepted(replace(member, acceptor=acceptor), content)
        return member, (*messages, SentMessage(member.me, sender, Accepted(content.number, content.ballot)))

    def _learn_number(self, member: Member, sender: Peer, decided: Decided) -> Step:
        """
        Handles the announcement that the decision with some number has been made.

        The member applies the decision if it has accepted the winning proposal. Otherwise, whichever of the
        two members knows fewer decisions gets the configuration from the other.
        """
        acceptor, number = member.acceptor, decided.number
        if number < acceptor.config.number:
            return member, (SentMessage(member.me, sender, ConfigShare(acceptor.config)),)
        if acceptor.has_accepted(number, rules=self.rules, ballot=decided.ballot):
            return self._complete(member)
        if number > acceptor.config.number:
            return member, (SentMessage(member.me, sender, Decided(acceptor.config.number)),)
        return member, ()

    def _learn_config(self, member: Member, config: ClusterConfig) -> Step:
        """Adopts a newer cluster configuration. A member that cannot adopt it considers itself removed."""
        if member.me in config.former_peers:
            return self._notify(member, (member.me,)), ()
        if member.acceptor.has_accepted(config.number, config, self.rules):
            return self._complete(member)
        if not member.acceptor.may_miss_decisions:
            return self._notify(member, (member.me,)), ()
        ring = _clip_to_pools(member.ring, config.pools)
        member = replace(
            member, acceptor=member.acceptor.adopt(config), ring=ring, admitted_by=frozenset(), proposal=None
        )
        member, messages = self._install(
            names.after_decision(member), self.rules.missed_statements(config.statements)
        )
        _, requests = self.request_admission(member) or (member, ())
        return member, (*messages, *requests)

    def _admit(self, member: Member, sender: Peer, number: int) -> Step:
        """Handles an admission request as an elector, and votes for the sender if it may join the roster."""
        config = member.acceptor.config
        if number < config.number:
            return member, (SentMessage(member.me, sender, ConfigShare(config)),)
        if number > config.number or sender in _removed(member):
            return member, ()
        acceptor, is_on_roster = member.acceptor.add_to_roster(sender, self.rules)
        messages = (SentMessage(member.me, sender, AdmissionVote(number, sender)),) if is_on_roster else ()
        return replace(member, acceptor=acceptor), messages

    def _count_vote(self, member: Member, sender: Peer, number: int) -> Member:
        if member.acceptor.admitted or number != member.acceptor.config.number:
            return member
        voters = member.admitted_by | {sender}
        if self.rules.is_admitted(member.acceptor.config.electors, voters):
            return replace(member, acceptor=member.acceptor.admit(), admitted_by=frozenset())
        return replace(member, admitted_by=voters)

    def _notify(self, member: Member, removed: Collection[Peer]) -> Member:
        """Tells a member which members are removed. If it is one of them, it may have to stop."""
        return replace(
            member,
            is_notified=member.me in removed or member.is_notified,
            stopped=self.rules.must_stop(member.me, removed) or member.stopped,
        )

    # Proposer

    def _send_prepare(self, member: Member, proposal: Proposal) -> Step:
        """Starts the promise phase. The proposer promises first, and then asks the other members."""
        prepare = proposal.prepare(digest)
        acceptor, declined = member.acceptor.promise(
            prepare, self.reachable.intersection(prepare.fenced), self.rules
        )
        if declined is not None:
            return replace(member, proposal=None), ()
        member = replace(member, acceptor=acceptor)
        return self._continue(member, proposal.add_promise(member.me, self._build_promise(member, prepare)))

    def _continue(self, member: Member, proposal: Proposal, *, wait_for_all: bool = True) -> Step:
        """
        Advances a proposal as far as the replies so far allow.

        If `wait_for_all` is true, the proposer waits for the promises of all members, even if a quorum would
        suffice.
        """
        if proposal.number != member.acceptor.config.number + 1 or proposal.is_overtaken(member.acceptor):
            return replace(member, proposal=None), ()  # another member has completed it or taken it over
        if proposal.is_promised(self.rules) and (not wait_for_all or proposal.all_promised(self.rules)):
            next_round = proposal.with_next_round(self.rules)
            if next_round is not None:
                return self._send_prepare(member, next_round)
            waits = proposal.is_blocked(self.rules) or proposal.lacks_owners(self.rules)
            if not proposal.survivors_problem(self.rules) and not waits:
                if (next_round := proposal.with_names_round(self.rules)) is not None:
                    return self._send_prepare(member, next_round)
                return self._propose(member, proposal.with_command({RING: member.ring}, self.rules))
        if proposal.is_decided(self.rules):
            return self._complete(member, proposal.ballot if member.acceptor.config.by_majority else None)
        member = replace(member, proposal=proposal)
        if proposal.command is None:
            others = sorted(proposal.participants - {member.me})
            return member, tuple(SentMessage(member.me, other, proposal.prepare(digest)) for other in others)
        others = sorted(proposal.asked_to_accept - {member.me})
        return member, tuple(SentMessage(member.me, other, proposal.accept(other)) for other in others)

    def _propose(self, member: Member, proposal: Proposal) -> Step:
        """Starts the accept phase. The proposer accepts first, and then asks the other members."""
        request = proposal.accept(member.me)
        acceptor, declined = member.acceptor.accept(request, self.rules)
        if declined is not None:
            return replace(member, proposal=None), ()
        member, messages = self._apply_accepted(replace(member, acceptor=acceptor), request)
        member, more_messages = self._continue(member, proposal.add_accepted(member.me))
        return member, (*messages, *more_messages)

    # Decisions

    def _apply_accepted(self, member: Member, request: Accept) -> Step:
        """Updates a member that has accepted a proposal, which takes effect only once it is decided."""
        member = names.after_accept(member, request, self.rules)
        takes_effect = self.rules.takes_effect(complete=False)
        return self._install(member, request.command.statements if takes_effect else ())

    def _complete(self, member: Member, ballot: Ballot | None = None) -> Step:
        """Applies the proposal that the member has accepted as the next decision, and announces it."""
        if member.acceptor.vote is None:
            return member, ()
        command = member.acceptor.vote.command
        acceptor = member.acceptor.complete(self.rules)
        member = replace(
            member, acceptor=acceptor, ring=_clip_to_pools(member.ring, acceptor.pools), proposal=None
        )
        member = names.after_decision(member)
        messages: tuple[SentMessage, ...] = (
            SentMessage(member.me, None, Decided(member.acceptor.config.number, ballot)),
        )
        if self.rules.takes_effect(complete=True):
            member, more_messages = self._install(member, command.statements)
            messages += more_messages
        return member, messages

    def _install(self, member: Member, decided: Iterable[RingRuns]) -> Step:
        """Merges the statements of a decision into the member's ring, and gossips them."""
        messages: tuple[SentMessage, ...] = ()
        for received in decided:
            content = _clip_to_pools(Ring.of(received.runs), member.acceptor.pools)
            member = replace(member, ring=merge(member.ring, content).ring)
            messages += ownership_messages(member.me, content)
        return member, messages

    def _merge(self, member: Member, runs: Iterable[Run]) -> Member:
        """Merges received runs into the member's ring, except those that the rules make it ignore."""
        closed, decided = member.acceptor.ignored, member.acceptor.config.number
        trusted = [run for run in runs if self.rules.trusts(run, closed, decided)]
        if member.acceptor.promised is not None:
            removed = member.acceptor.config.removed_peers
            trusted = [run for run in trusted if not self.rules.ignores_late_grant(run, member.me, removed)]
        change = merge(member.ring, _clip_to_pools(Ring.of(trusted), member.acceptor.pools))
        return replace(member, ring=change.ring) if change.won else member

    def _publish(self, member: Member, delta: Ring) -> Step:
        """Applies the member's own change to its ring, and gossips the change."""
        return replace(member, ring=merge(member.ring, delta).ring), ownership_messages(member.me, delta)


def _removed(member: Member) -> frozenset[Peer]:
    """Returns the members that are removed or being removed, as far as `member` knows."""
    return member.acceptor.fenced | member.acceptor.config.former_peers


def _clip_to_pools(ring: Ring, pools: tuple[Pool, ...]) -> Ring:
    """Returns the parts of a ring that lie inside the given pools."""
    index = pool_index(pools)
    return Ring.of(part for run in ring for part in index.clip(RING, run))


def _grant_number(run: Run) -> int:
    """Returns a unique number for the grant of an address, assuming single-digit epochs and generations."""
    generation, epoch = run.token
    return (run.start * 10 + generation) * 10 + epoch
