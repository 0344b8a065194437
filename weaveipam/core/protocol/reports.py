"""Structured log events. The core performs no I/O, so it returns them as effects instead of logging them."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Self


class Level(IntEnum):
    """The severity of a report. The values match those of the `logging` module."""

    DEBUG = 10
    INFO = 20
    WARNING = 30
    ERROR = 40


@dataclass(frozen=True, slots=True)
class Report:
    """An effect that writes an event to the log, and counts it in the metrics."""

    level: Level
    event: str
    """A stable name such as `member-dead`. `docs/reference/events.md` lists all events."""
    fields: tuple[tuple[str, str | int], ...] = ()

    @classmethod
    def debug(cls, event: str, /, **fields: str | int) -> Self:
        """Returns a report that is of interest only to developers."""
        return cls(Level.DEBUG, event, tuple(fields.items()))

    @classmethod
    def info(cls, event: str, /, **fields: str | int) -> Self:
        """Returns a report about normal operation."""
        return cls(Level.INFO, event, tuple(fields.items()))

    @classmethod
    def warning(cls, event: str, /, **fields: str | int) -> Self:
        """Returns a report that an operator may have to act on."""
        return cls(Level.WARNING, event, tuple(fields.items()))

    @classmethod
    def error(cls, event: str, /, **fields: str | int) -> Self:
        """Returns a report that something is not working."""
        return cls(Level.ERROR, event, tuple(fields.items()))
