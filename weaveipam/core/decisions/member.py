"""
The entry point for consensus, which dispatches messages to the acceptor, the proposer and the admission.

Each *decision* is one numbered instance of Paxos, and the *electors* are the voting members. A member that
has missed decisions catches up by receiving the resulting cluster configuration from another member, which
this module handles too.

A member's *candidacy* describes how suitable it is as an elector (`candidacies.py`), and the *roster* lists
the admitted members (`admission.py`). `weaveipam.core.rules` defines further terms, and
`docs/design/safety.md` explains why the protocol is safe.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial
from random import Random

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import HEARD_MAX, Acceptor
from weaveipam.core.decisions.admission import Admission
from weaveipam.core.decisions.candidacies import Candidacies
from weaveipam.core.decisions.name_lists import NameLists
from weaveipam.core.decisions.proposer import Proposer
from weaveipam.core.protocol.decisions import ClusterConfig
from weaveipam.core.protocol.effects import Persist, Report, SendMessage, Step, TakeNewIdentity
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.voting import (
    Accept,
    Accepted,
    AdmissionRequest,
    AdmissionVote,
    Candidacy,
    CandidacyQuery,
    ConfigShare,
    Decided,
    DecisionMessage,
    Declined,
    NamePage,
    NamePageQuery,
    Objection,
    PageMessage,
    Prepare,
    Promise,
    RemovalNotice,
)
from weaveipam.core.protocol.records import Left, Record
from weaveipam.core.protocol.requests.membership import DecisionProgress
from weaveipam.core.protocol.values import ClusterGenesis
from weaveipam.core.rules import RULES
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, is_present
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.readiness import Readiness
from weaveipam.core.state.settings import AllocationSettings

NOTICE_INTERVAL_S = 1.0
"""The minimum number of seconds between two notices to removed daemons that still send packets."""
EAGER_SHARE_POOLS_MAX = 32
"""The number of pools up to which the configuration is sent as soon as a member appears to lag behind."""


class DecisionMember:
    """This daemon's part in decisions: its acceptor, its proposer and its admission. Call `restore` first."""

    def __init__(
        self,
        me: Peer,
        settings: AllocationSettings,
        membership: MembershipView,
        local: LocalState,
        rng: Random,
        readiness: Readiness,
    ) -> None:
        self._me = me
        self._settings = settings
        self._membership = membership
        self._local = local
        self._readiness = readiness
        """This member ignores ballots until `voting` is set, because its disk may have lost a promise."""
        self.acceptor = Acceptor(me, settings, local)
        self.admission = Admission(settings, membership)
        self.candidacies = Candidacies(self.acceptor, local, membership)
        self._lists = NameLists(self.acceptor, local, membership, rng)
        self.proposer = Proposer(
            self.acceptor, settings, membership, self.candidacies, self._lists, rng, local.advise
        )
        self._notice_sent_at = -math.inf
        """When the last `RemovalNotice` was sent."""
        self._promised_at = -math.inf
        """When this member last promised another member's ballot."""
        self._lagging: dict[str, int] = {}
        """By member name: the decision number that the member reported when it last lagged behind."""

    def restore(self, genesis: ClusterGenesis, records: Sequence[Record], now: float) -> list[Persist]:
        """
        Loads the stored state, and starts taking part in decisions.

        `genesis` is the cluster's initial state. The returned writes must be committed together with it.
        """
        self.acceptor.restore(genesis, records)
        is_founded = genesis.by_majority and not self.number
        steps = self.acceptor.save(self.acceptor.state.as_founded(), now) if is_founded else []
        earlier = next((record.peer for record in records if isinstance(record, Left)), None)
        self.admission.replaces = self.proposer.housekeeping.previous_identity = earlier
        self.proposer.housekeeping.start(now)
        if not self.acceptor.state.admitted:
            self.admission.start(now)
        return [step for step in steps if isinstance(step, Persist)]

    @property
    def admitted(self) -> bool:
        """Whether this member may own addresses."""
        return self.acceptor.state.admitted

    @property
    def must_stay(self) -> bool:
        """
        Whether this member must not leave the cluster yet.

        It must stay if it has accepted a proposal that is not decided yet, or if the other electors would
        have no quorum without it. It must also stay until its previous identity has been removed, because the
        members remember only one departed identity for each daemon.
        """
        state = self.acceptor.state
        needed = state.vote is not None or self._is_needed_as_elector()
        return needed or bool(self.proposer.housekeeping.unremoved(state))

    def _is_needed_as_elector(self) -> bool:
        """Returns whether this member is an elector without which the other electors would have no quorum."""
        electors = self.acceptor.state.electors
        present = {member.peer for member in self._membership.alive()}
        gone = {self._me, *self._local.departing, *(electors - present)}
        return self._me in electors and not RULES.electors_suffice(gone, electors)

    @property
    def number(self) -> int:
        """The number of the last decision that this member knows to be complete."""
        return self.acceptor.state.config.number

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        if not self._readiness.voting:
            return math.inf
        return min(self.proposer.wake_at, self.admission.wake_at, self._lists.wake_at)

    def wake(self, now: float) -> list[Step]:
        """Runs the timers that are due, such as those that retransmit requests."""
        if not self._readiness.voting:
            return []  # a new member does not know the electors' endpoints yet
        return [
            *self.admission.wake(self.acceptor.state, now),
            *self._lists.wake(now),
            *self.proposer.wake(now),
        ]

    def view(self, now: float) -> DecisionProgress:
        """Returns the progress of the decision that this member is proposing."""
        proposal, request = self.proposer.proposal, self.proposer.request
        state = self.acceptor.state
        fenced = state.fenced.union(state.config.closed, () if proposal is None else proposal.fenced)
        return DecisionProgress(
            number=state.config.number,
            busy=self.proposer.busy,
            fenced=tuple(sorted(fenced if request is None else fenced | request.removes)),
            awaited=self.proposer.progress.awaited(proposal, now),
            agreed=proposal is not None and proposal.command is not None,
            detail=self.proposer.progress.obstacles(proposal, now),
            needs_survivors=self.proposer.progress.needs_survivors(proposal),
            electors=state.config.electors,
            quorum=self.proposer.attendance.quorum(),
        )

    def describe_lists(self) -> str:
        """Describes the progress of this member's ballot with long lists of records; empty if it has none."""
        proposal = self.proposer.proposal
        return "" if proposal is None else self._lists.describe_progress(proposal)

    def why_stalled(self, now: float) -> str:
        """Lists the unreachable members that block a change or the ballot, with advice; empty if none do."""
        return self.proposer.progress.why_stalled(self.proposer.proposal, now, busy=self.proposer.busy)

    def resign_as_elector(self, now: float) -> list[Step]:
        """Proposes new electors if this member is leaving and the others would have no quorum without it."""
        if not self._readiness.voting or self.proposer.busy or not self._is_needed_as_elector():
            return []
        leaving = frozenset((self._me, *self._local.departing))
        staying = self.acceptor.state.roster - leaving
        # Propose only if another member is likely to respond. Otherwise the ballot would not wait for any
        # successor, and a sole elector would keep re-electing itself.
        is_expected = any(self.proposer.attendance.is_expected(member, now) for member in staying)
        return self.proposer.replace_electors(now, leaving) if is_expected else []

    def replace_electors(self, names: Collection[str], now: float) -> list[Step]:
        """Proposes replacing the named daemons as electors, because their hosts are about to be deleted."""
        steps: list[Step] = [*self.candidacies.report_leaving(names, now)]
        state, attendance = self.acceptor.state, self.proposer.attendance
        if not (self._readiness.voting and state.admitted) or self.proposer.busy:
            return steps
        # A ballot that waits for unreachable members would delay the admission of new members.
        missing = attendance.missing_electors() if state.config.by_majority else attendance.absent()
        named_electors = frozenset(elector for elector in state.electors if elector.name in names)
        if missing or not named_electors or not self.proposer.housekeeping.would_change_electors(now):
            return steps
        return [*steps, *self.proposer.replace_electors(now)]

    def announce(self, now: float) -> list[Step]:
        """Notifies the electors if this member's candidacy has changed."""
        announcements = self.candidacies.announce(now)
        if announcements is not None and self.candidacies.own(now) != Candidacy():
            self.proposer.housekeeping.check_soon(now)
        return [*(announcements or ())]

    def take_names(self, owners: frozenset[Peer], wanted_names: tuple[Place, ...], now: float) -> list[Step]:
        """
        Proposes to take over the unused name addresses of unreachable members (see `names.py`).

        It does nothing shortly after this member has promised another ballot, so that the ballot can finish.
        If that ballot collects the names in use and its proposer is reachable, it gets more time, because
        there may be many thousands of names.
        """
        settings, state, own_proposal = self._settings, self.acceptor.state, self.proposer.proposal
        if not state.admitted or (
            own_proposal is not None and own_proposal.asks_names and own_proposal.ballot == state.promised
        ):
            return []
        if state.promised is not None:
            proposer = state.promised.proposer
            is_listing = (
                state.freezes_names and proposer != self._me and is_present(proposer, self._membership)
            )
            timeout_s = (
                settings.member_check_s if is_listing else settings.donor_timeout_s + settings.repeat_s
            )
            if now < self._promised_at + timeout_s:
                return []
        return self.proposer.take_names(owners, wanted_names, now)

    # Messages

    def heard(self, header: Header, now: float) -> list[Step]:
        """Records a packet from a daemon. A removed daemon gets a rate-limited `RemovalNotice`."""
        self.acceptor.hear(header.sender, now)
        if not self._local.trust.is_excluded(header.sender) or now < self._notice_sent_at + NOTICE_INTERVAL_S:
            return []
        self._notice_sent_at = now
        return [SendMessage(header.endpoint, RemovalNotice((header.sender,)))]

    def receive(  # noqa: C901 - a case for each kind of message
        self, header: Header, message: DecisionMessage, now: float
    ) -> list[Step]:
        """Handles a message from another member."""
        match message:
            case Prepare() | Accept() | AdmissionRequest() if not self._readiness.voting:
                return []  # the sender will retransmit it
            case Prepare():
                return self._prepare(header, message, now)
            case Accept():
                return self._accept(header, message, now)
            case Promise():
                if message.candidacy is not None:
                    self.candidacies.hear(header.sender, message.candidacy)
                return self.proposer.receive_promise(header, message, now)
            case Accepted():
                return self.proposer.receive_accepted(header.sender, message, now)
            case Declined():
                return self.proposer.receive_declined(header, message, now)
            case AdmissionRequest():
                return self._admit(header, message, now)
            case AdmissionVote():
                return self._receive_vote(header.sender, message, now)
            case Candidacy() | CandidacyQuery():
                return self._receive_candidacy(header, message, now)
            case _ if isinstance(message, PageMessage):
                return self._receive_page_message(header, message, now)
            case _:
                return self._catch_up(header, message, now)

    def _receive_page_message(self, header: Header, message: PageMessage, now: float) -> list[Step]:
        if isinstance(message, NamePageQuery):
            return self._lists.pages.respond(header, message, now)
        if isinstance(message, NamePage):
            return self._lists.pages.receive(header.sender, message, now)
        if (message.number, message.ballot) == (self.number + 1, self.acceptor.state.promised):
            self._lists.pages.note_progress(now)
        return []

    def _receive_candidacy(
        self, header: Header, message: Candidacy | CandidacyQuery, now: float
    ) -> list[Step]:
        if isinstance(message, CandidacyQuery):
            return [*self.candidacies.respond(header, message, now)]
        if self.candidacies.hear(header.sender, message):
            self.proposer.housekeeping.check_soon(now)
        return []

    def learns_from(self, sender: Peer) -> bool:
        """Returns whether this member accepts decisions and ownership statements from the sender."""
        return self._local.trust.learns_from(sender)

    def missing_config(self, header: Header, number: int) -> list[SendMessage]:
        """Sends the configuration to a member whose last decision, `number`, is older than this member's."""
        if number >= self.number:
            return []
        return [SendMessage(header.endpoint, ConfigShare(self.acceptor.state.config), stream=True)]

    def _catch_up(
        self, header: Header, message: Decided | ConfigShare | RemovalNotice, now: float
    ) -> list[Step]:
        match message:
            case Decided() | ConfigShare() if not self.learns_from(header.sender):
                return []
            case Decided():
                return self._receive_number(header, message, now)
            case ConfigShare():
                return self._receive_config(header, message, now)
            case RemovalNotice():
                return self._stop_if_removed(header.sender, message.removed)

    def _prepare(self, header: Header, request: Prepare, now: float) -> list[Step]:
        if RULES.must_stop(self._me, request.fenced):
            return self._stop_if_removed(header.sender, request.fenced)
        steps: list[Step] = []
        if self.acceptor.state.has_accepted(request.number - 1):
            # A proposer starts the next decision only after the previous one is complete.
            steps += self._complete(now)
        heard = self.acceptor.heard_recently(request.fenced, now)
        next_state, declined = self.acceptor.state.promise(request, heard)
        if declined is not None:
            return [*steps, *self._decline(header, declined)]
        self._promised_at = now
        self.proposer.housekeeping.reset_unfinished_count()
        self.proposer.housekeeping.schedule_mark_clearing(now + 2 * self._settings.donor_timeout_s)
        steps += self.acceptor.save(next_state, now)
        promise = replace(self._lists.build_promise(request, now), candidacy=self.candidacies.own(now))
        return [*steps, SendMessage(header.endpoint, promise)]

    def _accept(self, header: Header, request: Accept, now: float) -> list[Step]:
        removed = (*request.command.removes, *request.command.closes)
        if RULES.must_stop(self._me, removed):
            return self._stop_if_removed(header.sender, removed)
        state = self.acceptor.state
        accepted = SendMessage(header.endpoint, Accepted(request.number, request.ballot))
        if (state.accepted_number, state.vote and state.vote.ballot) == (request.number, request.ballot):
            return [accepted]  # a retransmitted request
        next_state, declined = state.accept(request)
        if declined is not None:
            return self._decline(header, declined)
        if request.offer:
            return self._lists.store(request, partial(self._accept, header))
        return [*self.acceptor.save_vote(next_state, request, now), accepted]

    def _decline(self, header: Header, declined: Declined) -> list[Step]:
        steps: list[Step] = [SendMessage(header.endpoint, declined)]
        if declined.why is Objection.DECIDED:
            steps.append(self._config_for(header))
        return steps

    def _admit(self, header: Header, request: AdmissionRequest, now: float) -> list[Step]:
        """Adds a new member to the roster and sends it a vote, if this member is an elector and may do so."""
        state = self.acceptor.state
        if request.number < state.config.number:
            return [self._config_for(header)]
        excluded = self._local.trust.is_excluded(header.sender)
        if excluded or self._me not in state.electors or request.number > state.config.number:
            return []
        if state.config.absent is not None and not request.knows_absences:
            return []  # COMPAT(0.3.0, stored): its configuration lacks the marks until the next decision
        if request.earlier is not None and request.earlier.name == header.sender.name:
            self.proposer.housekeeping.replaced[header.sender.name] = request.earlier
        busy = state.promised is not None and now < self._promised_at + 2 * self._settings.inquiry_s
        busy = busy or now < self._lists.pages.progressing_until
        is_new = header.sender not in state.roster
        next_state, on_roster = state.add_to_roster(header.sender)
        # Admitting a new member during a ballot would force the ballot to restart.
        if not on_roster or (busy and is_new):
            return []
        if is_new:
            self.proposer.housekeeping.check_soon(now)
        return [
            *self.acceptor.save(next_state, now),
            SendMessage(header.endpoint, AdmissionVote(request.number, header.sender)),
        ]

    def _receive_vote(self, elector: Peer, vote: AdmissionVote, now: float) -> list[Step]:
        state = self.acceptor.state
        if state.admitted or vote.newcomer != self._me:
            return []
        self.admission.add_vote(elector, vote, state)
        if not RULES.is_admitted(state.electors, self.admission.admitted_by):
            return []
        return [*self.acceptor.save(state.admit(), now), Report.info("admitted")]

    def _receive_number(self, header: Header, decided: Decided, now: float) -> list[Step]:
        """Compares a member's decision number with this member's, so that the one that lags catches up."""
        state, number = self.acceptor.state, decided.number
        if number < state.config.number:
            return [self._help_lagging_member(header, number)]
        if state.has_accepted(number, ballot=decided.ballot):
            return self._complete(now)
        if number > state.config.number:
            return [SendMessage(header.endpoint, Decided(state.config.number))]
        return []

    def _receive_config(self, header: Header, message: ConfigShare, now: float) -> list[Step]:
        """Adopts a newer configuration, or takes a new identity if this member cannot safely catch up."""
        state, config = self.acceptor.state, message.config
        if config.number <= state.config.number:
            return []
        if RULES.must_stop(self._me, config.former_peers):
            return self._stop_if_removed(header.sender, (self._me,))
        if state.has_accepted(config.number, config):
            return self._complete(now)
        if state.may_miss_decisions and not (
            state.admitted and config.has_forgotten_since(state.config.number)
        ):
            return [*self.acceptor.adopt(config, now), *self.proposer.after_decision(now)]
        why = f"{header.sender.name} knows a decision that was made without this daemon"
        return [TakeNewIdentity(f"{why}: it was removed, or its disk was restored from an older copy")]

    def replace_config(self, header: Header, config: ClusterConfig, now: float) -> list[Step]:
        """Resolves a split brain by adopting a member's different configuration with the same number."""
        if RULES.must_stop(self._me, config.former_peers):
            return self._stop_if_removed(header.sender, (self._me,))
        return [*self.acceptor.adopt(config, now), *self.proposer.after_decision(now)]

    def _help_lagging_member(self, header: Header, number: int) -> SendMessage:
        """
        Helps a member to catch up that has reported the older decision `number`.

        A small configuration is sent immediately. A large one is sent only if the member reports the same
        number twice, because during a burst of decisions most members catch up without help. The first time,
        the member only gets the current number, which prompts it to report again.
        """
        is_large = len(self.acceptor.state.pools) > EAGER_SHARE_POOLS_MAX
        if not is_large or self._lagging.get(header.sender.name) == number:
            return self._config_for(header)
        if len(self._lagging) >= HEARD_MAX:
            self._lagging.clear()
        self._lagging[header.sender.name] = number
        return SendMessage(header.endpoint, Decided(self.number))

    def _config_for(self, header: Header) -> SendMessage:
        return SendMessage(header.endpoint, ConfigShare(self.acceptor.state.config))

    def _complete(self, now: float) -> list[Step]:
        return [*self.acceptor.complete(now), *self.proposer.after_decision(now)]

    def _stop_if_removed(self, sender: Peer, removed: Collection[Peer]) -> list[Step]:
        """Takes a new identity if this member is among the `removed` members."""
        if self._me not in removed:
            return []
        why = f"{sender.name} reports that this daemon was removed; other daemons own its addresses now"
        return [TakeNewIdentity(why)]
