"""A base class that turns any object with a `close` method into a context manager."""

from __future__ import annotations

from abc import ABC, abstractmethod
from types import TracebackType
from typing import Self


class Closable(ABC):
    """An object that owns resources which must be released explicitly: processes, threads or namespaces."""

    @abstractmethod
    def close(self) -> None:
        """Releases all of the object's resources. Must be safe to call more than once."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
