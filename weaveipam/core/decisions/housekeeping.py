"""
Finds the decisions that the cluster needs although no client has requested them.

Each member runs a periodic check. To avoid competing proposals, most of the work falls to the *first
elector*, which here means the reachable elector whose identity sorts first.

**Finishing a ballot.** Any member may finish a ballot that another member has abandoned. It waits until
several consecutive checks have found the same unfinished ballot:

- one check for the proposer itself, after a restart;
- two checks for the first elector, or for every member if the proposer is unreachable;
- six checks for all other members, which may be the only ones that know of the ballot.

**Removing a member that has left.** The first elector proposes the removal, and the other electors do so
later. If a daemon rejoins with a new identity within seconds, no elector may have noticed that it left. So
the new identity also proposes the removal, and reports its earlier identity when it requests admission. The
removal also reclaims any addresses that a decision or a late grant has assigned to the member.

**Replacing electors.** The first elector proposes a better set of electors if there is one. If an elector is
unreachable or leaving, the other electors propose too, because the first elector may not know the member that
can replace it. A quorum can also admit members without the first elector, so the others propose to add
electors if it has not done so after six checks.

**Other maintenance.** The first elector also proposes to mark long-unreachable members as absent, to reclaim
the addresses of *closed* (removed) members, and to switch an old cluster to majority decisions. `absences.py`
explains the first two.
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
from weaveipam.core.protocol.decisions import ELECTORS_MAX, Ballot
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.values import MemberState
from weaveipam.core.retry import Retry
from weaveipam.core.rules import RULES
from weaveipam.core.state.membership_view import MembershipView
from weaveipam.core.state.settings import AllocationSettings

CHECKS_FOR_PROPOSER = 1
CHECKS_FOR_FIRST_ELECTOR = 2
CHECKS_FOR_OTHERS = 6
"""The number of checks that must find the same unfinished ballot before a member finishes it, by role."""
CHECKS_BEFORE_REPLACEMENT = 2
"""The number of checks that must find an elector unreachable before it is replaced. A restart is quicker."""
EARLY_CHECK_DELAY = 0.2
"""
The delay of the check that follows a new member or a changed candidacy, as a multiple of `member_check_s`.
"""


class Housekeeping:
    """Runs the periodic check for decisions that this member should propose on its own initiative."""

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
        self._next_check = Retry(settings.member_check_s, settings.member_check_s)
        self.previous_identity: Peer | None = None
        """This daemon's most recent identity that has left the cluster, according to its own disk."""
        self.replaced: dict[str, Peer] = {}
        """For each daemon name, the identity that has left, as reported by the identity that replaced it."""
        self._last_ballot_state: tuple[int, Ballot | None, Ballot | None] | None = None
        """The decision number, promised ballot and accepted ballot at the last check."""
        self._unfinished_checks = 0
        """The number of consecutive checks that have found the same unfinished ballot."""
        self._departed_checks = 0
        """The number of consecutive checks that have found a member that has left but is not yet removed."""
        self._too_few_checks = 0
        """The number of consecutive checks that have found that there could be more electors."""
        self._has_asked = False
        """Whether this member has asked for candidacies since it became the first elector."""
        self._unreachable_checks: dict[Peer, int] = {}
        """For each unreachable elector, the number of consecutive checks that have found it unreachable."""
        self._saw_leaving_elector = False
        """
        Whether an elector was already leaving at the last check.

        If so, the first elector has had its chance to replace it, and any elector may now propose that.
        """
        self.absences = AbsenceWatch(settings, rng)

    @property
    def wake_at(self) -> float:
        """When to call `schedule_check` and then `run_check`, in seconds on the monotonic clock."""
        return self._next_check.at

    def start(self, now: float) -> None:
        """
        Schedules the first check.

        It comes sooner while decisions still have to be unanimous. It also does if the restart has
        interrupted this member's own ballot, because the electors may store no records until that ends.
        """
        if not self._acceptor.state.config.by_majority:
            self._next_check.first_s = self._settings.repeat_s / 2
        self.schedule_mark_clearing(now)
        self.schedule_check(now)
        if self._acceptor.state.freezes_names and self._proposer == self._acceptor.me:
            self.check_soon(now)

    def schedule_mark_clearing(self, now: float) -> None:
        """Schedules or postpones the ballot that clears this member's mark, if it is marked as absent."""
        self.absences.schedule_mark_clearing(self._acceptor.me, self._acceptor.state.config, now)

    def schedule_check(self, now: float) -> None:
        """Schedules the next check. The interval doubles up to `member_check_s`, and has random jitter."""
        self._next_check.again(now, stretch=self._rng.uniform(1, 2))

    def check_soon(self, now: float) -> None:
        """
        Brings the next check forward, so that the electors are reconsidered soon.

        This is urgent while there is only one elector, because no daemon can join if that elector loses its
        disk or its host.
        """
        self._next_check.at = min(self.wake_at, now + self._settings.member_check_s * EARLY_CHECK_DELAY)

    def ask_for_candidacies(self, now: float) -> list[SendMessage]:
        """Requests the missing candidacies if this member is the first elector. Call it after each check."""
        self._candidacies.forget_gone()
        had_asked, self._has_asked = self._has_asked, self._is_first_elector()
        if self._has_asked and not had_asked:
            self.check_soon(now)
        return self._candidacies.ask(self._participants()) if self._has_asked else []

    def would_change_electors(self, now: float) -> bool:
        """Returns whether a decision by the reachable members would choose different electors."""
        state = self._acceptor.state
        return state.electors - state.fenced != self._next_electors(now)

    def _next_electors(self, now: float) -> frozenset[Peer]:
        state, candidacies = self._acceptor.state, self._candidacies
        chosen = next_electors(
            state.electors - state.fenced,
            self._participants(),
            candidacies.known(now),
            candidacies.reported_leaving(now),
            self.overdue_electors,
        )
        return frozenset(chosen)

    @property
    def overdue_electors(self) -> frozenset[Peer]:
        """The electors that have been unreachable for so long that they should be replaced."""
        state = self._acceptor.state
        overdue = (
            peer for peer, checks in self._unreachable_checks.items() if checks >= CHECKS_BEFORE_REPLACEMENT
        )
        return (state.electors - state.fenced).intersection(overdue)

    def run_check(self, now: float, *, busy: bool) -> DecisionRequest | None:
        """
        Runs one check, and returns the request to propose now, or None if there is nothing to decide.

        Most requests are returned only if enough members appear to be reachable. Otherwise the ballot would
        wait for them, and would delay the admission of new members. The proposer of an unfinished ballot
        always resumes it, because it would have continued if it had not restarted.

        Args:
            now: Seconds on the monotonic clock.
            busy: Whether this member is already proposing something that it can finish.
        """
        state = self._acceptor.state
        self._count_unfinished(state)
        down = (elector for elector in state.config.electors if not self._attendance.is_present(elector))
        self._unreachable_checks = {elector: self._unreachable_checks.get(elector, 0) + 1 for elector in down}
        present = self._attendance.present()
        has_majority = state.config.by_majority and RULES.is_majority(state.electors, present)
        # A member on the minority side of a partition must not mark the others when the partition heals.
        self.absences.count(self._attendance.absent() if has_majority else (), len(present))
        # Decide whether to propose. Resuming this member's own ballot comes first.
        if busy or not state.admitted:
            return None
        if self._unfinished_checks >= CHECKS_FOR_PROPOSER and self._proposer == self._acceptor.me:
            return DecisionRequest()
        first = self._is_first_elector()
        left = self._departed_members_to_remove(state, present, first=first) | self.unremoved(state)
        should_finish = self._unfinished_checks >= self._checks_needed(present, first=first)
        if should_finish and state.withholds:
            # Propose even without a quorum. Under the unanimous rules of an old cluster, promising a higher
            # ballot lets a member allocate the withheld addresses again.
            return DecisionRequest()
        is_due = should_finish or bool(left) or self._wants_other_electors(now, first=first)
        if has_majority and (is_due or (first and self._can_mark_or_reclaim())):
            return DecisionRequest(removes=left)
        # The remaining cases need the promise of every member that has not left.
        has_leftovers = bool(state.config.closed) or self._acceptor.has_removed_owners
        is_due = is_due or (first and (has_leftovers or not state.config.by_majority))
        return DecisionRequest(removes=left) if is_due and self._attendance.absent() <= left else None

    def _can_mark_or_reclaim(self) -> bool:
        """Returns whether a decision would mark a member, or reclaim addresses without the marked members."""
        config = self._acceptor.state.config
        return bool(self.members_to_mark()) or (bool(config.closed) and self._attendance.can_reclaim())

    def members_to_mark(self) -> frozenset[Peer]:
        """Returns the members that the next decision should mark as absent."""
        config = self._acceptor.state.config
        overdue = self.absences.overdue.difference(config.absent_since, config.former_peers)
        return frozenset(member for member in overdue if not self._attendance.is_present(member))

    def reset_unfinished_count(self) -> None:
        """Resets the count of checks that found an unfinished ballot. Call it when its proposer is active."""
        self._unfinished_checks = 0

    def _count_unfinished(self, state: AcceptorState) -> None:
        """Counts the consecutive checks that have found the same unfinished ballot."""
        vote = state.vote
        unfinished = state.fenced or state.withholds or state.freezes_names or vote is not None
        ballot_state = (state.config.number, state.promised, None if vote is None else vote.ballot)
        if not unfinished:
            self._unfinished_checks = 0
        elif ballot_state == self._last_ballot_state:
            self._unfinished_checks += 1
        else:
            self._unfinished_checks = 1
        self._last_ballot_state = ballot_state

    @property
    def _proposer(self) -> Peer | None:
        """The proposer of the ballot that this member has promised, or None if it has not promised."""
        promised = self._acceptor.state.promised
        return None if promised is None else promised.proposer

    def _checks_needed(self, present: Collection[Peer], *, first: bool) -> int:
        return CHECKS_FOR_FIRST_ELECTOR if first or self._proposer not in present else CHECKS_FOR_OTHERS

    def _is_first_elector(self) -> bool:
        """Returns whether this member is the first of the reachable electors."""
        electors = filter(self._attendance.is_present, self._acceptor.state.config.electors)
        return self._acceptor.me == min(electors, default=None)

    def _participants(self) -> frozenset[Peer]:
        """
        Returns the admitted members that would take part in a decision.

        Only electors know which members are admitted, so other members count every reachable member.
        """
        state, present = self._acceptor.state, self._attendance.present()
        admitted = state.roster | state.electors if state.me in state.electors else present
        return (admitted & present) - state.fenced - state.config.former_peers

    def _wants_other_electors(self, now: float, *, first: bool) -> bool:
        """Returns whether it is this elector's turn to propose different electors. Call it once per check."""
        state = self._acceptor.state
        if state.me not in state.electors:
            return False
        count = len(state.electors)
        has_too_few = not first and count < ELECTORS_MAX and count < len(self._next_electors(now))
        self._too_few_checks = self._too_few_checks + 1 if has_too_few else 0
        if self._too_few_checks >= CHECKS_FOR_OTHERS:
            self._too_few_checks = 0
            return True
        candidacies = self._candidacies.known(now)
        leaving = self._candidacies.reported_leaving(now).union(
            member for member in candidacies if candidacies[member].leaving
        )
        was_leaving, self._saw_leaving_elector = self._saw_leaving_elector, bool(leaving & state.electors)
        is_overdue = self.overdue_electors or (was_leaving and self._saw_leaving_elector)
        can_replace = is_overdue and self._participants() - state.electors
        return bool(can_replace or (first and self._has_asked)) and self.would_change_electors(now)

    def _departed_members_to_remove(
        self, state: AcceptorState, present: Collection[Peer], *, first: bool
    ) -> frozenset[Peer]:
        """Returns the members that have left, if it is this member's turn to propose their removal."""
        is_elector = self._acceptor.me in state.electors
        left = self.left(state.roster.difference(present)) if is_elector else frozenset()
        self._departed_checks = self._departed_checks + 1 if left else 0
        return left if first or self._departed_checks >= CHECKS_FOR_OTHERS else frozenset()

    def left(self, members: Collection[Peer]) -> frozenset[Peer]:
        """Returns the `members` that have announced that they left the cluster."""
        return frozenset(filter(self._has_left, members))

    def _has_left(self, member: Peer) -> bool:
        state = self._membership.state_of(member)
        return state is MemberState.LEFT or self.replaced.get(member.name) == member

    def unremoved(self, state: AcceptorState) -> frozenset[Peer]:
        """
        Returns this daemon's previous identity if it has left and has not been removed yet.

        The result is a set with that one identity, or an empty set.
        """
        earlier = self.previous_identity
        if earlier is None or earlier in state.config.former_peers:
            return frozenset()
        return frozenset((earlier,))
