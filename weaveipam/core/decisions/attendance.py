"""
Estimates which members can currently take part in a decision.

The proposer uses this estimate to choose when to start a ballot, and how long to wait for promises (Paxos
phase 1 responses). The estimate is based on gossip and on recent ballots. It can be wrong, so it never
determines which addresses a decision may take.

- A member is *present* if gossip considers it reachable, and *absent* otherwise. This is unrelated to whether
  a decision has marked it as absent (see `absences.py`).
- Removing an address from a pool needs the promise of the address's owner. The address is *unconfirmed* if a
  ballot tried to remove it, but none of the members that promised reported owning it.
"""

from __future__ import annotations

import math
from collections.abc import Iterable

from ring.ring import EMPTY, Peer
from weaveipam.core.decisions.absences import reclaimable_members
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
"""The longest delay between two ballots for unconfirmed addresses, as a multiple of `repeat_s`."""


class Attendance:
    """This member's view of which members are reachable, and which are likely to respond to a ballot."""

    def __init__(self, acceptor: Acceptor, settings: AllocationSettings, membership: MembershipView) -> None:
        self._settings = settings
        self._acceptor = acceptor
        self._membership = membership
        self._last_ballot_members: frozenset[Peer] = frozenset()
        """The members that the last ballot asked. Only electors know all members before they run a ballot."""
        self._silent_since: dict[Peer, float] = {}
        """
        For each member that did not promise in the last ballot, when it first failed to promise.

        A ballot notices an unreachable member sooner than gossip does.
        """
        self._unconfirmed: tuple[RingRanges, ...] = ()
        """
        The addresses that recent ballots could not remove from their pools, because no owner confirmed them.
        """
        self._possible_holders: frozenset[Peer] = frozenset()
        """The members that did not respond to the last such ballot, any of which may own those addresses."""
        self._unconfirmed_retry = Retry(
            settings.repeat_s, UNCONFIRMED_PAUSE_MAX * settings.repeat_s, at=-math.inf
        )
        """The backoff timer for the next ballot that tries to remove the unconfirmed addresses."""

    def note(self, proposal: Proposal, now: float) -> None:
        """Records which members have not promised. Call it when the proposer stops waiting for them."""
        self._last_ballot_members = proposal.participants
        silent = proposal.participants - proposal.promised
        self._silent_since = {member: self._silent_since.get(member, now) for member in silent}

    def note_unconfirmed(self, proposal: Proposal, now: float) -> None:
        """
        Records that a ballot has failed because of unconfirmed addresses, and delays the next attempt.

        This can happen even if all owners appear to be reachable: the ring can name a reachable owner that
        has not received the range yet, because the donor is down. The delay doubles with each failure that
        soon follows another.
        """
        spans = subtract_spans(proposal.vacates, proposal.withheld)
        is_repeated = now < self._unconfirmed_retry.at + self._settings.member_check_s
        self._unconfirmed = merge_spans((*spans, *self._unconfirmed)) if is_repeated else spans
        self._possible_holders = proposal.awaited
        if is_repeated:
            self._unconfirmed_retry.again(now)
        else:
            self._unconfirmed_retry.start(now)

    def is_present(self, identity: Peer) -> bool:
        """Returns whether an identity is this member, or is reachable according to gossip."""
        return identity == self._acceptor.me or is_present(identity, self._membership)

    def present(self) -> frozenset[Peer]:
        """Returns this member and all members that are reachable according to gossip."""
        return reachable(self._acceptor.me, self._membership)

    def absent(self) -> frozenset[Peer]:
        """
        Returns the unreachable members, except those that are being removed or have been removed.

        It considers the roster, the electors, all address owners, and the members of the last ballot.
        """
        state = self._acceptor.state
        members = state.roster.union(state.electors, self.owners(), self._last_ballot_members)
        return members - state.fenced - state.config.former_peers - self.present()

    def can_reclaim(self) -> bool:
        """
        Returns whether the reachable members could reclaim the addresses of at least one closed member.

        A member is *closed* if its removal is decided, but its addresses have not been reclaimed yet.
        """
        absent, config = self.absent(), self._acceptor.state.config
        return not absent or bool(
            reclaimable_members(frozenset(config.closed), absent, config, self._acceptor.rings)
        )

    def missing_electors(self) -> frozenset[Peer]:
        """Returns the unreachable electors if the quorum is lost, and otherwise an empty set."""
        state = self._acceptor.state
        present = frozenset(filter(self.is_present, state.electors))
        return frozenset() if RULES.is_majority(state.electors, present) else state.electors - present

    def quorum(self) -> Quorum:
        """Returns which electors are reachable and unreachable, and whether the quorum is lost."""
        electors = self._acceptor.state.electors
        present = frozenset(filter(self.is_present, electors))
        return Quorum(
            tuple(sorted(present)), tuple(sorted(electors - present)), bool(self.missing_electors())
        )

    def owners(self) -> set[Peer]:
        """Returns the identities that own addresses."""
        return set(self._acceptor.owners)

    def is_expected(self, member: Peer, now: float) -> bool:
        """
        Returns whether a member is likely to respond soon.

        The member must be reachable. If it has recently failed to promise, it must have sent a packet since.
        """
        since = self._silent_since.get(member, -math.inf)
        is_silent = self._acceptor.heard_at(member) < since and now < since + self._settings.recently_heard_s
        return not is_silent and self.is_present(member)

    def awaited_owners(
        self, requests: Iterable[DecisionRequest], now: float
    ) -> dict[Peer, tuple[RingRanges, ...]]:
        """
        Returns the unavailable members whose promise the pool changes in `requests` would need.

        The result maps each such member to the addresses that it may own and that a change removes. The
        proposer starts no ballot for a change while the result is not empty. A change that this member has
        already accepted is skipped, because it no longer waits for owners.
        """
        state = self._acceptor.state
        command = None if state.vote is None else state.vote.command
        spans = [span for request in requests if not request.is_made_by(command) for span in request.vacates]
        if not spans:
            return {}
        owners = self.owners_of(spans)
        former_owners = owners.keys() & state.config.former_peers
        # A closed member may have transferred its addresses to any other member, so every unreachable member
        # is a possible owner of those addresses.
        closed_spans = [span for owner in former_owners for span in owners.pop(owner)]
        awaited = {owner: owners[owner] for owner in owners if not self.is_expected(owner, now)}
        if closed_spans:
            for member in self.absent():
                awaited[member] = [*awaited.get(member, ()), *closed_spans]
        # Unconfirmed addresses may be with any member that did not respond to the failed ballot. Wait until
        # one of those members is back, or until the backoff timer expires.
        holders = self._possible_holders - state.config.former_peers
        if now < self._unconfirmed_retry.at and not any(self.is_expected(member, now) for member in holders):
            attributed = [span for member_spans in awaited.values() for span in member_spans]
            # Select the requested addresses that are unconfirmed, except those that already have an awaited
            # owner. The inner subtraction yields the requested addresses that are not unconfirmed.
            unconfirmed = subtract_spans(spans, (*attributed, *subtract_spans(spans, self._unconfirmed)))
            if unconfirmed:
                for member in holders:
                    awaited[member] = [*awaited.get(member, ()), *unconfirmed]
        return {member: merge_spans(awaited[member]) for member in awaited}

    def owners_of(self, spans: Iterable[RingRanges]) -> dict[Peer, list[RingRanges]]:
        """Returns the parts of `spans` that each member owns according to the local rings."""
        spans_by_owner: dict[Peer, list[RingRanges]] = {}
        for span in spans:
            ring = self._acceptor.rings.get(span.ring, EMPTY)
            for run in (run for addresses in span.ranges for run in ring.within(addresses)):
                spans_by_owner.setdefault(run.owner, []).append(RingRanges(span.ring, (run.range,)))
        return spans_by_owner
