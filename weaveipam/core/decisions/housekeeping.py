"""
Decisions that no client asks for: unfinished ballots and removals, members that have left, and electors.

Any member may finish a ballot that another one began. To keep several from doing so at once, each waits until
it has seen the same unfinished ballot several times:

- the proposer itself, after a restart: once;
- the first elector that is present, or every member if the proposer is gone: twice;
- all others: six times, in case they are the only ones that know of that ballot.

A member that has left needs no operator.  The first elector proposes its removal, or another elector later.
If a daemon takes a new identity seconds after it left, maybe no elector has heard that it left.  So the new
identity proposes the removal too, and names the earlier one when it asks the electors to admit it.

The first elector that is present also proposes a decision if it would choose other electors, if the addresses
of closed members can be taken, if a member should be marked as absent, and if the configuration lacks
`by_majority`.  Each elector does so if electors are away or leaving, because the first one may not have
admitted the member that can replace them.
"""

from __future__ import annotations

from collections.abc import Collection
from random import Random

from ring.ring import Peer
from weaveipam.core.decisions.absences import AbsenceWatch
from weaveipam.core.decisions.acceptor import Acceptor, AcceptorState
from weaveipam.core.decisions.attendance import Attendance
from weaveipam.core.decisions.ballot import DecisionRequest
from weaveipam.core.decisions.candidacies import Candidacies
from weaveipam.core.decisions.electors import next_electors
from weaveipam.core.protocol.decisions import Ballot
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.values import MemberState
from weaveipam.core.retry import Retry
from weaveipam.core.rules import RULES
from weaveipam.core.state.membership_view import MembershipView
from weaveipam.core.state.settings import AllocationSettings

LOOKS_OF_PROPOSER = 1
LOOKS_OF_FIRST_ELECTOR = 2
LOOKS_OF_ANYBODY = 6
"""How often a member sees the same unfinished ballot before it finishes it."""
LOOKS_AT_AWAY = 2
"""How often an elector is seen to be away before it is replaced.  A restart takes less time."""
LOOK_SOON = 0.2
"""Times `member_check_s`: how soon after a new member or a changed candidacy the electors are checked."""


