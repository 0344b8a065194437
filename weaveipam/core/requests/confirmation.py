"""
Decides whether a key that repeats its request may keep its addresses.

A daemon that returns after it was removed still has its allocations, but other members now own the addresses
and may have allocated them to other keys. Such an allocation is called *foreign*, and each of its ranges is a
`Loan` from the current owner. The daemon returns an existing allocation only if it owns the addresses, or if
their owner confirms the loan.

After a disk rollback, the owner is an earlier identity of this daemon, which will never reply. That identity
cannot allocate the addresses to other keys either, and this daemon reclaims them when the identity is
removed. Such addresses therefore count as confirmed.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum, auto

from ring.address import subtract
from ring.ring import Peer
from weaveipam.core.protocol.name_pools import describe_address_range
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.values import Allocation, Assigned, Loan, MemberState, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView
from weaveipam.core.transfer.reclaim import Reclaimer


class Verdict(IntEnum):
    """The owners' verdict on the addresses of an allocation. If verdicts differ, the highest value wins."""

    CONFIRMED = auto()
    """The key may keep its addresses."""
    AWAITED = auto()
    """The verdict is still open, usually because an owner has not replied yet."""
    UNREACHABLE = auto()
    """An owner is unreachable."""
    LOST = auto()
    """An address has been allocated to another key, or no longer belongs to any pool."""


class Confirmation:
    """Checks whether a key may keep addresses that another daemon owns."""

    def __init__(self, local: LocalState, reclaimer: Reclaimer, membership: MembershipView) -> None:
        self._local = local
        self._reclaimer = reclaimer
        self._membership = membership

    def of(self, allocation: Allocation) -> Verdict:
        """Returns the owners' verdict on an allocation, in constant time if this daemon is the owner."""
        if self._local.allocations.receipts.is_unverified(allocation):
            return Verdict.AWAITED  # the disk may be outdated, and the electors may know of a release
        if not self._local.foreign.includes(allocation):
            return Verdict.CONFIRMED
        if allocation.is_idle:
            # The allocation belongs to an idle sticky name, which no container uses. By now the name may have
            # other addresses, or have the same addresses at another daemon.
            return Verdict.LOST
        loans = self._local.foreign.loans_of(allocation, self._local.rings)
        responses = {self._owner_verdict(loan, owner) for loan, owner in loans}
        responses |= {self._remainder_verdict(allocation, address, loans) for address in allocation.addresses}
        return max(responses)

    def has_no_copy(self, allocation: Allocation) -> bool:
        """Returns whether the owners of a foreign allocation's addresses are known to lack a copy of it."""
        loans = self._local.foreign.loans_of(allocation, self._local.rings)
        is_confirmed = bool(loans) and all(self._reclaimer.has_no_copy(loan, owner) for loan, owner in loans)
        return is_confirmed or self.of(allocation) is Verdict.LOST

    def ask(self, now: float) -> None:
        """Queries the owners immediately, because a client is waiting for their verdict."""
        self._reclaimer.ask_soon(now)

    def why_unconfirmed(self, allocation: Allocation) -> Refusal:
        """Returns the `Refusal` for a key whose addresses are unconfirmed and must not be replaced."""
        owners = self._local.foreign.loans_of(allocation, self._local.rings)
        unconfirmed = [(loan, owner) for loan, owner in owners if not self._reclaimer.may_use(loan, owner)]
        if not unconfirmed:
            detail = f"the owner of the addresses of key {allocation.key} is not known yet. Try again."
            return Refusal(Reason.NOT_READY, detail)
        loan, owner = unconfirmed[0]
        text = describe_address_range(loan.ring.family, loan.range)
        detail = (
            f"{owner.name} owns {text} now and has not confirmed that key {allocation.key} still has it. "
            "Try again. To get another address, stop using this one, and then release the key."
        )
        return Refusal(Reason.NOT_READY, detail)

    def _owner_verdict(self, loan: Loan, owner: Peer) -> Verdict:
        """Returns the verdict on a foreign range, based on its owner's reply or else its reachability."""
        if self._reclaimer.conflicting_key(loan, owner):
            return Verdict.LOST
        if self._reclaimer.may_use(loan, owner):
            return Verdict.CONFIRMED
        state = self._membership.state_of(owner)
        is_unreachable = state is not None and state > MemberState.SUSPECT
        if is_unreachable and owner.name == self._local.me.name:
            # The owner is another identity of this daemon. A past decision may have given its addresses to
            # another member, and this daemon knows all past decisions only once it is admitted.
            is_up_to_date = self._local.readiness.admitted and not self._local.trust.is_excluded(owner)
            return Verdict.CONFIRMED if is_up_to_date else Verdict.AWAITED
        return Verdict.UNREACHABLE if is_unreachable else Verdict.AWAITED

    def _remainder_verdict(
        self, allocation: Allocation, assigned: Assigned, loans: Sequence[tuple[Loan, Peer]]
    ) -> Verdict:
        """Returns the verdict on the part of an address or block that no other member is known to own."""
        ring = RingId(allocation.network, assigned.family)
        rest = subtract([assigned.range], [loan.range for loan, _ in loans if loan.ring == ring])
        if all(self._local.has_received(ring, addresses) for addresses in rest):
            return Verdict.CONFIRMED
        # If the address is still in a pool, a grant or a statement about its owner may be in transit.
        return Verdict.AWAITED if self._local.pools.range_at(ring, assigned.range.start) else Verdict.LOST
