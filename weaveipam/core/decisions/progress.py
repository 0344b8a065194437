"""
Explains to operators and clients why a removal or pool change has not been decided yet.

A decision needs responses from a quorum of the electors (voting members), and from the owners of any
addresses that it takes. If a removal would destroy the quorum, the operator must list the *survivors*, which
are all remaining members.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from ring.address import Family, format_ranges, meeting, subtract
from ring.ring import Peer
from weaveipam.core.decisions.acceptor import Acceptor
from weaveipam.core.decisions.attendance import Attendance
from weaveipam.core.decisions.ballot import DecisionRequest, Proposal
from weaveipam.core.decisions.change_queue import ChangeQueue
from weaveipam.core.decisions.obstacles import (
    ask_for_survivors,
    describe_unreachable_owners,
    reachable_names,
    wrong_survivors,
)
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.messages.voting import AddressUse
from weaveipam.core.protocol.name_pools import describe_address_range
from weaveipam.core.protocol.requests.pools import Change, ChangePool
from weaveipam.core.protocol.values import Pool
from weaveipam.core.protocol.wording import NAMED_MAX, listed
from weaveipam.core.state.membership_view import Advise, MembershipView, display_name, with_advice


class Progress:
    """
    Determines what this member's proposer is waiting for.

    In all methods, `proposal` is the proposer's current ballot, or None if no ballot is in progress.
    """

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
        """A message that describes each member's last objection. The proposer maintains this mapping."""
        self._survivors_objection = ""
        """This member's own most recent objection to a list of survivors."""
        self._missing_survivors: frozenset[Peer] = frozenset()
        """The unreachable members that were not to be removed, at the time of that objection."""

    def check_survivors(
        self, fenced: frozenset[Peer], left: frozenset[Peer], survivors: frozenset[str] | None
    ) -> bool:
        """
        Returns whether the operator has listed the right survivors for a removal that needs them.

        If not, it records the reason as this member's objection.

        Args:
            fenced: The members to remove.
            left: The members that have left the cluster, and are removed along with the fenced members.
            survivors: The names that the operator has listed, or None if there is no list.
        """
        state = self._acceptor.state
        self._missing_survivors = frozenset()
        if survivors is None:
            why = ask_for_survivors(reachable_names(state, self._membership, besides=fenced))
        else:
            present = self._attendance.present() - fenced - state.config.former_peers
            members = present.intersection((*state.roster, *state.electors, *self._attendance.owners()))
            self._missing_survivors = self._attendance.absent() - fenced - left
            known_names = {peer.name for peer in present | self._missing_survivors}
            # The wrong names are the members that are not listed, and the listed names that are unknown.
            why = wrong_survivors({peer.name for peer in members} - survivors | survivors - known_names)
            if self._missing_survivors and not why:
                why = "with --survivors, the removal begins only when all remaining daemons respond"
        if why:
            self.objections[state.me] = self._survivors_objection = why
        return not why

    @property
    def _objects_to_survivors(self) -> bool:
        return self.objections.get(self._acceptor.me) == self._survivors_objection

    def needs_survivors(self, proposal: Proposal | None) -> bool:
        """Returns whether a missing or incorrect list of survivors is among the `obstacles`."""
        return (self._objects_to_survivors and not self._missing_survivors) or bool(
            survivors_problem(proposal)
        )

    def obstacles(self, proposal: Proposal | None, now: float) -> str:
        """Returns all reasons why the members cannot decide, in one message; empty if there are none."""
        objections = (self.objections[member] for member in sorted(self.objections))
        owners = describe_unreachable_owners(self._awaited_owners(now), self._membership)
        return "; ".join(filter(None, dict.fromkeys((survivors_problem(proposal), *objections, owners))))

    def awaited(self, proposal: Proposal | None, now: float) -> tuple[str, ...]:
        """Returns the names of the members yet to respond, or `name#incarnation` for an earlier identity."""
        awaited = {*self._awaited_owners(now), *(() if proposal is None else proposal.awaited)}
        if self._objects_to_survivors:
            awaited |= self._missing_survivors
        if self._changes and proposal is None:
            awaited |= self._attendance.missing_electors()
        if self._acceptor.state.config.closed:
            awaited |= self._attendance.absent()
        return tuple(display_name(peer, self._membership) for peer in sorted(awaited))

    def explain_timeout(self, proposal: Proposal | None, now: float, request: DecisionRequest) -> str:
        """Explains why a client's change was not decided before its deadline."""
        owners = self._attendance.awaited_owners([request], now)
        why = self._why_waiting(proposal, owners, self._attendance.missing_electors())
        return why or self.obstacles(proposal, now) or "another decision is in progress; try again shortly"

    def why_stalled(self, proposal: Proposal | None, now: float, *, busy: bool) -> str:
        """Lists the unreachable members that block a change or the ballot, with advice; empty if none do."""
        owners = self._awaited_owners(now)
        electors = self._attendance.missing_electors() if busy or self._changes else ()
        if not owners and all(map(self._attendance.is_present, _blocking_members(proposal, electors))):
            return ""
        return self._why_waiting(proposal, owners, electors)

    def _awaited_owners(self, now: float) -> dict[Peer, tuple[RingRanges, ...]]:
        """Returns the unreachable members that changes wait for, each with the addresses that it may own."""
        return self._attendance.awaited_owners(self._changes.requests(self._acceptor.state.config), now)

    def _why_waiting(
        self,
        proposal: Proposal | None,
        owners: Mapping[Peer, Iterable[RingRanges]],
        electors: Collection[Peer],
    ) -> str:
        """
        Describes the members or addresses that a change waits for, with advice; empty if there are none.

        Args:
            proposal: The ballot in progress, if any.
            owners: For each unreachable member, the addresses that it may own and that the change removes.
            electors: The unreachable electors if the quorum is lost, and otherwise empty.
        """
        if owners:
            advice = self._advise(owners) or "if this persists, run weaveipam check"
            return f"{describe_unreachable_owners(owners, self._membership)}; {advice}"
        if proposal is not None and proposal.uses:
            return f"{in_use(proposal.uses)}; wait longer, or stop their holders and then release them"
        needed = _blocking_members(proposal, electors)
        if not needed:
            return ""
        names = listed([display_name(peer, self._membership) for peer in sorted(needed)])
        who = "all members" if proposal is not None and proposal.needs_all() else "a quorum of the electors"
        return with_advice(f"waiting for {names}, because {who} must agree", self._advise(needed))


