"""
In-memory feeds of recent changes to this daemon's allocations and to the pools.

Clients watch these feeds through `/v1/changes` and `/v1/changes/pools`. A *position* is an opaque cursor into
a feed, like a Kubernetes resource version. It becomes invalid when the daemon restarts or when the client
falls too far behind.
"""

from __future__ import annotations

import secrets
from collections import deque
from collections.abc import Collection, Iterable
from itertools import islice
from typing import Generic, NamedTuple, TypeVar

from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.notifications import DecisionsApplied, Notification, Ready
from weaveipam.core.protocol.records import Leased
from weaveipam.core.protocol.values import Allocation

RETAINED_MAX = 10_000
"""The number of changes that a feed retains. A client that is further behind must list everything again."""

T = TypeVar("T")


class Change(NamedTuple):
    """The creation, update or removal of one key's allocation."""

    network: str
    key: str
    allocation: Allocation | None
    """The new allocation, or None if it was released or transferred to another daemon."""


class _Feed(Generic[T]):
    """An ordered, bounded log of changes. It records nothing until a client has requested a position."""

    def __init__(self, retained_max: int = RETAINED_MAX) -> None:
        self._changes: deque[T] = deque(maxlen=retained_max)
        self._count = 0
        self._prefix = ""
        """A random prefix of positions that changes with each restart or reset. Empty until requested."""

    def position(self) -> str:
        """Returns the position after the latest change, and starts recording if necessary."""
        self._prefix = self._prefix or secrets.token_hex(8)
        return f"{self._prefix}-{self._count}"

    def _add(self, changes: Collection[T]) -> None:
        self._changes.extend(changes)
        self._count += len(changes)

    def reset(self) -> None:
        """Invalidates all positions. Call it when the state has changed in a way that was not recorded."""
        self._prefix = ""
        self._changes.clear()

    def after(self, position: str, count_max: int) -> tuple[list[T], str] | None:
        """
        Returns up to `count_max` changes that follow `position`, and the position after the last of them.

        Returns None if the position is invalid, or if some of the changes are no longer retained.
        """
        prefix, _, number = position.partition("-")
        if not prefix or prefix != self._prefix or not number.isdecimal():
            return None
        behind = self._count - int(number)
        if not 0 <= behind <= len(self._changes):
            return None
        changes = [*islice(reversed(self._changes), behind)][::-1][:count_max]
        return changes, f"{prefix}-{int(number) + len(changes)}"


class RecentChanges(_Feed[Change]):
    """The feed of allocation changes, in commit order."""

    ended = False
    """Whether the daemon has stopped, so that no more changes will be added."""

    def note(self, persists: Iterable[Persist]) -> None:
        """Records the allocation changes of one commit."""
        if not self._prefix:
            return
        for persist in persists:
            records = (record for record in persist.put if isinstance(record, Leased))
            # Adding a receipt rewrites a record without changing its allocation. Unlike a change of a durable
            # allocation, that write need not survive a power failure.
            is_synced = persist.durability is Durability.HOST
            changed = (record.allocation for record in records if is_synced or record.replicated is None)
            allocated = dict.fromkeys(changed)
            # The key of an allocation's record is `NETWORK/KEY`.
            deleted_keys = [record.key.split("/", 1) for record in persist.delete if record.kind == "Leased"]
            self._add([Change(network, key, None) for network, key in deleted_keys])
            self._add([Change(allocation.network, allocation.key, allocation) for allocation in allocated])


class RecentPools(_Feed[str]):
    """The feed of the names of pools that were created, changed or deleted."""

    def note(self, notification: Notification) -> None:
        """Records the pools that a decision changed, or resets the feed if any pool may have changed."""
        match notification:
            case Ready():
                self.reset()
            case DecisionsApplied() if notification.pending_removals or notification.removed_members:
                self.reset()  # removing a member can change address ownership in any pool
            case DecisionsApplied() if self._prefix:
                self._add(
                    notification.created_pools + notification.changed_pools + notification.deleted_pools
                )
            case _:
                pass
