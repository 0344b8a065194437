"""
Remembers which durable allocations have been replicated to other members.

After a disk has been restored from a snapshot, it may contain an allocation of which the electors have no
record. Either the allocation was released after the snapshot, or it never reached the electors. To tell the
two cases apart, the daemon stores a *receipt* with an allocation once other members have its record. An
allocation with a receipt but without a record must have been released.

A daemon with a restored disk takes a new identity. The receipts of its earlier identity are *unverified*
until it has compared those allocations with the electors' records.
"""

from __future__ import annotations

from collections.abc import Iterable

from ring.ring import Peer
from weaveipam.core.protocol.records import Leased, Receipt
from weaveipam.core.protocol.sharing import shared_receipt
from weaveipam.core.protocol.values import Allocation


class Receipts:
    """The receipts of a daemon's allocations, by network and key."""

    def __init__(self) -> None:
        self._receipts: dict[str, dict[str, Receipt]] = {}
        """The receipts by network, then by key, because a tuple for each key would double their memory."""
        self._unverified: dict[tuple[str, str], Allocation] = {}
        self._unsaved: dict[tuple[str, str], Allocation] = {}
        """The allocations whose receipts have changed, but have not been written yet."""
        self.has_recalled = False
        """Whether this identity has read the records of its earlier identities from a quorum."""

    def restore(self, records: Iterable[Leased], me: Peer) -> None:
        """Loads the receipts from stored records."""
        for record in records:
            if (receipt := record.replicated) is not None:
                self._put(record.allocation, receipt)
                if receipt.incarnation != me.incarnation:
                    self._unverified[_key(record.allocation)] = record.allocation

    def distrust(self, allocation: Allocation) -> None:
        """Makes an earlier identity's allocation unverified although it has no receipt."""
        if self.of(allocation) is None:
            self.set(allocation, Receipt(incarnation=0))
            self._unverified[_key(allocation)] = allocation

    def of(self, allocation: Allocation) -> Receipt | None:
        """Returns the receipt of an allocation, or None if it has none."""
        return self._receipts.get(allocation.network, {}).get(allocation.key)

    @property
    def has_unverified(self) -> bool:
        """Whether any receipt is unverified."""
        return bool(self._unverified)

    def unverified(self) -> list[Allocation]:
        """Returns the allocations whose receipts are unverified, sorted by network and key."""
        return [self._unverified[key] for key in sorted(self._unverified)]

    def is_unverified(self, allocation: Allocation) -> bool:
        """Returns whether an allocation's receipt dates from an earlier identity, and is not verified yet."""
        return bool(self._unverified) and _key(allocation) in self._unverified

    def is_confirmed(self, allocation: Allocation) -> bool:
        """Returns whether the current identity knows that an allocation has been replicated."""
        return self.of(allocation) is not None and not self.is_unverified(allocation)

    def set(self, allocation: Allocation, receipt: Receipt | None) -> None:
        """Sets an allocation's receipt on behalf of the current identity. None clears it."""
        if receipt != self.of(allocation):
            self.forget(allocation)
            self._unsaved[_key(allocation)] = allocation
            if receipt is not None:
                self._put(allocation, receipt)

    def _put(self, allocation: Allocation, receipt: Receipt) -> None:
        self._receipts.setdefault(allocation.network, {})[allocation.key] = shared_receipt(*receipt)

    def forget(self, allocation: Allocation) -> None:
        """Forgets the receipt of an allocation, typically because the allocation is being removed."""
        if self._receipts or self._unsaved:
            self._receipts.get(allocation.network, {}).pop(allocation.key, None)
            for table in (self._unverified, self._unsaved):
                table.pop(_key(allocation), None)

    def take_unsaved(self) -> Iterable[Allocation]:
        """Returns the allocations whose receipts have changed since the last call."""
        if not self._unsaved:
            return ()
        unsaved, self._unsaved = self._unsaved, {}
        return unsaved.values()


def _key(allocation: Allocation) -> tuple[str, str]:
    return allocation.network, allocation.key