def _blocking_members(proposal: Proposal | None, electors: Collection[Peer]) -> Collection[Peer]:
    """Returns the members whose missing responses block the ballot, or `electors` if there is no ballot."""
    if proposal is None:
        return electors
    if proposal.is_promised():
        return ()
    if proposal.needs_all():
        return proposal.awaited
    return proposal.awaited & proposal.state.electors or proposal.awaited


def survivors_problem(proposal: Proposal | None) -> str:
    """Returns `Proposal.survivors_problem` once enough members have promised; empty until then."""
    return proposal.survivors_problem() if proposal is not None and proposal.is_promised() else ""


def describe_change_in_use(change: Change | None, uses: Mapping[Peer, Iterable[AddressUse]]) -> str:
    """Explains why a change that removes addresses in use is rejected, with the harmless advice first."""
    release = f"{in_use(uses)}; stop their holders and then release them, or wait for that with"
    if not isinstance(change, ChangePool) or change.base is None or change.wanted is None:
        return f"{release} --drain, which stops allocating from the pool"
    drain = "`pool change --drain`, which stops allocating the addresses that are removed"
    removed, added = _ranges_beyond(change.base, change.wanted), _ranges_beyond(change.wanted, change.base)
    if not (removed and added):
        return f"{release} {drain}"
    options = " ".join(f"--add-range {text}" for text in added[:NAMED_MAX])
    return (
        f"the change would remove {listed(removed)}, which is {in_use(uses)}. To keep the existing ranges, "
        f"use --add-range instead of --range, as in `weaveipam pool change {change.name} {options}`, and "
        f"repeat the new range's options, such as --gateway. To move the pool, do that first, and then "
        f"repeat this change with {drain}"
    )


def _ranges_beyond(pool: Pool, other: Pool) -> list[str]:
    """Returns the addresses of a pool that are in no range of another one."""
    texts: list[str] = []
    for family in Family:
        others = [part.range for part in other.ranges if part.family is family]
        for own in (part.range for part in pool.ranges if part.family is family):
            texts += format_ranges(family, subtract([own], meeting(others, own)))
    return texts


def in_use(uses: Mapping[Peer, Iterable[AddressUse]]) -> str:
    """Lists the addresses in use with their members and keys in a message; empty if there are none."""
    descriptions = [
        f"{describe_address_range(use.ring.family, use.range)} at {member.name} by {use.key}"
        for member in sorted(uses)
        for use in uses[member]
    ]
    return f"still in use: {listed(descriptions)}" if descriptions else ""
