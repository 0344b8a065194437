"""
The Paxos proposer, which runs ballots for member removals, pool changes and routine maintenance.

It runs one ballot at a time. Its state is implied by `request` (or the queue `changes`), `proposal` and the
timer `_retry`:

| state | `proposal` | `_retry` | next state |
| --- | --- | --- | --- |
| idle | None | stopped | preparing, when a request or a change arrives |
| backing off | None | running | preparing when the timer fires, or idle if no request can proceed |
| preparing | has no `command` | retransmits `Prepare` | accepting, once a quorum has promised |
| accepting | has a `command` | retransmits `Accept` | idle or backing off, once a quorum has accepted |

Three things interrupt that sequence:

- Phase 1 can have several rounds in one ballot, because promises reveal more addresses or names to ask about.
- An objection leads to backing off, or immediately to a new ballot if more members must be removed.
- A decision by any proposer ends the ballot; see `after_decision`.

A majority of the electors is a quorum, but a decision can reassign more addresses if the other members have
promised too. So the proposer waits for them during a short grace period, and longer for a responsive owner
that a change needs. It starts no ballot for a change that needs an unreachable member, because that would
delay the changes behind it.

A removal has two steps. A member is *fenced* (ignored by the others) during the ballot that removes it, and
is then *closed* until a decision reclaims its addresses. One decision can perform both steps. A pool change
that is *draining* waits until the addresses that it removes have been released. `ballot.py` defines the
remaining terms.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from dataclasses import replace
from functools import partial
from random import Random

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import Acceptor
from weaveipam.core.decisions.attendance import Attendance
from weaveipam.core.decisions.backoff import Backoff
from weaveipam.core.decisions.ballot import DecisionRequest, Proposal
from weaveipam.core.decisions.candidacies import Candidacies
from weaveipam.core.decisions.change_queue import CHANGES_MAX, ChangeQueue, QueuedChange
from weaveipam.core.decisions.housekeeping import Housekeeping
from weaveipam.core.decisions.name_lists import NameLists
from weaveipam.core.decisions.obstacles import objection, still_running
from weaveipam.core.decisions.progress import Progress, describe_change_in_use, survivors_problem
from weaveipam.core.decisions.unanimous import proposal_class
from weaveipam.core.protocol.decisions import Ballot
from weaveipam.core.protocol.effects import SendMessage, Step
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.voting import (
    Accept,
    Accepted,
    Decided,
    Declined,
    Listing,
    Objection,
    Promise,
)
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.pools import Change
from weaveipam.core.retry import Retry
from weaveipam.core.rules import RULES
from weaveipam.core.state.membership_view import (
    Advise,
    MembershipView,
    MemberView,
    as_identity,
    no_advice,
)
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.settings import AllocationSettings

PAUSE_MAX = 8
"""The longest interval between retransmissions to unresponsive members, as a multiple of `repeat_s`."""
CROWD_MIN = 64
"""The number of members from which their promises can queue up at the proposer."""
GAPS_PER_PAGE = 8
"""The number of unused name address ranges that one decision takes, as a multiple of `names_per_page`."""


class Proposer:
    """Runs the ballots for the requests of operators, clients and `Housekeeping`."""

    def __init__(
        self,
        acceptor: Acceptor,
        settings: AllocationSettings,
        membership: MembershipView,
        candidacies: Candidacies,
        lists: NameLists,
        rng: Random,
        advise: Advise = no_advice,
    ) -> None:
        self._acceptor = acceptor
        self._settings = settings
        self._membership = membership
        self._candidacies = candidacies
        self._lists = lists
        self._rng = rng
        self.request: DecisionRequest | None = None
        """
        A request that takes precedence over the queued changes, such as a removal; None if there is none.
        """
        self.proposal: Proposal | None = None
        """The ballot in progress, if any."""
        self.changes = ChangeQueue()
        self._also_fenced: frozenset[Peer] = frozenset()
        """Additional members to fence, which other members have reported in their objections."""
        self._round = 0
        """The highest ballot round that this proposer has seen."""
        self._retry = Retry(settings.repeat_s, PAUSE_MAX * settings.repeat_s)
        """When to retransmit to the members that have not responded, or to start another ballot."""
        self._grace_until = math.inf
        """When the grace period for promises beyond a quorum ends; infinite if there is no such period."""
        self._ballot_began_at = self._round_began_at = -math.inf
        self._recheck_at = math.inf
        """When to check again whether the owners that queued changes wait for are reachable."""
        self.attendance = Attendance(acceptor, settings, membership)
        self.housekeeping = Housekeeping(acceptor, settings, membership, self.attendance, candidacies, rng)
        self.progress = Progress(acceptor, self.attendance, self.changes, membership, advise)
        self._is_housekeeping = False
        """Whether `request` came from `housekeeping`, in which case another member can propose it instead."""
        self._wants_other_electors = False
        """
        Whether the ballot should change the electors. It is computed only while some members are closed.
        """
        self._backoff = Backoff(settings, rng)

    @property
    def busy(self) -> bool:
        """Whether this proposer is working on a request that has not been decided yet."""
        return self.proposal is not None or self.request is not None or self._retry.at < math.inf

    # Requests

    def remove(
        self, peers: Collection[Peer], survivors: frozenset[str] | None, now: float, *, forced: bool
    ) -> list[Step]:
        """
        Proposes the removal of `peers`, in addition to any removal that is already in progress.

        Unless it is forced, a removal does not start while one of the peers appears to be running, and the
        client must repeat its request. If the proposer retried automatically, a mistaken request could remove
        a daemon that restarts a week later.
        """
        is_closed = set(peers) <= set(self._acceptor.state.config.closed)
        if is_closed and not self._can_reclaim(now):
            return []
        self._is_housekeeping = False
        before = self.request or DecisionRequest()
        request = DecisionRequest(
            removes=before.removes.union(peers),
            forced=before.forced.union(peers if forced else ()),
            survivors=survivors if survivors is not None else before.survivors,
        )
        if request == before and self.request is not None and not survivors_problem(self.proposal):
            return []
        # Fencing cannot be undone, so it must wait for a correct list of survivors.
        fenced = self._acceptor.state.fenced.union(request.removes)
        left = self.housekeeping.left(self.attendance.absent())
        # A proposal that members have already accepted can specify different electors, most of which are
        # fenced, so the current ballot may need survivors too.
        quorum_remains = RULES.electors_suffice(fenced, self._acceptor.state.electors)
        needs_survivors = not quorum_remains or survivors_problem(self.proposal)
        if needs_survivors and not self.progress.check_survivors(fenced, left, request.survivors):
            return []
        self.request = request
        return self._start_ballot(now)

    def want(self, change: Change, now: float) -> list[Step]:
        """
        Queues a change that this daemon needs for itself, unless it is already queued.

        No client waits for the result, so the caller must request the change again if it fails.
        """
        return [] if change in self.changes else self.change(None, change, now)

    def change(self, request_id: int | None, change: Change, now: float) -> list[Step]:
        """Queues a pool or network change behind all earlier requests, and replies once it is decided."""
        queued = self.changes.add(request_id, change, now, self._acceptor.pools)
        request = queued.request(self._acceptor.state.config)
        if not isinstance(request, Refusal) and len(self.changes) > CHANGES_MAX:
            request = Refusal(
                Reason.OVERLOADED, f"{CHANGES_MAX} changes are already waiting; try again shortly"
            )
        if isinstance(request, Refusal):
            return [*self.changes.refuse_last(request)]
        self._is_housekeeping = False
        steps = self._reply_to_changes(now)
        if self.busy:
            # A ballot that only reclaims addresses stops waiting for members, now that a client is waiting.
            return [*steps, *self._advance_ballot(now)]
        return [*steps, *self._start_next_request(now)]

    def cancel(self, request_id: int, now: float) -> list[Step]:
        """Withdraws a disconnected client's change. It may still be decided if a member has accepted it."""
        first = self.changes.first
        self.changes.cancel(request_id)
        return self._withdraw(first, now)

    def replace_electors(self, now: float, retired: frozenset[Peer] = frozenset()) -> list[Step]:
        """Starts a ballot that chooses the electors again, and treats the `retired` members as leaving."""
        self.request, self._is_housekeeping = DecisionRequest(retired=retired), False
        return self._start_ballot(now)

    def take_names(self, owners: frozenset[Peer], wanted_names: tuple[Place, ...], now: float) -> list[Step]:
        """Proposes to take the unused name addresses of `owners`, unless a ballot is making progress."""
        if self.proposal is not None and (self.proposal.command is not None or self._grace_until < math.inf):
            return []
        self.request = replace(
            self.request or DecisionRequest(), unreachable_name_owners=owners, wanted_names=wanted_names
        )
        self._is_housekeeping = False
        return self._start_ballot(now)

    # Queued pool and network changes

    def _reply_to_changes(self, now: float) -> list[Step]:
        """Replies to the clients whose change is in effect, has become impossible, or has timed out."""
        config, first = self._acceptor.state.config, self.changes.first
        explain = partial(self.progress.explain_timeout, self.proposal, now)
        replies = self.changes.remove_finished(config, explain, now, besides=self._accepted_change)
        return [*replies, *self._withdraw(first, now)]

    @property
    def _accepted_change(self) -> QueuedChange | None:
        """
        The first queued change if this member has already accepted it, and otherwise None.

        Such a change must not time out, because any later ballot may still decide it.
        """
        state = self._acceptor.state
        if state.vote is None or not self.changes.request(state.config).is_made_by(state.vote.command):
            return None
        return self.changes.first

    def _has_ready_change(self, now: float) -> bool:
        requests = self.changes.requests(self._acceptor.state.config)
        return any(self._is_ready(now, request) for request in requests)

    def _is_ready(self, now: float, request: DecisionRequest) -> bool:
        return not self.attendance.awaited_owners([request], now)

    def _refuse_change(self, refusal: Refusal, now: float) -> list[Step]:
        first = self.changes.first
        replies = self.changes.refuse_first(refusal)
        return [*replies, *self._withdraw(first, now)]

    def _withdraw(self, first: QueuedChange | None, now: float) -> list[Step]:
        """
        Starts a new ballot if the change `first` has left the queue while a ballot for it was in progress.

        The ballot cannot simply be abandoned. Members have promised to withhold the addresses that the change
        would have removed, and only a decision releases them from that promise.
        """
        proposal = self.proposal
        if self.changes.first is first or proposal is None or not proposal.request.changes_pools:
            return []
        self.request = self.request or DecisionRequest()
        return self._start_ballot(now)

    # Phase 1: promises

    def _start_next_request(self, now: float) -> list[Step]:
        """Starts a ballot for the first request that needs no unreachable member, if there is one."""
        state = self._acceptor.state
        if self.request or self.changes.advance(state.config, partial(self._is_ready, now)):
            return self._start_ballot(now)
        self._recheck_at = now + self._settings.inquiry_s if self.changes else math.inf
        is_own = state.promised is not None and state.promised.proposer == state.me
        if is_own and (state.withholds or state.freezes_names):
            self.request = DecisionRequest()  # only a decision unblocks the withheld addresses and new names
            return self._start_ballot(now)
        self._retry.stop()
        return []

    def _start_ballot(self, now: float) -> list[Step]:
        """Starts a ballot that is higher than any ballot that this member knows."""
        state = self._acceptor.state
        if (
            state.promised
            and state.promised.proposer != state.me
            and now < self._lists.pages.progressing_until
        ):
            self.proposal, self._retry.at = None, now + self._settings.repeat_s
            return []  # do not preempt a ballot that is still transferring its name records
        ballot_round = max(self._round, _round_of(state.promised)) + 1
        request = self.request or self.changes.request(state.config)
        # Every ballot also does the housekeeping that is due, which saves a decision.
        request = replace(
            request,
            overdue_electors=self.housekeeping.overdue_electors,
            marks=self.housekeeping.members_to_mark(),
            retired=request.retired | self._candidacies.reported_leaving(now),
            name_space=self._acceptor.pools.name_space(),
            lists_names=self._acceptor.needs_name_list,
            may_have_records=True,
            gaps_max=GAPS_PER_PAGE * self._settings.names_per_page,
        )
        rings, is_settled = self._acceptor.rings, self._acceptor.is_settled
        proposal = proposal_class(state).begin(
            state, rings, request, ballot_round, self._also_fenced, is_settled=is_settled
        )
        survivors = [self._membership.get(name) for name in sorted(request.survivors or ())]
        proposal = proposal.with_survivors(member.peer for member in survivors if member is not None)
        self.proposal = proposal.with_candidacies(self._candidacies.known(now)).with_withholding_postponed()
        self._wants_other_electors = bool(state.config.closed) and self.housekeeping.would_change_electors(
            now
        )
        self._backoff.note_start(now)
        self._ballot_began_at = now
        return self._send_prepare(now)

    def _send_prepare(self, now: float) -> list[Step]:
        """Makes this member's own promise, and sends `Prepare` to all other members."""
        assert self.proposal is not None, "there is something to ask"
        request = self.proposal.prepare(self._acceptor.digest)
        heard = {
            *self._acceptor.heard_recently(self._not_yet_fenced(), now),
            *self._running_removal_targets(),
        }
        state, declined = self._acceptor.state.promise(request, heard)
        if declined is not None and declined.why is not Objection.HEARD:
            return self._back_off_and_retry(now)  # this member has since promised another ballot
        if declined is not None:
            self.progress.objections = {self._acceptor.me: objection(self._acceptor.me, declined)}
            self.request = self.proposal = None
            if self.changes:
                return self._back_off_and_retry(now)
            # Do not retry a rejected removal, because it could remove a daemon that restarts much later.
            return []
        self.progress.objections.pop(self._acceptor.me, None)
        self._round, self._round_began_at = self.proposal.ballot.round, now
        self._retry.start(now)
        self._grace_until = math.inf if self.proposal.needs_all() else now + self._grace_s()
        steps: list[Step] = [*self._acceptor.save(state, now)]
        own_promise = self._lists.build_promise(request, now)
        if own_promise.offer:
            steps += self._send_requests(self.proposal.awaited)
            return [*steps, *self._lists.collect(self._acceptor.me, own_promise, self._count_promise, now)]
        self._add_promise(self._acceptor.me, own_promise)
        return [*steps, *self._send_requests(self.proposal.awaited), *self._advance_ballot(now)]

    def _grace_s(self) -> float:
        """
        Returns for how long a ballot waits for the promises that it does not need.

        An elector that resigns waits longer, because it would elect itself again if all promises were late.
        """
        is_resigning = self.request is not None and self._acceptor.me in self.request.retired
        return self._settings.recently_heard_s if is_resigning else self._settings.donor_timeout_s

    def _add_promise(self, member: Peer, promise: Promise) -> None:
        assert self.proposal is not None, "promises are for a ballot"
        self.proposal = self.proposal.add_promise(member, promise)
        self.progress.objections.pop(member, None)
        if promise.heard:
            self.progress.objections[member] = still_running(promise.heard)

    def _not_yet_fenced(self) -> frozenset[Peer]:
        """Returns the members that the request removes, and that are neither fenced nor closed yet."""
        assert self.proposal is not None, "a ballot names the fenced members"
        state = self._acceptor.state
        return self.proposal.request.removes.difference(state.fenced, state.config.closed)

    def _running_removal_targets(self) -> list[Peer]:
        """Returns the members that are to be removed without force, but that appear to be running."""
        assert self.proposal is not None, "a ballot names the fenced members"
        request = self.proposal.request
        state = self._acceptor.state
        targets = self._with_endpoints(
            request.removes.difference(request.forced, state.fenced, state.config.closed)
        )
        return [member.peer for member in targets if member.present]

    def _send_requests(self, members: Collection[Peer]) -> list[SendMessage]:
        """Sends `Prepare` or `Accept`, depending on the ballot's phase, to the given other members."""
        proposal, members = self.proposal, set(members) - {self._acceptor.me}
        if proposal is None or not members:
            return []
        if proposal.command is None:
            prepare = proposal.prepare(self._acceptor.digest)
            return [SendMessage(member.endpoint, prepare) for member in self._with_endpoints(members)]
        return [
            SendMessage(member.endpoint, self._lists.accept(proposal, member.peer))
            for member in self._with_endpoints(members)
        ]

    def _with_endpoints(self, members: Collection[Peer]) -> list[MemberView]:
        # A member can be sent a message only while gossip knows its endpoint.
        views = (as_identity(member, self._membership) for member in sorted(members))
        return [member for member in views if member is not None]

    def receive_promise(self, header: Header, promise: Promise, now: float) -> list[Step]:
        """Handles a member's `Promise`."""
        if self.proposal is None:
            return []
        if promise.ballot == self.proposal.ballot:
            self._backoff.note_response(now)
        if len(self.proposal.participants) >= CROWD_MIN:
            # The missing responses may be queued behind this one, and a retransmission would multiply them.
            self._retry.at = max(self._retry.at, now + self._settings.repeat_s)
        return self._lists.collect(header.sender, promise, self._count_promise, now)

    def _count_promise(self, member: Peer, promise: Promise, now: float) -> list[Step]:
        if self.proposal is None:
            return []
        before = self.proposal
        self._add_promise(member, promise)
        return [
            *self._send_requests(self.proposal.participants - before.participants),
            *self._advance_ballot(now),
        ]

    def _should_wait_for_promises(self, proposal: Proposal, now: float) -> bool:
        """Returns whether to wait for more promises, although there are already enough for a decision."""
        if proposal.all_promised():
            return False
        if self._only_reclaims(now):
            needed = proposal.awaited.difference(proposal.state.config.absent_since)
            if needed:
                return all(map(self.attendance.is_present, needed))
        in_grace_period = now < self._grace_until < math.inf
        awaited = proposal.awaited - proposal.request.unreachable_name_owners
        if in_grace_period and any(self.attendance.is_expected(member, now) for member in awaited):
            return True
        return self._expects_owner(proposal, now)

    def _expects_owner(self, proposal: Proposal, now: float) -> bool:
        """
        Returns whether the ballot lacks the promise of an owner that has been heard since the ballot began.

        In a large cluster, such a promise can take longer than the grace period in every ballot.
        """
        if not proposal.vacates or now >= self._round_began_at + self._settings.recently_heard_s:
            return False
        return proposal.lacks_owners() and any(
            owner not in proposal.promised and self._acceptor.heard_at(owner) >= self._ballot_began_at
            for owner in self.attendance.owners_of(proposal.vacates)
        )

    def _only_reclaims(self, now: float) -> bool:
        """Returns whether the ballot's only purpose is to reclaim the addresses of closed members."""
        proposal, state = self.proposal, self._acceptor.state
        if proposal is None or proposal.fenced or proposal.votes:
            return False
        if not state.config.closed or state.withholds:
            return False
        request = proposal.request
        changes_marks = request.marks or state.me in state.config.absent_since
        is_needed = (
            request.changes_pools
            or request.overdue_electors
            or request.unreachable_name_owners
            or state.freezes_names
        )
        is_needed = is_needed or changes_marks
        return not (is_needed or self._has_ready_change(now) or self._wants_other_electors)

    def _can_reclaim(self, now: float) -> bool:
        """Returns whether a ballot to reclaim closed members' addresses may succeed and delays no change."""
        return self.attendance.can_reclaim() and not self._has_ready_change(now)

    # Phase 2: acceptances

    def _advance_ballot(self, now: float) -> list[Step]:
        """Once enough members have promised, starts another round of phase 1 or moves on to phase 2."""
        proposal = self.proposal
        if proposal is None or not proposal.is_promised() or proposal.survivors_problem():
            return []
        if self._lists.has_lost_lists(proposal):
            return self._back_off_and_retry(now)
        if self._lists.pages.is_busy or self._should_wait_for_promises(proposal, now):
            return []
        self.attendance.note(proposal, now)
        next_round = proposal.with_next_round()
        if next_round is not None:
            self.proposal = next_round
            return self._send_prepare(now)
        if proposal.is_blocked():
            return self._handle_addresses_in_use(now)
        if proposal.lacks_owners():
            self.attendance.note_unconfirmed(proposal, now)
            self.changes.postpone_first()
            self.proposal, self._retry.at = None, now + self._settings.repeat_s
            return []
        if (next_round := proposal.with_names_round()) is not None:
            self.proposal = next_round
            return self._send_prepare(now)
        return self._lists.choose(proposal, self._send_accept, now)

    def _send_accept(self, proposal: Proposal, request: Accept, now: float) -> list[Step]:
        """Accepts the command locally, and asks the other members to accept it."""
        if self.proposal is None:
            return []  # a member has objected in the meantime
        state, declined = self._acceptor.state.accept(request)
        if declined is not None:
            return self._back_off_and_retry(now)
        self.proposal = proposal.add_accepted(self._acceptor.me)
        self._retry.start(now)
        steps = [*self._acceptor.save_vote(state, request, now)]
        return [*steps, *self._send_requests(self.proposal.awaited), *self._commit_if_accepted(now)]

    def _handle_addresses_in_use(self, now: float) -> list[Step]:
        """Handles a change that would remove addresses in use: retries later if it drains, or rejects it."""
        assert self.proposal is not None, "members have named the uses in a ballot"
        if self.changes.drains:
            self._retry.late(now)
            draining = self.changes.first
            following = self.changes.skip_draining(self._acceptor.state.config, partial(self._is_ready, now))
            if following is not draining:
                # Draining changes take turns slowly, because each ballot causes a write at every member.
                pause_s = self._settings.repeat_s * PAUSE_MAX if following.is_draining else 0.0
                self.proposal, self._retry.at = None, now + pause_s
            return []
        first = self.changes.first
        detail = describe_change_in_use(None if first is None else first.change, self.proposal.uses)
        return self._refuse_change(Refusal(Reason.IN_USE, detail), now)

    def receive_accepted(self, sender: Peer, accepted: Accepted, now: float) -> list[Step]:
        """Handles a member's `Accepted`, and completes the decision if enough members have accepted."""
        proposal = self.proposal
        if proposal is None or (accepted.number, accepted.ballot) != (proposal.number, proposal.ballot):
            return []
        self.proposal = proposal.add_accepted(sender)
        return self._commit_if_accepted(now)

    def _commit_if_accepted(self, now: float) -> list[Step]:
        """Applies the decision and announces it to all members, if enough members have accepted."""
        proposal = self.proposal
        if proposal is None or not proposal.is_decided():
            return []
        if proposal.is_overtaken(self._acceptor.state):
            return self._back_off_and_retry(now)
        if self._lists.is_awaited(proposal) and now < self._lists.pages.progressing_until:
            return []  # completing now would leave an elector without the name records
        steps = [*self._acceptor.complete(now), *self.after_decision(now)]
        decided = Decided(self._acceptor.state.config.number, proposal.ballot)
        others = self._with_endpoints(proposal.participants - {self._acceptor.me})
        return [*steps, *(SendMessage(member.endpoint, decided) for member in others)]

    def after_decision(self, now: float) -> list[Step]:
        """Replies to clients and schedules the next request. Call it after a decision by any proposer."""
        state = self._acceptor.state
        removed, former = state.config.removed_peers, state.config.former_peers
        # False if the decision came from this member's own ballot and that ballot removed no further member.
        has_closed = self.proposal is None or bool(self.proposal.fenced)
        self.proposal = None
        self._backoff.reset()
        self.housekeeping.schedule_mark_clearing(now)
        self._also_fenced = self._also_fenced - former
        self.progress.objections.clear()
        steps = self._reply_to_changes(now)
        if self.request is not None and self.request.removes <= former and not state.fenced:
            unreclaimed = self.request.removes - removed
            # If a ballot has already failed to reclaim the addresses without the unreachable members, another
            # ballot would fail too.
            if unreclaimed and (has_closed or not self.attendance.absent()) and self._can_reclaim(now):
                self.request = DecisionRequest(removes=unreclaimed, forced=self.request.forced)
            else:
                self.request = None
        if self.request is not None or self.changes:
            # All proposers learn of the decision together, so a random delay keeps them from colliding.
            self._retry.at = now + self._settings.repeat_s * self._rng.random()
        else:
            self._retry.at = math.inf
        return steps

    # Objections

    def receive_declined(self, header: Header, declined: Declined, now: float) -> list[Step]:
        """Handles an objection by waiting, reporting a missed decision, or starting a new ballot."""
        proposal = self.proposal
        if proposal is None or (declined.number, declined.ballot) != (proposal.number, proposal.ballot):
            return []
        self._backoff.note_response(now)
        self.progress.objections[header.sender] = objection(header.sender, declined)
        match declined.why:
            case Objection.DECIDED | Objection.HEARD:
                return []  # a `ConfigShare` follows, or the member may agree when it is asked again
            case Objection.UNKNOWN:
                return [SendMessage(header.endpoint, Decided(self._acceptor.state.config.number))]
            case Objection.CLOSED if not RULES.fits_ballot(proposal.fenced, declined.fenced):
                self._also_fenced = self._also_fenced.union(declined.fenced)
                return self._start_ballot(now)
            case _:
                self._round = max(self._round, _round_of(declined.promised))
                if self._yield_to(declined.promised):
                    return []
                return self._back_off_and_retry(now)

    def _yield_to(self, higher: Ballot | None) -> bool:
        """
        Abandons a housekeeping request if a reachable member has started a higher ballot.

        That member will do the same housekeeping. Returns whether the request was abandoned.
        """
        if not self._is_housekeeping or higher is None or higher.proposer == self._acceptor.me:
            return False
        if not self.attendance.is_present(higher.proposer):
            return False
        self._give_up()
        return True

    def _give_up(self) -> None:
        self.request, self.proposal, self._retry.at = None, None, math.inf
        self.progress.objections.clear()

    def _back_off_and_retry(self, now: float) -> list[Step]:
        """Schedules a new ballot after a random delay, so that proposers stop preempting each other."""
        self.proposal = None
        unreachable_name_owners = (
            frozenset[Peer]() if self.request is None else self.request.unreachable_name_owners
        )
        if (
            unreachable_name_owners
            and self.request == DecisionRequest(unreachable_name_owners=unreachable_name_owners)
            and not self.changes
        ):
            self._give_up()  # the clients will ask again once the other ballot has had time to finish
            return []
        if not self.changes:
            self.request = self.request or DecisionRequest()
        self._retry.at = now + self._backoff.next_pause_s()
        return []

    # Timers

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        deadline = self.changes.next_deadline(self._accepted_change) if self.changes else math.inf
        housekeeping_at = min(self.housekeeping.wake_at, self.housekeeping.absences.clear_mark_at)
        return min(self._retry.at, self._grace_until, self._recheck_at, housekeeping_at, deadline)

    def wake(self, now: float) -> list[Step]:
        """Runs the timers that are due: change deadlines, retransmissions and the housekeeping check."""
        steps: list[Step] = []
        if self.changes.next_deadline(self._accepted_change) <= now:
            steps += self._reply_to_changes(now)
        if self._grace_until <= now:
            self._grace_until = math.inf
            steps += self._advance_ballot(now)
        if self._recheck_at <= now:
            self._recheck_at = math.inf
            if not self.busy:
                steps += self._start_next_request(now)
        if self._retry.at <= now:
            self._retry.stop()
            if self.proposal is None:
                steps += self._start_next_request(now)
            else:
                steps += self._retransmit(self.proposal, now)
        if self.housekeeping.wake_at <= now:
            self.housekeeping.schedule_check(now)
            steps += [*self._run_housekeeping(now), *self.housekeeping.ask_for_candidacies(now)]
        if self.housekeeping.absences.clear_mark_at <= now:
            self.housekeeping.schedule_mark_clearing(now)
            steps += self._clear_own_mark(now)
        return steps

    def _clear_own_mark(self, now: float) -> list[Step]:
        """Proposes a decision to clear this member's mark as absent, which blocks all transfers to it."""
        if self.busy or not self._acceptor.state.admitted or self.attendance.missing_electors():
            return []
        self.request, self._is_housekeeping = DecisionRequest(), True
        return self._start_ballot(now)

    def _retransmit(self, proposal: Proposal, now: float) -> list[Step]:
        """Retransmits to the members that have not responded, or starts a new round or ballot if needed."""
        me, command = self._acceptor.me, proposal.command
        if self._lists.has_lost_lists(proposal):
            return self._back_off_and_retry(now)
        is_progressing = now < self._lists.pages.progressing_until
        if self._lists.is_awaited(proposal) and not is_progressing:
            # An elector has stopped sending or fetching pages, so do not wait for its list any longer.
            if proposal.is_decided():
                return self._commit_if_accepted(now)
            return self._start_ballot(now)
        # Another round may succeed if addresses were in use, or if this member's own promise contained an
        # objection.
        may_change = (proposal.is_blocked() and proposal.is_promised()) or (
            not command and me in proposal.awaited
        )
        if may_change and not self._lists.pages.is_busy:
            self.proposal = proposal.with_new_round()  # the promises may be different by now
            return self._send_prepare(now)
        if command is not None and not proposal.needs_all() and not is_progressing:
            electors = proposal.awaited.intersection((*proposal.state.electors, *command.electors))
            if not all(map(self.attendance.is_present, electors)):
                return self._start_ballot(now)  # a new ballot can choose reachable electors instead
        self._retry.again(now)
        # Tell the members that name lists are still being transferred, so that they do not preempt the
        # ballot.
        members = self._with_endpoints(proposal.participants - {me}) if is_progressing else []
        listings = [
            SendMessage(member.endpoint, Listing(proposal.number, proposal.ballot)) for member in members
        ]
        return [*listings, *self._send_requests(proposal.awaited), *self._advance_ballot(now)]

    def _run_housekeeping(self, now: float) -> list[Step]:
        """Proposes what `housekeeping` finds, and removes members that have left since the ballot started."""
        if not self.busy:
            self.progress.objections.clear()
        can_finish = self.busy and not self._is_stuck() and not self._only_reclaims(now)
        request, left = self.housekeeping.run_check(now, busy=can_finish), self._left_during_ballot(now)
        if request is None and not left:
            return []
        if self.busy:
            before = self.request or DecisionRequest()
            self.request = replace(before, removes=before.removes | left)
        else:
            self.request, self._is_housekeeping = request, True
        return self._start_ballot(now)

    def _is_stuck(self) -> bool:
        """Returns whether this member has promised the ballot of another proposer that is now unreachable."""
        promised = self._acceptor.state.promised
        if self.proposal is None or promised is None or promised.proposer == self._acceptor.me:
            return False
        return not self.attendance.is_present(promised.proposer)

    def _left_during_ballot(self, now: float) -> frozenset[Peer]:
        """Returns the awaited members that have left during the ballot. Only its proposer can remove them."""
        left = self.housekeeping.left(() if self.proposal is None else self.proposal.awaited)
        return left.difference(self._acceptor.heard_recently(left, now))


def _round_of(ballot: Ballot | None) -> int:
    return 0 if ballot is None else ballot.round
