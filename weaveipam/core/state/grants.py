"""
Tracks the grants that this daemon has sent, and retransmits each until its receiver acknowledges it.

A grant is the message that transfers addresses to another daemon, sometimes together with their allocations.
Retransmission ensures that a lost message cannot lose an address. It is safe even after a crash, because the
new owner is recorded in the ring and on disk before the grant is first sent.

This module also remembers where each transferred allocation went, so that the daemon can redirect its client.
Idle sticky names, which no client uses, are exempt.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace

from ring.ring import Peer
from weaveipam.core.protocol.effects import Durability, Persist, SendMessage
from weaveipam.core.protocol.messages.transfer import Grant
from weaveipam.core.protocol.records import PendingGrant, RecordKey
from weaveipam.core.protocol.values import NAMES, Allocation
from weaveipam.core.retry import Retry
from weaveipam.core.state.membership_view import MembershipView, as_identity
from weaveipam.core.state.rings import Rings
from weaveipam.core.state.settings import AllocationSettings

PAUSE_MAX = 32
"""The longest pause before a grant is retransmitted, as a multiple of `repeat_s`."""
UNSOLICITED = 0
"""The request number of a grant that its receiver did not request."""
GRANTED_REQUESTS_MAX = 1024
"""How many granted requests are remembered, so that a duplicated datagram does not cause a second grant."""


@dataclass(slots=True)
class _Unacknowledged:
    """An unacknowledged grant, with the number of the request that it serves and its retransmission timer."""

    record: PendingGrant
    request: int
    retry: Retry


@dataclass(slots=True)
class _Delivered:
    """An acknowledged grant. Only the disk keeps its allocations, because they need much memory."""

    record: PendingGrant
    """The grant without its allocations."""
    keys: dict[str, list[str]]
    """The keys of the allocations, by network."""

    @classmethod
    def of(cls, record: PendingGrant) -> _Delivered:
        """Summarizes an acknowledged grant."""
        return cls(replace(record, allocations=()), _keys_of(record))


class Grants:
    """This daemon's unacknowledged grants, and the receivers of the allocations that it has transferred."""

    def __init__(self, settings: AllocationSettings) -> None:
        self._settings = settings
        self._unacknowledged: dict[int, _Unacknowledged] = {}
        """The unacknowledged grants by grant number."""
        self._granted_requests: dict[tuple[Peer, int], int] = {}
        """Maps the sender and number of each recently granted request to the grant number."""
        self._receivers: dict[str, dict[str, Peer]] = {}
        """The receiver of each transferred allocation, by network, then by key."""
        self._delivered: list[_Delivered] = []
        """Acknowledged grants that stay on disk, so that `receiver_of` still works after a restart."""

    def __len__(self) -> int:
        return len(self._unacknowledged)

    @property
    def wake_at(self) -> float:
        """When the next retransmission is due, in seconds on the monotonic clock."""
        if not self._unacknowledged:
            return math.inf
        return min([pending.retry.at for pending in self._unacknowledged.values()])

    def restore(self, records: Iterable[PendingGrant], now: float) -> None:
        """Loads stored grants, and schedules the unacknowledged ones for immediate retransmission."""
        for record in records:
            self._note_allocations(record)
            if record.acknowledged:
                self._delivered.append(_Delivered.of(record))
            else:
                self._track(record, UNSOLICITED).soon(now)

    def _track(self, record: PendingGrant, request: int) -> Retry:
        """Registers a grant as unacknowledged, and returns its timer for the caller to start."""
        retry = Retry(self._settings.repeat_s, PAUSE_MAX * self._settings.repeat_s)
        self._unacknowledged[record.grant] = _Unacknowledged(record, request, retry)
        return retry

    def keys(self) -> tuple[RecordKey, ...]:
        """Returns the keys of all grant records, including acknowledged grants kept for `receiver_of`."""
        delivered = (grant.record for grant in self._delivered)
        return tuple(record.record_key for record in (*self.records(), *delivered))

    def allocations(self) -> tuple[Allocation, ...]:
        """Returns the allocations in unacknowledged grants."""
        return tuple(
            allocation
            for pending in self._unacknowledged.values()
            for allocation in pending.record.allocations
        )

    def records(self) -> tuple[PendingGrant, ...]:
        """Returns the unacknowledged grants."""
        return tuple(pending.record for pending in self._unacknowledged.values())

    def add(self, record: PendingGrant, request: int, now: float) -> None:
        """Starts tracking a grant that the caller is about to persist and send."""
        self._note_allocations(record)
        self._track(record, request).start(now)
        if request != UNSOLICITED:
            self._granted_requests[record.receiver, request] = record.grant
        while len(self._granted_requests) > GRANTED_REQUESTS_MAX:
            del self._granted_requests[next(iter(self._granted_requests))]

    def was_granted(self, requester: Peer, request: int) -> bool:
        """Returns whether a request was recently granted. If so, retransmission delivers the grant."""
        return (requester, request) in self._granted_requests

    def acknowledged(self, grant: int, receiver: Peer) -> list[Persist]:
        """Stops retransmitting a grant that `receiver` has stored, and returns the write to record it."""
        pending = self._unacknowledged.get(grant)
        if pending is None or pending.record.receiver != receiver:
            return []
        del self._unacknowledged[grant]
        # Clients do not request idle sticky names by key, so there is no need to remember where those went.
        if all(allocation.is_idle for allocation in pending.record.allocations):
            return [Persist((), (pending.record.record_key,), Durability.PROCESS)]
        record = replace(pending.record, acknowledged=True)
        self._delivered.append(_Delivered.of(record))
        return [Persist((record,), (), Durability.PROCESS)]

    def acknowledge_restated(self, rings: Rings) -> list[Persist]:
        """
        Treats a grant as acknowledged if its addresses have a newer version (token) in the ring.

        The receiver writes a newer token only after the grant has arrived. Call this before a decision
        changes the owners of the same addresses, which would erase that evidence.
        """
        arrived_grants = [record for record in self.records() if _has_arrived(record, rings)]
        return [
            persist
            for record in arrived_grants
            for persist in self.acknowledged(record.grant, record.receiver)
        ]

    def receiver_of(self, network: str, key: str) -> Peer | None:
        """Returns the daemon to which a key's allocation was transferred, or None if it was not."""
        return self._receivers.get(network, {}).get(key)

    def includes_key(self, network: str, key: str) -> bool:
        """Returns whether a key's allocation is in an unacknowledged grant, and so may be in transit."""
        return any(
            (allocation.network, allocation.key) == (network, key) for allocation in self.allocations()
        )

    def has_grant_to(self, receiver: Peer) -> bool:
        """Returns whether a grant to this identity is unacknowledged."""
        return any(pending.record.receiver == receiver for pending in self._unacknowledged.values())

    def count_by_receiver(self) -> tuple[tuple[str, int], ...]:
        """Returns each receiver's name with its number of unacknowledged grants, sorted by name."""
        return tuple(
            sorted(Counter(pending.record.receiver.name for pending in self._unacknowledged.values()).items())
        )

    def _note_allocations(self, record: PendingGrant) -> None:
        """Remembers the receiver of each allocation in a grant, except for idle sticky names."""
        for allocation in record.allocations:
            if not allocation.is_idle:
                self._receivers.setdefault(allocation.network, {})[allocation.key] = record.receiver

    def apply_decision(
        self, remaining_part: Callable[[PendingGrant], PendingGrant | None]
    ) -> tuple[list[PendingGrant], list[PendingGrant]]:
        """
        Stops retransmitting the parts of grants that a decision has reassigned or removed from the pools.

        Args:
            remaining_part: Returns the part of a grant that is still valid, or None if no part is.

        Returns:
            The grants that have shrunk, and the grants that are cancelled because no part of them is valid.
            The cancelled grants may include acknowledged ones, without their allocations.
        """
        shrunk: list[PendingGrant] = []
        cancelled = [grant.record for grant in self._delivered if remaining_part(grant.record) is None]
        for grant in self._delivered:
            if grant.record in cancelled:
                self._forget_receiver(grant.record.receiver, grant.keys)
        self._delivered = [grant for grant in self._delivered if grant.record not in cancelled]
        for number, pending in list(self._unacknowledged.items()):
            remaining = remaining_part(pending.record)
            if remaining is None:
                cancelled.append(self._unacknowledged.pop(number).record)
                self._forget_receiver(pending.record.receiver, _keys_of(pending.record))
            elif remaining != pending.record:
                pending.record = remaining
                shrunk.append(remaining)
        return shrunk, cancelled

    def _forget_receiver(self, receiver: Peer, keys: dict[str, list[str]]) -> None:
        for network, network_keys in keys.items():
            for key in network_keys:
                if self.receiver_of(network, key) == receiver:  # otherwise it was transferred again since
                    del self._receivers[network][key]

    def wake(self, membership: MembershipView, now: float) -> list[SendMessage]:
        """Retransmits the grants that are due, skipping receivers whose endpoint is unknown."""
        messages = []
        for pending in self._unacknowledged.values():
            if pending.retry.at > now:
                continue
            pending.retry.again(now)
            record = pending.record
            receiver = as_identity(record.receiver, membership)
            if receiver is not None:
                messages.append(SendMessage(receiver.endpoint, grant_message(record, pending.request)))
        return messages


def _keys_of(record: PendingGrant) -> dict[str, list[str]]:
    keys: dict[str, list[str]] = {}
    for allocation in record.allocations:
        keys.setdefault(allocation.network, []).append(allocation.key)
    return keys


def _has_arrived(record: PendingGrant, rings: Rings) -> bool:
    """Returns whether the ring proves that the receiver has the grant."""
    runs = [(part.ring, run) for part in record.parts for run in part.runs]
    names = [(ring, run) for ring, run in runs if run.start in NAMES]
    # A token with epoch 0 was written by a decision, not by the receiver, so it proves nothing. If the grant
    # moves a sticky name, only the hidden address that stands for the name counts, because the other
    # addresses can get a newer token even without the grant.
    return any(
        current_run.token > run.token and current_run.token.epoch > 0
        for ring, run in names or runs
        for current_run in rings[ring].within(run.range)
    )


def grant_message(record: PendingGrant, request: int) -> Grant:
    """Builds the wire message for a grant."""
    contents = (record.also, record.allocations, record.cooling, record.lent, record.quarantined)
    return Grant(record.grant, request, record.ring, record.runs, *contents)