class Housekeeping:
    """Finds the decisions that this member should propose on its own. Each periodic check is a *look*."""

    def __init__(
        self,
        acceptor: Acceptor,
        settings: AllocationSettings,
        membership: MembershipView,
        attendance: Attendance,
        candidacies: Candidacies,
        rng: Random,
    ) -> None:
        self._acceptor = acceptor
        self._settings = settings
        self._attendance = attendance
        self._candidacies = candidacies
        self._membership = membership
        self._rng = rng
        self._next_look = Retry(settings.member_check_s, settings.member_check_s)
        self.own_earlier: Peer | None = None
        """The identity of this daemon that left last, by its own disk."""
        self.replaced: dict[str, Peer] = {}
        """By name, the identity that left last. The next identity on the same disk has reported it."""
        self._seen: tuple[int, Ballot | None, Ballot | None] | None = None
        """The unfinished ballot at the last look: number of decisions, promised and accepted ballot."""
        self._looks = 0
        """The number of successive looks that found it unchanged."""
        self._looks_at_left = 0
        """How often in a row there was a member that has left and is not removed."""
        self._has_asked = False
        """Whether this member has asked for candidacies since it became the first elector."""
        self._looks_at_away: dict[Peer, int] = {}
        """How often in a row each elector was away."""
        self._saw_leaving_elector = False
        """Whether an elector was leaving at the last look, so that the first elector has had its turn."""
        self.absences = AbsenceWatch(settings, rng)

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: when to call `look_later`, and then `look`."""
        return self._next_look.at

    def start(self, now: float) -> None:
        """Schedule the first look. It is sooner while the next decision needs all members."""
        if not self._acceptor.state.config.by_majority:
            self._next_look.first_s = self._settings.repeat_s / 2
        self.schedule_return(now)
        self.look_later(now)

    def schedule_return(self, now: float) -> None:
        """Schedule or postpone the ballot that ends this member's mark as absent, if it has one."""
        self.absences.schedule_return(self._acceptor.me, self._acceptor.state.config, now)

    def look_later(self, now: float) -> None:
        """Schedule the next look. The pauses double up to `member_check_s`."""
        self._next_look.again(now, stretch=self._rng.uniform(1, 2))

    def look_soon(self, now: float) -> None:
        """Check the electors soon. If the only one loses its disk or its host, no daemon can join."""
        self._next_look.at = min(self.wake_at, now + self._settings.member_check_s * LOOK_SOON)

    def ask_for_candidacies(self, now: float) -> list[SendMessage]:
        """The queries of the first elector for the candidacies that it lacks. Call it after each look."""
        self._candidacies.forget_gone()
        had_asked, self._has_asked = self._has_asked, self._is_first()
        if self._has_asked and not had_asked:
            self.look_soon(now)
        return self._candidacies.ask(self._able()) if self._has_asked else []

    def would_change_electors(self, now: float) -> bool:
        """Whether a decision of the members that are present would choose other electors."""
        state, known = self._acceptor.state, self._candidacies
        current = state.electors - state.fenced
        chosen = next_electors(current, self._able(), known.known(now), known.named(now), self.away)
        return current != frozenset(chosen)

    @property
    def away(self) -> frozenset[Peer]:
        """The electors that have been away for so long that others should replace them."""
        state = self._acceptor.state
        long = (peer for peer, looks in self._looks_at_away.items() if looks >= LOOKS_AT_AWAY)
        return (state.electors - state.fenced).intersection(long)

    def look(self, now: float, *, busy: bool) -> DecisionRequest | None:
        """
        The request to propose now; None if there is nothing to decide.

        Most requests are returned only if enough members seem to be present. Otherwise the ballot would wait
        for them, and delay new members. The proposer of an unfinished ballot goes on in any case, as it would
        without its restart.

        Args:
            now: Seconds on the monotonic clock.
            busy: Whether this member proposes something already, and can finish that.
        """
        state = self._acceptor.state
        self._count(state)
        away = (elector for elector in state.config.electors if not self._attendance.is_present(elector))
        self._looks_at_away = {elector: self._looks_at_away.get(elector, 0) + 1 for elector in away}
        present = self._attendance.present()
        has_majority = state.config.by_majority and RULES.is_majority(state.electors, present)
        # A member in a minority must not mark the others when the partition heals.
        self.absences.count(self._attendance.absent() if has_majority else (), len(present))
        if busy or not state.admitted:
            return None
        if self._looks >= LOOKS_OF_PROPOSER and self._proposer == self._acceptor.me:
            return DecisionRequest()
        first = self._is_first()
        left = self._left_members(state, present, first=first) | self.unremoved(state)
        finishes = self._looks >= self._looks_needed(present, first=first)
        if finishes and state.withholds:
            # This may wait for ever, but each member that promises gives out the withheld addresses again.
            return DecisionRequest()
        is_due = finishes or bool(left) or self._wants_other_electors(now, first=first)
        if has_majority and (is_due or (first and self._has_work_without_absent(now))):
            return DecisionRequest(removes=left)
        has_leftovers = bool(state.config.closed) or self._acceptor.has_removed_owners
        is_due = is_due or (first and (has_leftovers or not state.config.by_majority))
        return DecisionRequest(removes=left) if is_due and self._attendance.absent() <= left else None

    def _has_work_without_absent(self, now: float) -> bool:
        """Whether a decision would mark an absent member, or free addresses without those that are marked."""
        config = self._acceptor.state.config
        return bool(self.to_mark(now)) or (bool(config.closed) and self._attendance.can_free())

    def to_mark(self, now: float) -> frozenset[Peer]:
        """The members that the next decision should mark as absent. Empty while a member runs 0.3.0."""
        state = self._acceptor.state
        overdue = self.absences.overdue.difference(state.config.absent_since)
        overdue = frozenset(member for member in overdue if not self._attendance.is_present(member))
        if not overdue or state.config.absent is not None:
            return overdue - state.config.former_peers
        known, members = self._candidacies.known(now), state.roster | state.electors | overdue
        # An unreachable member whose release is unknown counts as supported, or it could never be marked.
        is_unasked = any(map(self._attendance.is_present, members.difference(known)))
        is_outdated = any(not known[member].obeys_absences for member in members.intersection(known))
        return frozenset() if is_unasked or is_outdated else overdue

    def restart_count(self) -> None:
        """Reset the count of looks at an unfinished ballot. Call it when its proposer is heard."""
        self._looks = 0

    def _count(self, state: AcceptorState) -> None:
        vote = state.vote
        unfinished = state.fenced or state.withholds or state.freezes_names or vote is not None
        seen = (state.config.number, state.promised, None if vote is None else vote.ballot)
        self._looks = 0 if not unfinished else self._looks + 1 if seen == self._seen else 1
        self._seen = seen

    @property
    def _proposer(self) -> Peer | None:
        """The proposer of the ballot that this member has promised."""
        promised = self._acceptor.state.promised
        return None if promised is None else promised.proposer

    def _looks_needed(self, present: Collection[Peer], *, first: bool) -> int:
        return LOOKS_OF_FIRST_ELECTOR if first or self._proposer not in present else LOOKS_OF_ANYBODY

    def _is_first(self) -> bool:
        """Whether this member is the first elector that is present."""
        electors = filter(self._attendance.is_present, self._acceptor.state.config.electors)
        return self._acceptor.me == min(electors, default=None)

    def _able(self) -> frozenset[Peer]:
        """The admitted members that would take part in a decision. Only electors know which are admitted."""
        state, present = self._acceptor.state, self._attendance.present()
        admitted = state.roster | state.electors if state.me in state.electors else present
        return (admitted & present) - state.fenced - state.config.former_peers

    def _wants_other_electors(self, now: float, *, first: bool) -> bool:
        state = self._acceptor.state
        if state.me not in state.electors:
            return False
        known = self._candidacies.known(now)
        leaving = self._candidacies.named(now).union(member for member in known if known[member].leaving)
        was_leaving, self._saw_leaving_elector = self._saw_leaving_elector, bool(leaving & state.electors)
        is_overdue = self.away or (was_leaving and self._saw_leaving_elector)
        can_replace = is_overdue and self._able() - state.electors
        return bool(can_replace or (first and self._has_asked)) and self.would_change_electors(now)

    def _left_members(
        self, state: AcceptorState, present: Collection[Peer], *, first: bool
    ) -> frozenset[Peer]:
        """Members that have left, if this one has to propose their removal."""
        is_elector = self._acceptor.me in state.electors
        left = self.left(state.roster.difference(present)) if is_elector else frozenset()
        self._looks_at_left = self._looks_at_left + 1 if left else 0
        return left if first or self._looks_at_left >= LOOKS_OF_ANYBODY else frozenset()

    def left(self, members: Collection[Peer]) -> frozenset[Peer]:
        """Those of `members` that have announced that they left, and own no addresses."""
        left = [member for member in members if self._has_left(member)]
        owners = self._attendance.owners() if left else ()
        return frozenset(peer for peer in left if peer not in owners)

    def _has_left(self, member: Peer) -> bool:
        state = self._membership.state_of(member)
        return state is MemberState.LEFT or self.replaced.get(member.name) == member

    def unremoved(self, state: AcceptorState) -> frozenset[Peer]:
        """The earlier identity of this daemon, if it has left and is not removed yet."""
        earlier = self.own_earlier
        if earlier is None or earlier in state.config.former_peers or earlier in self._attendance.owners():
            return frozenset()
        return frozenset((earlier,))
