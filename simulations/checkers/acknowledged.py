"""
Tracks the allocations that daemons have acknowledged to their clients.

Several checkers need to know which addresses a key (a client's name for its allocation) is guaranteed to
hold. The guarantee starts with the response, and ends when the client requests a release, unless the release
is rejected. An allocation with a TTL is guaranteed for that time, counted from the request, and may or may
not exist afterwards. A power failure ends the guarantee unless the allocation is *durable*, and the loss of a
disk always ends it.

If a release overlaps with another request for the same key, the responses may arrive in a different order
than the requests took effect, so they guarantee nothing.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Iterator
from dataclasses import dataclass

from simulations.checkers.base import Address
from simulations.simulator.facts import (
    Abandoned,
    Fact,
    KeyAllocated,
    KeyReleased,
    KeyRequested,
    Moved,
    PowerLost,
    RecordsLost,
    Refused,
)

Holder = tuple[str, str]
"""A machine name and a key, which together identify an allocation."""


@dataclass(frozen=True, slots=True)
class Guarantee:
    """The addresses that a daemon has acknowledged for a key, and how long they are guaranteed."""

    addresses: tuple[Address, ...]
    durable: bool
    since: float
    """When a response last confirmed the allocation, in seconds."""
    until: float = math.inf
    """When the guarantee expires, in seconds. Infinity means that it lasts until the key is released."""


@dataclass(slots=True, eq=False)
class TrackedRequest:
    """A client request, together with what is known about its key."""

    request: KeyRequested
    guarantee: Guarantee | None = None
    """The key's guarantee, if any, just before the response. For a release, it is that before the request."""
    may_be_outdated: bool = False
    """
    Whether the response may be outdated when it arrives.

    That is the case if another request to release the key was pending at the same time, if the key moved to
    another machine, or if the machine lost power or its disk.
    """

    @property
    def holder(self) -> Holder:
        """The machine and the key of the request."""
        return self.request.machine, self.request.key


class Acknowledged:
    """The guaranteed allocations of all keys, derived from requests and responses."""

    def __init__(self) -> None:
        self._pending: dict[int, TrackedRequest] = {}
        self._pending_by_holder: dict[Holder, list[TrackedRequest]] = {}
        """The pending requests of each holder."""
        self._guarantees: dict[Holder, Guarantee] = {}
        self._expiries: list[tuple[float, Holder]] = []
        """A heap of expiry times. An entry is stale if the allocation was renewed or released since."""
        self.ended: list[Holder] = []
        """The holders whose guarantee expired between the previous fact and the latest one."""

    def addresses(self, holder: Holder) -> tuple[Address, ...]:
        """Returns the addresses that a key is guaranteed to hold."""
        guarantee = self._guarantees.get(holder)
        return () if guarantee is None else guarantee.addresses

    def on_fact(self, fact: Fact) -> TrackedRequest | None:
        """Processes a fact, and returns the request that it completes or abandons, if any."""
        self._expire(fact.when)
        match fact:
            case KeyRequested():
                self._start_request(fact)
            case KeyAllocated() | KeyReleased() | Refused() | Abandoned():
                return self._finish_request(fact)
            case PowerLost() | RecordsLost():
                self._apply_loss(fact)
            case Moved():
                self._move((fact.machine, fact.key), (fact.to, fact.key))
            case _:
                pass
        return None

    def _expire(self, now: float) -> None:
        """Drops the allocations whose TTL may have expired."""
        self.ended.clear()
        while self._expiries and self._expiries[0][0] <= now:
            _, holder = heapq.heappop(self._expiries)
            guarantee = self._guarantees.get(holder)
            if guarantee is not None and guarantee.until <= now:
                del self._guarantees[holder]
                self.ended.append(holder)

    def _add_guarantee(self, holder: Holder, guarantee: Guarantee) -> None:
        self._guarantees[holder] = guarantee
        if guarantee.until < math.inf:
            heapq.heappush(self._expiries, (guarantee.until, holder))

    def _move(self, before: Holder, after: Holder) -> None:
        """Moves an allocation to another machine. Pending responses for the key may predate the move."""
        for tracked in (*self._pending_by_holder.get(before, ()), *self._pending_by_holder.get(after, ())):
            tracked.may_be_outdated = True
        guarantee = self._guarantees.pop(before, None)
        if guarantee is not None:
            self._add_guarantee(after, guarantee)

    def _start_request(self, request: KeyRequested) -> None:
        tracked = TrackedRequest(request)
        others = self._pending_by_holder.setdefault(tracked.holder, [])
        tracked.may_be_outdated = any(not other.request.is_allocation for other in others)
        if not request.is_allocation:
            tracked.guarantee = self._guarantees.pop(tracked.holder, None)
            for other in others:
                other.may_be_outdated = True
        others.append(tracked)
        self._pending[request.request_id] = tracked

    def _finish_request(
        self, fact: KeyAllocated | KeyReleased | Refused | Abandoned
    ) -> TrackedRequest | None:
        tracked = self._pending.pop(fact.request_id, None)
        if tracked is None:
            return None
        holder, request = tracked.holder, tracked.request
        self._pending_by_holder[holder].remove(tracked)
        if not self._pending_by_holder[holder]:
            del self._pending_by_holder[holder]
        if request.is_allocation:
            tracked.guarantee = self._guarantees.get(holder)
        elif tracked.guarantee is not None and tracked.guarantee.until <= fact.when:
            tracked.guarantee = None
        if tracked.may_be_outdated:
            return tracked
        if isinstance(fact, KeyAllocated):
            durable = request.durable or (tracked.guarantee is not None and tracked.guarantee.durable)
            until = math.inf if fact.guaranteed_s is None else request.when + fact.guaranteed_s
            self._add_guarantee(holder, Guarantee(fact.addresses, durable, fact.when, until))
        elif isinstance(fact, Refused) and not request.is_allocation and tracked.guarantee is not None:
            self._add_guarantee(holder, tracked.guarantee)
        return tracked

    def _apply_loss(self, fact: PowerLost | RecordsLost) -> None:
        """Drops the guarantees that a power failure or a lost disk ends, and distrusts pending responses."""
        for tracked in self._pending.values():
            if tracked.request.machine == fact.machine:
                tracked.may_be_outdated = True
        for holder in list(self.holders(fact.machine)):
            if isinstance(fact, RecordsLost) or fact.permanently or not self._guarantees[holder].durable:
                del self._guarantees[holder]

    def all_holders(self) -> Iterator[Holder]:
        """Returns all holders that have a guaranteed allocation, in the order of their first responses."""
        return iter(tuple(self._guarantees))

    def guarantee(self, holder: Holder) -> Guarantee | None:
        """Returns the guaranteed allocation of a key, or None if it has none."""
        return self._guarantees.get(holder)

    def holders(self, machine: str) -> Iterator[Holder]:
        """Returns a machine's holders that have a guaranteed allocation, in the order of first responses."""
        return (holder for holder in self._guarantees if holder[0] == machine)
