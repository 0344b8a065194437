"""Reports progress, as a bar on a terminal and as occasional lines on other streams."""

from __future__ import annotations

import time
from types import TracebackType
from typing import TYPE_CHECKING, Self, TextIO

if TYPE_CHECKING:
    from rich.progress import Progress

_STEP = 0.002
"""The smallest increase in progress that is displayed, as a fraction of the whole."""

QUIET_S = 10.0
"""Seconds before the first progress line if there is no terminal. After that, each quarter gets a line."""


class Meter:
    """A context manager that displays the progress of one task, and removes its bar on exit."""

    def __init__(self, text: str, stream: TextIO, quiet_s: float = QUIET_S) -> None:
        self._text = text
        self._stream = stream
        self._quiet_s = quiet_s
        self._shown_share = 0.0
        """The fraction of the work that was last displayed."""
        self._quarters = 0
        """The number of complete quarters that have been reported in a progress line."""
        self._began = time.monotonic()
        self._bar: Progress | None = None

    def __enter__(self) -> Self:
        """Draws the empty bar if the output is a terminal."""
        if self._stream.isatty():
            self._bar = _bar(self._stream)
            self._bar.start()
            self._task = self._bar.add_task(self._text, total=1.0, note="")
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, stack: TracebackType | None
    ) -> None:
        """Removes the bar from the terminal."""
        if self._bar is not None:
            self._bar.stop()

    def show(self, share: float, note: str = "") -> None:
        """
        Updates the displayed progress.

        Args:
            share: The fraction of the work that is done, from 0 to 1.
            note: A short status text. A new text appears only when the progress advances by a step.
        """
        if share - self._shown_share < _STEP and share < 1:
            return
        self._shown_share = share
        if self._bar is not None:
            self._bar.update(self._task, completed=share, note=note)
            return
        quarters = int(share * 4)
        passed_s = time.monotonic() - self._began
        if quarters > self._quarters and passed_s > self._quiet_s and share < 1:
            self._quarters = quarters
            line = f"{self._text}: {share:.0%} after {passed_s:.0f} s" + (f"; {note}" if note else "")
            print(line, file=self._stream, flush=True)


def _bar(stream: TextIO) -> Progress:
    # Importing rich is slow, and output to a pipe does not need it.
    from rich.console import Console  # noqa: PLC0415 - see above
    from rich.progress import (  # noqa: PLC0415 - see above
        BarColumn,
        Progress,
        TextColumn,
        TimeElapsedColumn,
        TimeRemainingColumn,
    )

    return Progress(
        TextColumn("{task.description}", markup=False),
        BarColumn(),
        TextColumn("{task.percentage:>3.0f} %"),
        TimeElapsedColumn(),
        TimeRemainingColumn(),
        TextColumn("{task.fields[note]}", markup=False),
        console=Console(file=stream),
        transient=True,
    )
