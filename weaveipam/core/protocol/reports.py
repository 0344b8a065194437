"""Log events."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Self


class Level(IntEnum):
    """The importance of a report. The values are those of `logging`."""

    DEBUG = 10
    INFO = 20
    WARNING = 30
    ERROR = 40


@dataclass(frozen=True, slots=True)
class Report:
    """Write a line to the log, and count the event in the metrics."""

    level: Level
    event: str
    """A stable name such as `member-dead`. `docs/reference/events.md` lists all."""
    fields: tuple[tuple[str, str | int], ...] = ()

    @classmethod
    def debug(cls, event: str, /, **fields: str | int) -> Self:
        """An event that only developers need."""
        return cls(Level.DEBUG, event, tuple(fields.items()))

    @classmethod
    def info(cls, event: str, /, **fields: str | int) -> Self:
        """A normal event."""
        return cls(Level.INFO, event, tuple(fields.items()))

    @classmethod
    def warning(cls, event: str, /, **fields: str | int) -> Self:
        """An event that an operator may have to act on."""
        return cls(Level.WARNING, event, tuple(fields.items()))

    @classmethod
    def error(cls, event: str, /, **fields: str | int) -> Self:
        """Something does not work."""
        return cls(Level.ERROR, event, tuple(fields.items()))
