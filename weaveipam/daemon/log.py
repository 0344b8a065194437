"""
Writes reports to the daemon's log, with a rate limit for each event, and counts them for the metrics.

This is the only module that imports structlog. Each line has `ts` (RFC 3339, UTC), `level`, `event`, the
bound fields (`node`), and then the report's fields. Python's global logging configuration is not changed.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Literal, TextIO

import structlog
from structlog.typing import FilteringBoundLogger

from weaveipam.core.protocol.effects import Level, Report
from weaveipam.daemon.events import RecentEvents

WINDOW_S = 10.0
"""The length in seconds of the window in which an event's lines are counted."""
LINES_PER_WINDOW_MAX = 20
"""
The most lines that one event may log in a window. Further lines are suppressed and counted.

The event's next line reports that count in its `suppressed` field. journald's own limit (10,000 lines in 30 s
for the whole service) is too high to keep a log readable.
"""
FLOOD_WINDOW_S = 60.0
"""Once an event exceeds its limit, it logs only one line in this many seconds, until it subsides."""
FIELD_CHARACTERS_MAX = 8192
"""The length at which a field is truncated. Stack traces fit, but text from peers can be much longer."""

_RESERVED = frozenset({"ts", "level", "event", "suppressed", "self", "exc_info", "stack_info"})


@dataclass(slots=True)
class _Window:
    """The rate-limiting state of one event."""

    started_at: float
    lines_max: int = LINES_PER_WINDOW_MAX
    length_s: float = WINDOW_S
    lines_count: int = 0
    suppressed_count: int = 0


def _order_keys(
    _logger: object, _method: str, line: structlog.typing.EventDict
) -> structlog.typing.EventDict:
    """Moves the keys that every line has to the front."""
    first = {key: line[key] for key in ("ts", "level", "event") if key in line}
    return {**first, **line}


def _bound_logger(style: Literal["json", "console"], stream: TextIO) -> FilteringBoundLogger:
    render: structlog.typing.Processor
    if style == "json":
        render = structlog.processors.JSONRenderer()
    else:
        # Strings are escaped, because a peer's text may contain control sequences for terminals.
        render = structlog.dev.ConsoleRenderer(
            colors=stream.isatty(), timestamp_key="ts", repr_native_str=True, sort_keys=False
        )
    logger: FilteringBoundLogger = structlog.wrap_logger(
        structlog.PrintLogger(stream),
        processors=[
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True, key="ts"),
            _order_keys,
            render,
        ],
        # The reporter checks the level.
        wrapper_class=structlog.make_filtering_bound_logger(int(Level.DEBUG)),
        cache_logger_on_first_use=True,
    )
    return logger


class Reporter:
    """
    A callable that writes reports to the log. Call it in the event loop's thread. It never raises.

    Args:
        style: `json` writes one object per line. `console` writes human-readable lines, which are coloured on
            a terminal.
        level: Reports below this level are counted, but not written.
        stream: The output stream. Write errors are ignored.
        clock: Returns the monotonic time in seconds.
    """

    def __init__(
        self,
        style: Literal["json", "console"],
        level: Level,
        stream: TextIO,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._logger = _bound_logger(style, stream)
        self.level = level
        """Reports below this level are counted, but not written. It can be changed at any time."""
        self._clock = clock
        self._windows: dict[str, _Window] = {}
        self._counts: Counter[str] = Counter()
        self.recent = RecentEvents()
        """The latest operator-facing events, including those that were not written to the log."""

    @property
    def counts(self) -> dict[str, int]:
        """A copy of the number of reports of each event, including those that were not written."""
        return dict(self._counts)

    def bind(self, **fields: str | int) -> None:
        """Adds fields to all subsequent lines, such as `node` once the daemon's name is known."""
        self._logger = self._logger.bind(**fields)

    def __call__(self, report: Report) -> None:
        """Counts and records a report, and writes it unless the log level or rate limit prevents that."""
        self._counts[report.event] += 1
        self.recent.add(report)
        if report.level < self.level:
            return
        window = self._window(report.event)
        if window.lines_count >= window.lines_max:
            window.suppressed_count += 1
            return
        window.lines_count += 1
        fields = {f"{key}_" if key in _RESERVED else key: _truncate(value) for key, value in report.fields}
        if window.suppressed_count:
            fields["suppressed"] = window.suppressed_count
            window.suppressed_count = 0
        self._write(report.level, report.event, fields)

    def write(self, report: Report) -> None:
        """Writes a report regardless of the log level and rate limit, without counting or recording it."""
        self._write(report.level, report.event, dict(report.fields))

    def flush(self) -> None:
        """Logs the number of suppressed lines for each event that has an unreported count."""
        for event, window in self._windows.items():
            if window.suppressed_count:
                self._write(max(Level.INFO, self.level), event, {"suppressed": window.suppressed_count})
                window.suppressed_count = 0

    def _write(self, level: Level, event: str, fields: Mapping[str, str | int]) -> None:
        # A full disk or a closed pipe must not affect the daemon. ValueError means that the stream is closed,
        # or cannot encode a character.
        with suppress(OSError, ValueError):
            self._logger.log(int(level), event, **fields)

    def _window(self, event: str) -> _Window:
        """
        Returns an event's current window, and starts a new one if the previous window has expired.

        A new window inherits the count of suppressed lines. If there are any, it has a stricter limit.
        """
        now = self._clock()
        window = self._windows.setdefault(event, _Window(now))
        if now - window.started_at >= window.length_s:
            window.started_at = now
            window.lines_count = 0
            is_flooding = window.suppressed_count > 0
            window.lines_max = 1 if is_flooding else LINES_PER_WINDOW_MAX
            window.length_s = FLOOD_WINDOW_S if is_flooding else WINDOW_S
        return window


def _truncate(value: str | int) -> str | int:
    """Returns a field value, truncated if it is a very long string."""
    if isinstance(value, int) or len(value) <= FIELD_CHARACTERS_MAX:
        return value
    return f"{value[:FIELD_CHARACTERS_MAX]}... ({len(value)} characters)"
