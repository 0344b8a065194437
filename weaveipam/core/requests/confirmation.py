"""
Decides whether a key that repeats its request may go on using its addresses.

A daemon that was removed and comes back still has its allocations, but others own the addresses, and may have
given them to other keys. The daemon repeats an allocation only if it owns the addresses, or their owner
confirms them.

After a disk went back in time, the owner is an earlier identity of this daemon, and never answers. It cannot
give the addresses to other keys either, and this daemon reclaims them when it is removed. So they are
confirmed.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum, auto

from ring.address import subtract
from ring.ring import Peer
from weaveipam.core.protocol.name_pools import range_in_words
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.values import Allocation, Assigned, Loan, MemberState, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView
from weaveipam.core.transfer.reclaim import Reclaimer


class OwnerResponse(IntEnum):
    """The owners' verdict on the addresses of an allocation. Of several, the highest value counts."""

    CONFIRMED = auto()
    """The key may go on using them."""
    AWAITED = auto()
    """An owner was asked and has not answered yet."""
    UNREACHABLE = auto()
    """An owner is unreachable."""
    LOST = auto()
    """An address was given to another key, or is in no pool any more."""


class Confirmation:
    """Decides whether a key may go on using addresses that another daemon owns."""

    def __init__(self, local: LocalState, reclaimer: Reclaimer, membership: MembershipView) -> None:
        self._local = local
        self._reclaimer = reclaimer
        self._membership = membership

    def of(self, allocation: Allocation) -> OwnerResponse:
        """The owners' verdict on an allocation. Takes constant time if this daemon owns its addresses."""
        if self._local.allocations.marks.is_doubted(allocation):
            return OwnerResponse.AWAITED  # the electors may know of its release
        if not self._local.foreign.includes(allocation):
            return OwnerResponse.CONFIRMED
        if allocation.waits:
            return OwnerResponse.LOST  # its name may have others by now, or the same ones elsewhere
        loans = self._local.foreign.loans_of(allocation, self._local.rings)
        responses = {self._of_owner(loan, owner) for loan, owner in loans}
        responses |= {self._of_remainder(allocation, address, loans) for address in allocation.addresses}
        return max(responses)

    def ask(self, now: float) -> None:
        """Ask the owners at once: a client waits for their answer."""
        self._reclaimer.ask_soon(now)

    def why_not(self, allocation: Allocation) -> Refusal:
        """The refusal for a key whose addresses must not change and are not confirmed."""
        owners = self._local.foreign.loans_of(allocation, self._local.rings)
        unconfirmed = [(loan, owner) for loan, owner in owners if not self._reclaimer.may_use(loan, owner)]
        if not unconfirmed:
            detail = f"the owner of the addresses of key {allocation.key} is not known yet. Try again."
            return Refusal(Reason.NOT_READY, detail)
        loan, owner = unconfirmed[0]
        text = range_in_words(loan.ring.family, loan.range)
        detail = (
            f"{owner.name} owns {text} now and has not confirmed that key {allocation.key} still has it. "
            "Try again, or release the key to get another address."
        )
        return Refusal(Reason.NOT_READY, detail)

    def _of_owner(self, loan: Loan, owner: Peer) -> OwnerResponse:
        """The verdict on a foreign address: its owner's answer, or else whether the owner is reachable."""
        if self._reclaimer.conflicting_key(loan, owner):
            return OwnerResponse.LOST
        if self._reclaimer.may_use(loan, owner):
            return OwnerResponse.CONFIRMED
        state = self._membership.state_of(owner)
        gone = state is not None and state > MemberState.SUSPECT
        if gone and owner.name == self._local.me.name:
            # Admission brings all decisions. Before, the addresses may have another owner already.
            known = self._local.readiness.admitted and not self._local.trust.is_excluded(owner)
            return OwnerResponse.CONFIRMED if known else OwnerResponse.AWAITED
        return OwnerResponse.UNREACHABLE if gone else OwnerResponse.AWAITED

    def _of_remainder(
        self, allocation: Allocation, assigned: Assigned, loans: Sequence[tuple[Loan, Peer]]
    ) -> OwnerResponse:
        """The verdict on the other addresses of a block: those whose owner is this daemon, or not known."""
        ring = RingId(allocation.network, assigned.family)
        rest = subtract([assigned.range], [loan.range for loan, _ in loans if loan.ring == ring])
        if all(self._local.has_received(ring, addresses) for addresses in rest):
            return OwnerResponse.CONFIRMED
        # If a pool has the address, a grant may be on its way, or news of the owner.
        return (
            OwnerResponse.AWAITED
            if self._local.pools.range_at(ring, assigned.range.start)
            else OwnerResponse.LOST
        )
