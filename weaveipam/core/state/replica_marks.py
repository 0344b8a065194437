"""
Remembers which durable allocations have been replicated to other members.

After a disk has been restored from a snapshot, it may contain an allocation of which the electors have no
record. Either the allocation was released after the snapshot, or it never reached the electors. To tell the
two cases apart, the daemon puts a *mark* on an allocation once other members have stored its record. A marked
allocation without a record must have been released.

A daemon with a restored disk takes a new identity. The marks of its earlier identity are *unverified* until
it has compared those allocations with the electors' records.
"""

from __future__ import annotations

from collections.abc import Iterable

from ring.ring import Peer
from weaveipam.core.protocol.records import Leased, ReplicaMark
from weaveipam.core.protocol.values import Allocation


class ReplicaMarks:
    """The replica marks of a daemon's allocations, by network and key."""

    def __init__(self) -> None:
        self._marks: dict[tuple[str, str], ReplicaMark] = {}
        self._unverified: dict[tuple[str, str], Allocation] = {}
        self._unsaved: dict[tuple[str, str], Allocation] = {}
        """The allocations whose marks have changed, but have not been written yet."""

    def restore(self, records: Iterable[Leased], me: Peer) -> None:
        """Loads the marks from stored records."""
        # Equal marks share one object, which saves memory.
        interned: dict[ReplicaMark, ReplicaMark] = {}
        for record in records:
            if (mark := record.replicated) is not None:
                self._marks[_key(record.allocation)] = interned.setdefault(mark, mark)
                if mark.incarnation != me.incarnation:
                    self._unverified[_key(record.allocation)] = record.allocation

    def of(self, allocation: Allocation) -> ReplicaMark | None:
        """Returns the mark of an allocation, or None if it has none."""
        return self._marks.get(_key(allocation))

    @property
    def has_unverified(self) -> bool:
        """Whether any mark is unverified."""
        return bool(self._unverified)

    def unverified(self) -> list[Allocation]:
        """Returns the allocations whose marks are unverified, sorted by network and key."""
        return [self._unverified[key] for key in sorted(self._unverified)]

    def is_unverified(self, allocation: Allocation) -> bool:
        """Returns whether an allocation's mark dates from an earlier identity, and is not verified yet."""
        return bool(self._unverified) and _key(allocation) in self._unverified

    def is_confirmed(self, allocation: Allocation) -> bool:
        """Returns whether the current identity knows that an allocation has been replicated."""
        return _key(allocation) in self._marks and not self.is_unverified(allocation)

    def set(self, allocation: Allocation, mark: ReplicaMark | None) -> None:
        """Sets an allocation's mark on behalf of the current identity, or clears it if `mark` is None."""
        if mark != self.of(allocation):
            self.forget(allocation)
            self._unsaved[_key(allocation)] = allocation
            if mark is not None:
                self._marks[_key(allocation)] = mark

    def forget(self, allocation: Allocation) -> None:
        """Forgets the mark of an allocation, typically because the allocation is being removed."""
        if self._marks or self._unsaved:
            for table in (self._marks, self._unverified, self._unsaved):
                table.pop(_key(allocation), None)

    def take_unsaved(self) -> Iterable[Allocation]:
        """Returns the allocations whose marks have changed since the last call."""
        if not self._unsaved:
            return ()
        unsaved, self._unsaved = self._unsaved, {}
        return unsaved.values()


def _key(allocation: Allocation) -> tuple[str, str]:
    return allocation.network, allocation.key
