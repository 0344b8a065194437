"""
Reclaims addresses that are in use on this daemon, but owned by another one.

Such *foreign* addresses appear when a daemon returns with its pods after it was removed, or after its disk
was restored from an old snapshot. They also appear while a virtual machine migrates, because containers on
two hosts then use its addresses. The daemon that has the allocation is called the *user*.

- The user requests exactly these addresses from their owner, in a `SpaceRequest` that specifies the key. It
  repeats the request until it owns the addresses. If the key is released first, it informs the owner.
- The owner grants the addresses, unless one of its own keys has them too.
- Until then, the owner reserves them for the user's key as a *loan*, and allocates them to no other key even
  if the pool is full. So running pods keep their addresses while their daemon waits to be admitted to the
  cluster, and may not own any addresses yet. A loan that is not renewed expires after one cooldown, but never
  while the user is down.

There are three special cases:

- If the key had a sticky name that was released in the meantime, the key keeps its addresses without the
  name.
- The owner may have *inherited* a copy of the key's durable allocation when the user was removed. Unless a
  client has used that copy, the owner deletes it, because the clients still talk to the user. A copy in the
  owner's own `per_node` block stays until it is released there. The owner then refuses with `NONE_FREE`,
  which tells the user that it may release its key too.
- If one of the owner's keys has the same addresses, two pods have a duplicate IP. Both daemons list it
  (`conflicts`) until one of the keys is released. Only the containers of one virtual machine may share
  addresses. Their sticky name is transferred as a whole once no container on the owner's node uses it
  (`requests/shared_allocations.py`).
"""

from __future__ import annotations

import math
from random import Random
from typing import TypeAlias

from ring.address import Range, format_range, meeting
from ring.ring import Peer
from weaveipam.core.protocol.effects import Durability, Persist, Report, SendMessage, Step
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.keys import CLUSTER, is_shared
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.transfer import Need, RefusalReason, SpaceRefusal, SpaceRequest
from weaveipam.core.protocol.name_pools import describe_address_range
from weaveipam.core.protocol.records import Lent
from weaveipam.core.protocol.requests.conflicts import DuplicateUse, KeyHolder
from weaveipam.core.protocol.requests.history import Ending
from weaveipam.core.protocol.values import NAMES, Allocation, CoolingRange, Loan, MemberState, RingId
from weaveipam.core.protocol.wording import DUPLICATE_ADVICE
from weaveipam.core.retry import Retry
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, as_identity
from weaveipam.core.state.replicas import inherited_from, renamed_key
from weaveipam.core.state.sticky_names import can_transfer_allocation
from weaveipam.core.transfer.donor import Donor, refuse
from weaveipam.core.transfer.islands import own_blocks

BATCH_THRESHOLD = 64
"""The number of foreign allocations above which changes to them are handled in batches."""

_ForeignAddress: TypeAlias = tuple[Loan, Peer]
"""An address that a local key uses, together with its owner."""


