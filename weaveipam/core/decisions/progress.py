"""Explains to operators and clients why a request of the proposer is not decided yet."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import Acceptor
from weaveipam.core.decisions.attendance import Attendance
from weaveipam.core.decisions.ballot import DecisionRequest, Proposal
from weaveipam.core.decisions.change_queue import ChangeQueue
from weaveipam.core.decisions.obstacles import (
    answering_names,
    ask_for_survivors,
    owners_away,
    wrong_survivors,
)
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.messages.voting import AddressUse
from weaveipam.core.protocol.name_pools import range_in_words
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.membership_view import Advise, MembershipView, display_name, with_advice


class Progress:
    """The reasons for which one proposer waits. `proposal` is always its ballot under way, or None."""

    def __init__(
        self,
        acceptor: Acceptor,
        attendance: Attendance,
        changes: ChangeQueue,
        membership: MembershipView,
        advise: Advise,
    ) -> None:
        self._acceptor = acceptor
        self._attendance = attendance
        self._changes = changes
        self._membership = membership
        self._advise = advise
        self.objections: dict[Peer, str] = {}
        """The last objection of each member, in a sentence. The proposer writes them."""
        self._about_survivors = ""
        """The last objection of this member that was about the survivors."""
        self._missing_survivors: frozenset[Peer] = frozenset()
        """With that objection: members that do not answer, and were not to be removed."""

    def check_survivors(
        self, fenced: frozenset[Peer], left: frozenset[Peer], survivors: frozenset[str] | None
    ) -> bool:
        """
        Whether a removal that needs survivors names the right ones. If not, this member's objection says why.

        Args:
            fenced: The members to remove.
            left: Members that have left, and are removed with them.
            survivors: The names that the operator gave.
        """
        state = self._acceptor.state
        self._missing_survivors = frozenset()
        if survivors is None:
            why = ask_for_survivors(answering_names(state, self._membership, besides=fenced))
        else:
            present = self._attendance.present() - fenced - state.config.former_peers
            members = present.intersection((*state.roster, *state.electors, *self._attendance.owners()))
            self._missing_survivors = self._attendance.absent() - fenced - left
            known = {peer.name for peer in present | self._missing_survivors}
            why = wrong_survivors({peer.name for peer in members} - survivors | survivors - known)
            if self._missing_survivors and not why:
                why = "with --survivors, the removal begins only when all remaining daemons answer"
        if why:
            self.objections[state.me] = self._about_survivors = why
        return not why

    @property
    def _objects(self) -> bool:
        return self.objections.get(self._acceptor.me) == self._about_survivors

    def needs_survivors(self, proposal: Proposal | None) -> bool:
        """Whether the survivors are among the `obstacles`."""
        return (self._objects and not self._missing_survivors) or bool(survivors_problem(proposal))

    def obstacles(self, proposal: Proposal | None, now: float) -> str:
        """All reasons why the members cannot decide, in one text; empty if there is none."""
        objections = (self.objections[member] for member in sorted(self.objections))
        owners = owners_away(self._awaited_owners(now), self._membership)
        return "; ".join(filter(None, dict.fromkeys((survivors_problem(proposal), *objections, owners))))

    def awaited(self, proposal: Proposal | None, now: float) -> tuple[str, ...]:
        """The members whose answers are missing: names, or `name#incarnation` for an earlier identity."""
        awaited = {*self._awaited_owners(now), *(() if proposal is None else proposal.awaited)}
        if self._objects:
            awaited |= self._missing_survivors
        if self._changes and proposal is None:
            awaited |= self._attendance.missing_electors()
        if self._acceptor.state.config.closed:
            awaited |= self._attendance.absent()
        return tuple(display_name(peer, self._membership) for peer in sorted(awaited))

    def why_late(self, proposal: Proposal | None, now: float, request: DecisionRequest) -> str:
        """Why the change of a client was not decided before its deadline."""
        owners = self._attendance.awaited_owners([request], now)
        why = self._why_waiting(proposal, owners, self._attendance.missing_electors())
        return (
            why
            or self.obstacles(proposal, now)
            or "the members decide something else first; try again shortly"
        )

    def why_stalled(self, proposal: Proposal | None, now: float, *, busy: bool) -> str:
        """The absent members for which a change or the ballot waits, with advice; empty if there are none."""
        owners = self._awaited_owners(now)
        electors = self._attendance.missing_electors() if busy or self._changes else ()
        if not owners and all(map(self._attendance.is_present, _needed(proposal, electors))):
            return ""
        return self._why_waiting(proposal, owners, electors)

    def _awaited_owners(self, now: float) -> dict[Peer, tuple[RingRanges, ...]]:
        """The absent members for which changes wait, each with the addresses that it may own."""
        return self._attendance.awaited_owners(self._changes.requests(self._acceptor.state.config), now)

    def _why_waiting(
        self,
        proposal: Proposal | None,
        owners: Mapping[Peer, Iterable[RingRanges]],
        electors: Collection[Peer],
    ) -> str:
        """
        The members or addresses for which a change waits, with advice; empty if it waits for neither.

        Args:
            proposal: The ballot under way.
            owners: The absent members that may own addresses which the change takes, each with these.
            electors: The absent electors, if the others are no majority.
        """
        if owners:
            advice = self._advise(owners) or "if this lasts, run weaveipam check"
            return f"{owners_away(owners, self._membership)}; {advice}"
        if proposal is not None and proposal.uses:
            return f"{in_use(proposal.uses)}; release them, or wait longer"
        needed = _needed(proposal, electors)
        if not needed:
            return ""
        waits = listed([display_name(peer, self._membership) for peer in sorted(needed)])
        who = "all members" if proposal is not None and proposal.needs_all() else "a quorum of the electors"
        return with_advice(f"waiting for {waits}, because {who} must agree", self._advise(needed))


def _needed(proposal: Proposal | None, electors: Collection[Peer]) -> Collection[Peer]:
    """The members whose missing answers stop a ballot. Without a ballot: `electors`, the absent ones."""
    if proposal is None:
        return electors
    if proposal.is_promised():
        return ()
    if proposal.needs_all():
        return proposal.awaited
    return proposal.awaited & proposal.state.electors or proposal.awaited


def survivors_problem(proposal: Proposal | None) -> str:
    """As `Proposal.survivors_problem`, once enough members have promised; empty before."""
    return proposal.survivors_problem() if proposal is not None and proposal.is_promised() else ""


def in_use(uses: Mapping[Peer, Iterable[AddressUse]]) -> str:
    """A sentence that lists addresses in use, with their members and keys; empty if there are none."""
    found = [
        f"{range_in_words(use.ring.family, use.range)} at {member.name} by {use.key}"
        for member in sorted(uses)
        for use in uses[member]
    ]
    return f"still in use: {listed(found)}" if found else ""
