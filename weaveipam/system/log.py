"""
Writes the reports of `weaveipam routes` and `weaveipam netbox`, in the same format as the daemon's log.

The daemon's reporter would need a quarter more memory on each node, because it loads structlog, rich and all
messages between daemons.
"""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TextIO

from weaveipam.core.protocol.reports import Level, Report


class PlainLog:
    """
    Writes reports. Can be called from any thread, and never raises.

    Args:
        style: `json`: one object on each line; `console`: for people.
        level: Reports below this level are not written.
        stream: Where to write. Its errors are ignored.
        clock: Seconds since 1970.
    """

    def __init__(
        self, style: str, level: Level, stream: TextIO, clock: Callable[[], float] = time.time
    ) -> None:
        self._style = style
        self._level = level
        self._stream = stream
        self._clock = clock
        self._lock = threading.Lock()
        self._standing: dict[str, Report] = {}

    def __call__(self, report: Report) -> None:
        """Writes a report."""
        if report.level < self._level:
            return
        line = self._json(report) if self._style == "json" else self._text(report)
        with self._lock, suppress(OSError, ValueError):  # ValueError: the stream is closed
            self._stream.write(line + "\n")
            self._stream.flush()

    def update(self, topic: str, report: Report | None) -> None:
        """Writes a report unless it is the last one on its topic. None means that the problem is over."""
        if self._standing.get(topic) == report:
            return
        if report is None:
            del self._standing[topic]
            return
        self._standing[topic] = report
        self(report)

    def update_all(self, group: str, reports: Mapping[str, Report]) -> None:
        """As `update`, for several subjects of a group. The problems of all its other subjects are over."""
        topics = {f"{group}: {subject}": report for subject, report in reports.items()}
        over = [topic for topic in self._standing.copy() if topic.startswith(f"{group}: ")]
        for topic, report in {**dict.fromkeys(over), **topics}.items():
            self.update(topic, report)

    def standing(self) -> list[Report]:
        """The last report on each topic. Warnings and errors among them are findings: see `findings`."""
        return list(self._standing.copy().values())

    def _json(self, report: Report) -> str:
        line = {"ts": self._now(), "level": report.level.name.lower(), "event": report.event}
        return json.dumps({**line, **dict(report.fields)}, ensure_ascii=False)

    def _text(self, report: Report) -> str:
        fields = " ".join(f"{name}={value!r}" for name, value in report.fields)
        return f"{self._now()} [{report.level.name.lower():<7}] {report.event:<24} {fields}".rstrip()

    def _now(self) -> str:
        seconds = self._clock()
        whole = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))
        return f"{whole}.{int(seconds % 1 * 1_000_000):06d}Z"