class Reclaimer:
    """Requests foreign addresses from their owners, and responds to such requests from other daemons."""

    def __init__(
        self,
        membership: MembershipView,
        rng: Random,
        local: LocalState,
        donor: Donor,
    ) -> None:
        self._membership = membership
        self._rng = rng
        self._local = local
        self._donor = donor
        self._requested: dict[int, _ForeignAddress] = {}
        """The addresses of the latest requests, by request number. A repeated request keeps its number."""
        self._keys_at_owner: dict[_ForeignAddress, str] = {}
        """
        The key that has each address at its owner, or "" if the owner has reserved it for the local key.
        """
        self._without_copy: set[_ForeignAddress] = set()
        """The addresses whose owner has no allocation for them, but will not grant them either."""
        self._retry = Retry(local.settings.repeat_s, local.settings.loan_s / 4)
        self._review_at = -math.inf
        """The earliest time at which to scan all foreign allocations again."""

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        review_at = self._review_at if self._local.foreign.changed else math.inf
        return min(review_at, self._retry.at, self._local.loans.wake_at)

    def wake(self, now: float) -> list[Step]:
        """Requests foreign addresses from their owners, and ends the loans that were not renewed."""
        steps: list[Step] = []
        if self._local.foreign.changed and min(self._review_at, self._retry.at) <= now:
            self._local.foreign.changed = False
            is_costly = len(self._local.foreign) > BATCH_THRESHOLD
            self._review_at = now + self._local.settings.repeat_s if is_costly else -math.inf
            steps += self._send_releases()
            if not set(self._local.foreign.loans(self._local.rings)).issubset(self._requested.values()):
                self.ask_soon(now)
        if self._local.loans.wake_at <= now:
            self._prolong_loans(now)
        return [
            *steps,
            *(self._request_all(now) if self._retry.at <= now else ()),
            *self._local.end_loans(now),
        ]

    # The user's side

    def ask_soon(self, now: float) -> None:
        """Makes the next `wake` send the requests, for example because a client is waiting."""
        self._retry.soon(now)

    def is_reserved(self, loan: Loan, owner: Peer) -> bool:
        """Returns whether the owner has confirmed that it will allocate the address to no conflicting key."""
        return (loan, owner) in self._keys_at_owner and not self.conflicting_key(loan, owner)

    def has_no_copy(self, loan: Loan, owner: Peer) -> bool:
        """Returns whether the owner is known to have no allocation that could bring the key back."""
        return (loan, owner) in self._without_copy

    def may_use(self, loan: Loan, owner: Peer) -> bool:
        """Returns whether the owner has reported the address under the same key, or one that may share it."""
        key = self._keys_at_owner.get((loan, owner), "")
        return key == loan.key or is_shared(key, loan.key)

    def conflicting_key(self, loan: Loan, owner: Peer) -> str:
        """Returns the key that uses the same address at the owner, or an empty string if none is known."""
        return "" if self.may_use(loan, owner) else self._keys_at_owner.get((loan, owner), "")

    def foreign_in_use(self) -> tuple[Loan, ...]:
        """Returns the addresses that are in use on this daemon, but owned by other daemons."""
        return tuple(loan for loan, _ in self._local.foreign.loans(self._local.rings))

    def _request_all(self, now: float) -> list[Step]:
        """
        Requests every foreign address from its owner.

        A daemon that is not admitted yet may not own addresses, so it sends a dry run, which only creates a
        loan.
        """
        loans = self._local.foreign.loans(self._local.rings)
        numbers = {foreign: number for number, foreign in self._requested.items()}
        self._requested = {numbers.get(foreign) or self._rng.getrandbits(63): foreign for foreign in loans}
        self._keys_at_owner = {
            foreign: self._keys_at_owner[foreign] for foreign in loans if foreign in self._keys_at_owner
        }
        self._without_copy.intersection_update(loans)
        if loans:
            self._retry.again(now)
        else:
            self._retry.stop()
        need = Need.COOLING if self._local.readiness.admitted else Need.DRY_RUN
        requests = (
            self._send_request(number, foreign, (foreign[0].range,), need)
            for number, foreign in self._requested.items()
        )
        return [step for request in requests for step in request]

    def _send_releases(self) -> list[Step]:
        """Tells the owners which of the requested addresses are no longer in use here."""
        steps: list[Step] = []
        for number, foreign in list(self._requested.items()):
            loan = foreign[0]
            allocations = self._local.allocations.within(loan.ring, loan.range)
            if all(allocation.key != loan.key for allocation in allocations):
                del self._requested[number]
                steps += self._send_request(number, foreign, (), Need.DRY_RUN)
        return steps

    def _send_request(
        self, number: int, foreign: _ForeignAddress, within: tuple[Range, ...], need: Need
    ) -> list[Step]:
        """
        Sends a request about a foreign address to its owner, if the owner's endpoint is known.

        An empty `within` tells the owner that the key has released the address.
        """
        loan, owner = foreign
        member = as_identity(owner, self._membership)
        pool_entry = self._local.pools.range_at(loan.ring, loan.range.start)
        if member is None or pool_entry is None:
            return []
        allocation = self._local.allocations.get(loan.ring.network, loan.key)
        name = "" if allocation is None or allocation.is_idle or allocation.shared else allocation.name
        request = SpaceRequest(number, pool_entry[0], loan.ring, within, 1, need, loan.key, name=name)
        return [SendMessage(member.endpoint, request)]

    def handle_refusal(self, header: Header, refusal: SpaceRefusal, now: float) -> list[Step] | None:
        """Handles an owner's refusal, or returns None if the refusal is not for a request of this class."""
        foreign = self._requested.get(refusal.request)
        if foreign is None or foreign[1] != header.sender:
            return None
        loan = foreign[0]
        self._local.changes.confirmed = True
        key = "" if refusal.held is None else refusal.held.key
        allocation = self._local.allocations.get(loan.ring.network, loan.key)
        is_name_address = allocation and allocation.name and allocation.name_place == (loan.ring, loan.range)
        if allocation and is_name_address and refusal.reason is RefusalReason.NONE_FREE:
            return [self._local.remove_name(allocation)]
        is_copy = key in {loan.key, renamed_key(loan.key, self._local.me.name)} and not is_shared(
            key, loan.key
        )
        # If the owner has the same key, this daemon transferred the allocation earlier, and has it again only
        # because an old disk was restored. The local copy is obsolete.
        if allocation is not None and is_copy:
            return self._local.release_allocations([allocation], now, Ending.TRANSFERRED)
        if refusal.reason is RefusalReason.NONE_FREE:
            self._without_copy.add(foreign)
        return self._record_response(foreign, key)

    def _record_response(self, foreign: _ForeignAddress, key: str) -> list[Step]:
        """Records which key has an address at its owner, and reports a newly discovered duplicate IP."""
        loan, owner = foreign
        before = self.conflicting_key(loan, owner)
        self._keys_at_owner[foreign] = key
        other = self.conflicting_key(loan, owner)
        if not other or other == before:
            return []
        return [_report_duplicate(loan, KeyHolder(loan.key, self._local.me), KeyHolder(other, owner))]

    # The owner's side

    def handle_request(self, header: Header, request: SpaceRequest, now: float) -> list[Step]:
        """Grants addresses that a key uses on another daemon, or else reserves them for that key."""
        if not request.within:
            self._local.loans.release(header.sender, request.request)
            return self._local.end_loans(now)
        (addresses,) = request.within
        loan = Loan(request.ring, addresses, request.key)
        if self._donor.grants.was_granted(header.sender, request.request):
            return []
        allocation = self._local_allocation(loan)
        if allocation is None and self._is_released_name(request.name, loan):
            return refuse(header, request, RefusalReason.NONE_FREE)
        ready = (
            self._local.readiness.serving
            and request.need is not Need.DRY_RUN
            and self._donor.can_receive(header.sender)
        )
        # This daemon has inherited the allocation from the sender, so it returns the addresses.
        if allocation is not None and _is_inherited(allocation, loan, header.sender):
            if ready and all(self._can_transfer(ring, part) for ring, part in allocation.ranges):
                return self._hand_back(allocation, header.sender, request.request, now)
            return refuse(header, request, RefusalReason.NOT_READY)
        if allocation is not None and allocation.is_idle and allocation.name == request.name:
            # The sender was removed, but its container is still running, so the whole sticky name returns to
            # it in one grant. Only a request for one of the container's addresses triggers that. A request
            # for the hidden address that stands for the name does not show whether the name still has the
            # addresses that the container uses.
            if ready and addresses.start not in NAMES and can_transfer_allocation(self._local, allocation):
                return self._donor.move_name(allocation, header.sender, now, request.request)
            allocation = allocation if ready and addresses.start in NAMES else None
            ready = ready and allocation is not None
        if ready and allocation is None and self._can_grant(loan):
            # Start a cooldown at the receiver, in case its key has released the addresses in the meantime.
            cooling = [CoolingRange(request.ring, addresses)]
            return self._donor.grant(request.ring, addresses, header.sender, request.request, now, cooling)
        if ready and allocation is not None and self._can_move_name(allocation, loan):
            return self._donor.move_name(allocation, header.sender, now, request.request)
        # The addresses cannot be transferred now, so protect them with a loan.
        steps = self._reserve(
            Lent(loan, header.sender, request.request), allocation, now + self._local.settings.loan_s
        )
        reason = self._why_only_lent(loan, ready=ready) if allocation is None else RefusalReason.TAKEN
        return [*steps, *refuse(header, request, reason, allocation)]

    def _why_only_lent(self, loan: Loan, *, ready: bool) -> RefusalReason:
        """Returns why an unused address is not granted. In a `per_node` pool, waiting would not help."""
        if ready and self._is_per_node(loan) and self._local.has_received(loan.ring, loan.range):
            return RefusalReason.NONE_FREE
        return RefusalReason.NOT_READY

    def _hand_back(self, allocation: Allocation, user: Peer, request: int, now: float) -> list[Step]:
        """Deletes an inherited allocation, and grants its addresses to the daemon that has the original."""
        steps: list[Step] = [Persist((), self._local.drop_allocation(allocation), Durability.HOST)]
        for ring, addresses in allocation.ranges:
            steps += self._donor.grant(ring, addresses, user, request, now, [CoolingRange(ring, addresses)])
        return steps

    def _prolong_loans(self, now: float) -> None:
        """Extends the loans of daemons that are down, whose pods may still be running."""
        for lent in self._local.loans.due(now):
            user = self._membership.get(lent.holder.name)
            is_running = user is not None and user.present
            has_left = self._membership.state_of(lent.holder) is MemberState.LEFT
            if not (is_running or has_left or self._local.trust.is_removed(lent.holder)):
                self._local.loans.add_or_extend(lent, now + self._local.settings.unrenewed_loan_s)

    def _is_released_name(self, name: str, loan: Loan) -> bool:
        """Returns whether an unused address belongs to a sticky name that was released in the meantime."""
        is_sticky = bool(name) and not name.startswith(CLUSTER) and loan.range.start in NAMES
        return is_sticky and self._local.readiness.serving and self._local.has_received(loan.ring, loan.range)

    def _local_allocation(self, loan: Loan) -> Allocation | None:
        """Returns a local allocation that overlaps the addresses of a loan, or None."""
        return next(iter(self._local.allocations.within(loan.ring, loan.range)), None)

    def _can_grant(self, loan: Loan) -> bool:
        """
        Returns whether this daemon may grant an unused address.

        It never may in a `per_node` pool, because such pools transfer only whole blocks.
        """
        return not self._is_per_node(loan) and self._can_transfer(loan.ring, loan.range)

    def _is_per_node(self, loan: Loan) -> bool:
        pool_entry = self._local.pools.range_at(loan.ring, loan.range.start)
        return pool_entry is not None and pool_entry[0] in self._local.pools.per_node_pools

    def _can_transfer(self, ring: RingId, addresses: Range) -> bool:
        """
        Returns whether this daemon may transfer addresses.

        Its own block in a `per_node` pool must stay whole.
        """
        return (
            self._local.pools.range_at(ring, addresses.start) is not None
            and self._local.has_received(ring, addresses)
            and not meeting(self._local.cooldowns.withheld(ring), addresses)
            and not any(block.meet(addresses) for block in own_blocks(self._local, ring))
        )

    def _can_move_name(self, allocation: Allocation, loan: Loan) -> bool:
        """Returns whether a virtual machine's sticky name is unused here, and can move to the requester."""
        return (
            allocation.is_idle
            and is_shared(allocation.key, loan.key)
            and can_transfer_allocation(self._local, allocation)
        )

    def _reserve(self, lent: Lent, allocation: Allocation | None, until: float) -> list[Step]:
        """Records a loan, and reports a duplicate IP if the loan is new and conflicts with `allocation`."""
        loan = lent.loan
        steps = self._local.lend([lent], until)
        if allocation is None or (allocation.durable and allocation.key == loan.key):
            return steps  # if it is the same allocation, the sender deletes its copy
        if steps and not is_shared(allocation.key, loan.key):
            steps.append(
                _report_duplicate(
                    loan, KeyHolder(loan.key, lent.holder), KeyHolder(allocation.key, self._local.me)
                )
            )
        return steps


def _is_inherited(allocation: Allocation, loan: Loan, user: Peer) -> bool:
    """Returns whether an allocation without a name was inherited from the daemon that now requests it."""
    has_key = allocation.key in {loan.key, renamed_key(loan.key, user.name)}
    return has_key and not allocation.name and inherited_from(allocation) == user.name


def describe_conflict(duplicate: DuplicateUse) -> Problem:
    """Returns the finding about a duplicate IP, with both keys and the remedy."""
    one, other = duplicate.one, duplicate.other
    text = describe_address_range(duplicate.ring.family, duplicate.range)
    summary = f"{text} is in use twice: by key {one.key} at {one.peer} and by key {other.key} at {other.peer}"
    address = format_range(duplicate.ring.family, duplicate.range)
    return Problem("in-use-twice", summary, address, steps=DUPLICATE_ADVICE, addresses=(address,))


def _report_duplicate(loan: Loan, user: KeyHolder, other: KeyHolder) -> Report:
    detail = describe_conflict(DuplicateUse(loan.ring, loan.range, user, other)).detail
    text = describe_address_range(loan.ring.family, loan.range)
    return Report.error("address-in-use-twice", range=text, detail=detail)
