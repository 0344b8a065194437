"""A base class for objects that a `with` statement closes."""

from __future__ import annotations

from abc import ABC, abstractmethod
from types import TracebackType
from typing import Self


class Closable(ABC):
    """Owns resources that would outlive it: processes, threads, namespaces."""

    @abstractmethod
    def close(self) -> None:
        """End and remove all that it owns; may be called repeatedly."""

    def __enter__(self) -> Self:
        """Return the object itself; leaving the `with` block always closes it."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close it."""
        self.close()
