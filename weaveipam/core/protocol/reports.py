"""Structured log events. The core performs no I/O, so it returns them as effects instead of logging them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Self

from weaveipam.core.protocol.findings import Problem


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


@dataclass(frozen=True, slots=True)
class LoggedProblem(Problem):
    """A finding whose log line has another level than a warning, or more fields than `why`."""

    level: Level = Level.WARNING
    fields: Mapping[str, str | int] = field(default_factory=dict, hash=False)
    """What is affected, such as an `address` or a `pool`. `weaveipam check` shows these before the detail."""


def report_of(problem: Problem) -> Report:
    """Returns the log event for a finding. It is named after the kind, and has the detail in `why`."""
    if isinstance(problem, LoggedProblem):
        return Report(problem.level, problem.kind, (*problem.fields.items(), ("why", problem.detail)))
    return Report.warning(problem.kind, why=problem.detail)
