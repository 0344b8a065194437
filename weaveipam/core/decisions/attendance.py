"""
Tracks which members can take part in a decision now.

All of this comes from gossip, and may be wrong.  It decides when to begin a ballot and how long to wait, but
never what a decision may take.
"""

from __future__ import annotations

import math
from collections.abc import Iterable

from ring.ring import EMPTY, Peer
from weaveipam.core.decisions.absences import freeable
from weaveipam.core.decisions.acceptor import Acceptor
from weaveipam.core.decisions.ballot import DecisionRequest, Proposal
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.requests.membership import Quorum
from weaveipam.core.retry import Retry
from weaveipam.core.rules import RULES
from weaveipam.core.state.extent import merge_spans, subtract_spans
from weaveipam.core.state.membership_view import MembershipView, is_present, reachable
from weaveipam.core.state.settings import AllocationSettings

UNCONFIRMED_PAUSE_MAX = 256
"""Times `repeat_s`: the longest pause between two ballots for addresses that no member confirms."""


class Attendance:
    """The members that are present and absent, as this one sees them."""

    def __init__(self, acceptor: Acceptor, settings: AllocationSettings, membership: MembershipView) -> None:
        self._settings = settings
        self._acceptor = acceptor
        self._membership = membership
        self._asked: frozenset[Peer] = frozenset()
        """The members of the last ballot.  Only electors know all members before they have asked."""
        self._silent_since: dict[Peer, float] = {}
        """Since when each of them has not promised. Gossip needs longer to find out that it is away."""
        self._unconfirmed: tuple[RingRanges, ...] = ()
        """Addresses that recent ballots could not take, as no member that promised has them."""
        self._unconfirmed_by: frozenset[Peer] = frozenset()
        """The members that did not promise in the last of them."""
        self._confirming = Retry(settings.repeat_s, UNCONFIRMED_PAUSE_MAX * settings.repeat_s, at=-math.inf)
        """When the next ballot for these addresses may begin."""

    def note(self, proposal: Proposal, now: float) -> None:
        """Record the members that have not promised. Call it when the proposer stops waiting for them."""
        self._asked = proposal.quorum
        silent = proposal.quorum - proposal.promised
        self._silent_since = {member: self._silent_since.get(member, now) for member in silent}

    def note_unconfirmed(self, proposal: Proposal, now: float) -> None:
        """
        Note that a ballot lacks owners, so that changes of these addresses wait longer each time.

        The ring may show a present owner, while its grant is still with a member that is away.
        """
        spans = subtract_spans(proposal.vacates, proposal.withheld)
        is_again = now < self._confirming.at + self._settings.member_check_s
        self._unconfirmed = merge_spans((*spans, *self._unconfirmed)) if is_again else spans
        self._unconfirmed_by = proposal.awaited
        if is_again:
            self._confirming.again(now)
        else:
            self._confirming.start(now)

    def is_present(self, identity: Peer) -> bool:
        """Whether an identity seems to run."""
        return identity == self._acceptor.me or is_present(identity, self._membership)

    def present(self) -> frozenset[Peer]:
        """This member, and all that seem to run."""
        return reachable(self._acceptor.me, self._membership)

    def absent(self) -> frozenset[Peer]:
        """The members that cannot answer, among those on the roster, all owners, and the last ballot's."""
        state = self._acceptor.state
        members = state.roster.union(state.electors, self.owners(), self._asked)
        return members - state.fenced - state.config.former_peers - self.present()

    def can_free(self) -> bool:
        """Whether the present members could take the addresses of at least one closed member."""
        absent, config = self.absent(), self._acceptor.state.config
        return not absent or bool(freeable(frozenset(config.closed), absent, config, self._acceptor.rings))

    def missing_electors(self) -> frozenset[Peer]:
        """The absent electors, if the present ones are no majority; otherwise empty."""
        state = self._acceptor.state
        present = frozenset(filter(self.is_present, state.electors))
        return frozenset() if RULES.is_majority(state.electors, present) else state.electors - present

    def quorum(self) -> Quorum:
        """The electors that seem to run, and whether they suffice."""
        electors = self._acceptor.state.electors
        present = frozenset(filter(self.is_present, electors))
        return Quorum(
            tuple(sorted(present)), tuple(sorted(electors - present)), bool(self.missing_electors())
        )

    def owners(self) -> set[Peer]:
        """The identities that own addresses."""
        return set(self._acceptor.owners)

    def is_expected(self, member: Peer, now: float) -> bool:
        """Whether a member will probably answer within a moment."""
        since = self._silent_since.get(member, -math.inf)
        is_silent = self._acceptor.heard_at(member) < since and now < since + self._settings.recently_heard_s
        return not is_silent and self.is_present(member)

    def awaited_owners(
        self, requests: Iterable[DecisionRequest], now: float
    ) -> dict[Peer, tuple[RingRanges, ...]]:
        """
        The absent members for which changes wait outside of a ballot, each with the addresses it may own.

        A change that this member has accepted does not wait.
        """
        state = self._acceptor.state
        command = None if state.vote is None else state.vote.command
        spans = [span for request in requests if not request.is_made_by(command) for span in request.vacates]
        if not spans:
            return {}
        owners = self._owners_of(spans)
        former = owners.keys() & state.config.former_peers
        # Closed members may have given their addresses to any other one.
        unknown = [span for owner in former for span in owners.pop(owner)]
        found = {owner: owners[owner] for owner in owners if not self.is_expected(owner, now)}
        if unknown:
            for member in self.absent():
                found[member] = [*found.get(member, ()), *unknown]
        holders = self._unconfirmed_by - state.config.former_peers
        if now < self._confirming.at and not any(self.is_expected(member, now) for member in holders):
            explained = [span for theirs in found.values() for span in theirs]
            unconfirmed = subtract_spans(spans, (*explained, *subtract_spans(spans, self._unconfirmed)))
            if unconfirmed:
                for member in holders:
                    found[member] = [*found.get(member, ()), *unconfirmed]
        return {member: merge_spans(found[member]) for member in found}

    def _owners_of(self, spans: Iterable[RingRanges]) -> dict[Peer, list[RingRanges]]:
        found: dict[Peer, list[RingRanges]] = {}
        for span in spans:
            ring = self._acceptor.rings.get(span.ring, EMPTY)
            for run in (run for addresses in span.ranges for run in ring.within(addresses)):
                found.setdefault(run.owner, []).append(RingRanges(span.ring, (run.range,)))
        return found
