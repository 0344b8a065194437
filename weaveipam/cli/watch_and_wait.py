"""The options `--watch` and `--wait`, which repeat a request."""

from __future__ import annotations

import gzip
import io
import sys
import time
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout
from functools import wraps

import click

from weaveipam.cli.common import Failure
from weaveipam.cli.flags import Decorator, F, combine_options, timeout_option
from weaveipam.cli.output import print_progress
from weaveipam.core.protocol.wording import same_reason

WATCH_S = 2.0
"""Seconds between refreshes with `--watch`."""
WAIT_S = 0.5
"""Seconds between attempts with `--wait`."""
_CLEAR = "\x1b[H\x1b[2J"
"""The ANSI escape sequence that clears the screen."""


def watchable(command: F) -> F:
    """Adds `--watch` to a read-only command."""

    @wraps(command)
    def watch_or_run(*arguments: object, watch: bool, **options: object) -> None:
        if not watch:
            command(*arguments, **options)
            return
        last = b"", ""
        try:
            while True:
                last = _refresh(lambda: command(*arguments, **options), last)
                time.sleep(WATCH_S)
        except KeyboardInterrupt:
            return

    add = click.option("--watch", "-w", is_flag=True, help="Watch for changes until you press Ctrl-C.")
    return add(watch_or_run)  # type: ignore[return-value] # has one more option


def wait_options(until: str) -> Decorator:
    """
    Returns a decorator that adds `--wait` and `--timeout`, for use with `repeat_until`.

    `until` completes the help text "Wait until ...".
    """
    return combine_options(
        click.option("--wait", is_flag=True, help=f"Wait until {until}."),
        timeout_option(60.0, "Seconds after which --wait gives up with a nonzero exit status."),
    )


def repeat_until(attempt: Callable[[], str], timeout_s: float) -> None:
    """
    Calls `attempt` until it returns an empty string, or until the timeout expires.

    Args:
        attempt: Returns the reason to keep waiting, which is printed as progress. It may also raise
            `Failure`, in which case it is retried too.
        timeout_s: The maximum time to wait, in seconds.

    Raises:
        Failure: the timeout has expired, and the last attempt raised this error.
    """
    deadline, last = time.monotonic() + timeout_s, ""
    while True:
        failure: Failure | None = None
        try:
            reason = attempt()
        except Failure as error:
            failure, reason = error, error.message
        if not reason:
            return
        if time.monotonic() >= deadline:
            if failure is not None:
                raise failure
            return
        if not same_reason(line := f"weaveipam: waiting: {reason}", last):
            last = print_progress(line, last)
        time.sleep(WAIT_S)


class _Screen(io.TextIOWrapper):
    """A buffer for a command's output, which claims to be a terminal if the real standard output is one."""

    def isatty(self) -> bool:
        return sys.__stdout__ is not None and sys.__stdout__.isatty()


def _refresh(command: Callable[[], None], last: tuple[bytes, str]) -> tuple[bytes, str]:
    """
    Runs a command, and prints its output and its notes if they differ from `last`. Returns both.

    The output is kept compressed, because a listing can have 100,000 entries.
    """
    output, notes = io.BytesIO(), io.StringIO()
    screen = _Screen(gzip.GzipFile(mode="wb", compresslevel=1, fileobj=output, mtime=0), "utf-8")
    clear = _CLEAR if screen.isatty() else ""
    with screen, redirect_stdout(screen), redirect_stderr(notes):
        try:
            command()
        except click.exceptions.Exit:
            pass  # a check has found problems, and has already printed them
        except Failure as failure:
            failure.show()  # keep watching, because the daemon may come back
    shown = output.getvalue(), notes.getvalue()
    if shown != last:
        print(clear, end="")
        _print_compressed(shown[0])
        print(shown[1], end="", file=sys.stderr)
        sys.stdout.flush()
    return shown


def _print_compressed(output: bytes) -> None:
    """Prints compressed text, and ends it with a newline."""
    line = ""
    with gzip.open(io.BytesIO(output), "rt", encoding="utf-8", newline="") as lines:
        for line in lines:
            sys.stdout.write(line)
    if not line.endswith("\n"):
        print()
