"""
Grants under way: each is repeated until the receiver acknowledges it, so no lost message loses an address.

A grant is in the ring and on disk before it is sent. So repeating it, even after a crash, tells the receiver
nothing that gossip would not.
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
"""Times `repeat_s`: the longest pause before a grant is sent again."""
UNSOLICITED = 0
"""The request number of a grant that its receiver has not requested."""
ANSWERED_MAX = 1024
"""Requests that are stored as answered, so that a duplicated datagram is not granted twice."""


@dataclass(slots=True)
class _Repeated:
    record: PendingGrant
    request: int
    retry: Retry


class Grants:
    """The grants of this daemon that are not acknowledged yet, by number."""

    def __init__(self, settings: AllocationSettings) -> None:
        self._settings = settings
        self._repeated: dict[int, _Repeated] = {}
        self._answered: dict[tuple[Peer, int], int] = {}
        self._receivers: dict[tuple[str, str], Peer] = {}
        self._delivered: list[PendingGrant] = []

    def __len__(self) -> int:
        return len(self._repeated)

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: when to repeat the next one."""
        return min([sent.retry.at for sent in self._repeated.values()]) if self._repeated else math.inf

    def restore(self, records: Iterable[PendingGrant], now: float) -> None:
        """Load the grants from the records of a store. They are repeated at once."""
        for record in records:
            self._note_allocations(record)
            if record.acknowledged:
                self._delivered.append(record)
            else:
                self._repeat(record, UNSOLICITED).soon(now)

    def _repeat(self, record: PendingGrant, request: int) -> Retry:
        retry = Retry(self._settings.repeat_s, PAUSE_MAX * self._settings.repeat_s)
        self._repeated[record.grant] = _Repeated(record, request, retry)
        return retry

    def keys(self) -> tuple[RecordKey, ...]:
        """The keys of all records, also of acknowledged grants that are kept for `receiver_of`."""
        return tuple(record.record_key for record in (*self.records(), *self._delivered))

    def allocations(self) -> tuple[Allocation, ...]:
        """The allocations in grants under way."""
        return tuple(
            allocation for repeated in self._repeated.values() for allocation in repeated.record.allocations
        )

    def records(self) -> tuple[PendingGrant, ...]:
        """The grants under way."""
        return tuple(repeated.record for repeated in self._repeated.values())

    def add(self, record: PendingGrant, request: int, now: float) -> None:
        """Add a grant that is about to be written to disk and sent."""
        self._note_allocations(record)
        self._repeat(record, request).start(now)
        if request != UNSOLICITED:
            self._answered[record.receiver, request] = record.grant
        while len(self._answered) > ANSWERED_MAX:
            del self._answered[next(iter(self._answered))]

    def answered(self, asker: Peer, request: int) -> bool:
        """Whether a request was granted before. Its grant is repeated anyway."""
        return (asker, request) in self._answered

    def acknowledged(self, grant: int, receiver: Peer) -> list[Persist]:
        """Stop repeating a grant that `receiver` has stored. Returns the write that records this."""
        repeated = self._repeated.get(grant)
        if repeated is None or repeated.record.receiver != receiver:
            return []
        del self._repeated[grant]
        if all(
            allocation.waits for allocation in repeated.record.allocations
        ):  # clients do not request these by key
            return [Persist((), (repeated.record.record_key,), Durability.PROCESS)]
        self._delivered.append(replace(repeated.record, acknowledged=True))
        return [Persist((self._delivered[-1],), (), Durability.PROCESS)]

    def acknowledge_restated(self, rings: Rings) -> list[Persist]:
        """
        Acknowledge grants whose receivers state the ownership themselves: they have received them.

        Call this before a decision changes the owners of the same addresses.
        """
        found = [record for record in self.records() if _has_arrived(record, rings)]
        return [persist for record in found for persist in self.acknowledged(record.grant, record.receiver)]

    def receiver_of(self, network: str, key: str) -> Peer | None:
        """The daemon to which a key's allocation was transferred; None if it was not."""
        return self._receivers.get((network, key))

    def includes_key(self, network: str, key: str) -> bool:
        """Whether a key's allocation is in a grant under way. The receiver may not have it yet."""
        return any(
            (allocation.network, allocation.key) == (network, key) for allocation in self.allocations()
        )

    def has_grant_to(self, receiver: Peer) -> bool:
        """Whether a grant to this identity is under way."""
        return any(repeated.record.receiver == receiver for repeated in self._repeated.values())

    def count_by_receiver(self) -> tuple[tuple[str, int], ...]:
        """The number of grants under way to each daemon, sorted by name."""
        return tuple(
            sorted(Counter(repeated.record.receiver.name for repeated in self._repeated.values()).items())
        )

    def _note_allocations(self, record: PendingGrant) -> None:
        keys = (
            (allocation.network, allocation.key) for allocation in record.allocations if not allocation.waits
        )
        self._receivers.update(dict.fromkeys(keys, record.receiver))

    def apply_decision(
        self, left_of: Callable[[PendingGrant], PendingGrant | None]
    ) -> tuple[list[PendingGrant], list[PendingGrant]]:
        """
        Stop repeating grants of addresses that a decision gave to others or removed.

        Args:
            left_of: Returns what remains of a grant; None if nothing does.

        Returns:
            The grants that have become smaller, and those of which nothing remains, also acknowledged ones.
        """
        less: list[PendingGrant] = []
        void = [record for record in self._delivered if left_of(record) is None]
        self._delivered = [record for record in self._delivered if record not in void]
        for number, repeated in list(self._repeated.items()):
            left = left_of(repeated.record)
            if left is None:
                void.append(self._repeated.pop(number).record)
            elif left != repeated.record:
                repeated.record = left
                less.append(left)
        for key, receiver in [
            ((allocation.network, allocation.key), record.receiver)
            for record in void
            for allocation in record.allocations
        ]:
            if self._receivers.get(key) == receiver:  # else it was transferred again since
                del self._receivers[key]
        return less, void

    def wake(self, membership: MembershipView, now: float) -> list[SendMessage]:
        """Repeat the grants that are due, if the receiver's endpoint is known."""
        tells = []
        for repeated in self._repeated.values():
            if repeated.retry.at > now:
                continue
            repeated.retry.again(now)
            record = repeated.record
            receiver = as_identity(record.receiver, membership)
            if receiver is not None:
                tells.append(SendMessage(receiver.endpoint, grant_message(record, repeated.request)))
        return tells


def _has_arrived(record: PendingGrant, rings: Rings) -> bool:
    runs = [(part.ring, run) for part in record.parts for run in part.runs]
    names = [(ring, run) for ring, run in runs if run.start in NAMES]
    return any(
        stated.token > run.token and stated.token.epoch > 0  # a decision begins with 0
        for ring, run in names or runs  # its other addresses are stated also without the grant
        for stated in rings[ring].within(run.range)
    )


def grant_message(record: PendingGrant, request: int) -> Grant:
    """The message for a grant."""
    contents = (record.also, record.allocations, record.cooling, record.lent)
    return Grant(record.grant, request, record.ring, record.runs, *contents)
