"""
Stops a command before it exceeds its container's memory limit.

The kubectl plugin runs commands in the daemon's container, where the kernel would kill the daemon too.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TypeVar

from weaveipam.cli.common import Failure
from weaveipam.system.memory import available_bytes

T = TypeVar("T")

ADVICE = "This container's memory limit allows no more. Raise that limit, or run the command outside it"


class MemoryBudget:
    """The memory that is available when a command begins its work."""

    def __init__(self, available: float | None = None) -> None:
        self.bytes = available_bytes() if available is None else available

    def require(self, count: int, item_bytes: int, subject: str, items: str) -> None:
        """Raises `Failure` unless `count` items fit. `subject` is what has them, and `items` their plural."""
        if count * item_bytes > self.bytes:
            raise Failure(f"{subject} has more than {int(self.bytes / item_bytes):,} {items}", ADVICE)

    def limit(self, entries: Iterable[T], item_bytes: int, subject: str, items: str) -> Iterator[T]:
        """Yields the entries, and applies `require` to their count."""
        for count, entry in enumerate(entries, 1):
            self.require(count, item_bytes, subject, items)
            yield entry
