"""
A lightweight logger for the routes, NetBox and Docker processes, with the daemon's log format.

These processes do not use the daemon's reporter, because it imports structlog, rich and all the protocol's
message types, which would increase their memory use on each node by a quarter.
"""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TextIO

from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.reports import Level, Report, report_of


class PlainLog:
    """
    Writes reports (structured log events) as log lines. It is thread-safe, and ignores write errors.

    It also remembers the latest report on each *topic*, so that an ongoing problem is logged only once.

    Args:
        style: `json` for one JSON object per line, or `console` for human-readable text.
        level: The minimum level of the reports to write.
        stream: The stream to write to.
        clock: Returns the Unix time in seconds.
    """

    def __init__(
        self, style: str, level: Level, stream: TextIO, clock: Callable[[], float] = time.time
    ) -> None:
        self._style = style
        self._level = level
        self._stream = stream
        self._clock = clock
        self._lock = threading.Lock()
        self._unresolved: dict[str, Report | Problem] = {}
        """The latest report or finding on each unresolved topic."""

    def __call__(self, report: Report) -> None:
        """Writes a report, unless it is below the minimum level."""
        if report.level < self._level:
            return
        line = self._format_json(report) if self._style == "json" else self._format_text(report)
        with self._lock, suppress(OSError, ValueError):  # ValueError: the stream is closed
            self._stream.write(line + "\n")
            self._stream.flush()

    def update(self, topic: str, report: Report | Problem | None) -> None:
        """Writes a report or a finding unless it repeats the topic's latest one. None resolves the topic."""
        if self._unresolved.get(topic) == report:
            return
        if report is None:
            del self._unresolved[topic]
            return
        self._unresolved[topic] = report
        self(_as_report(report))

    def update_all(self, group: str, reports: Mapping[str, Report | Problem]) -> None:
        """Calls `update` for each subject in `reports`, and marks the group's other subjects as resolved."""
        topics = {f"{group}: {subject}": report for subject, report in reports.items()}
        group_topics = [topic for topic in self._unresolved.copy() if topic.startswith(f"{group}: ")]
        for topic, report in {**dict.fromkeys(group_topics), **topics}.items():
            self.update(topic, report)

    def standing(self) -> list[Report]:
        """Returns the latest log event on each unresolved topic."""
        return [_as_report(entry) for entry in self._unresolved.copy().values()]

    def problems(self) -> list[Problem]:
        """Returns the unresolved findings. A `Report` is only logged, whatever its level."""
        return [entry for entry in self._unresolved.copy().values() if isinstance(entry, Problem)]

    def _format_json(self, report: Report) -> str:
        line = {"ts": self._timestamp(), "level": report.level.name.lower(), "event": report.event}
        return json.dumps({**line, **dict(report.fields)}, ensure_ascii=False)

    def _format_text(self, report: Report) -> str:
        fields = " ".join(f"{name}={value!r}" for name, value in report.fields)
        return f"{self._timestamp()} [{report.level.name.lower():<7}] {report.event:<24} {fields}".rstrip()

    def _timestamp(self) -> str:
        seconds = self._clock()
        whole = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))
        return f"{whole}.{int(seconds % 1 * 1_000_000):06d}Z"


def _as_report(entry: Report | Problem) -> Report:
    return report_of(entry) if isinstance(entry, Problem) else entry
