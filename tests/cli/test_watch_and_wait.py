"""The options `--watch` and `--wait`, with a real daemon."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from weaveipam.cli.common import Failure
from weaveipam.cli.watch_and_wait import repeat_until

HOME = Path(__file__).parents[2]


def command(place: Path, *arguments: str) -> list[str]:
    """A command for the daemon with this socket."""
    return [sys.executable, "-m", "weaveipam", "--socket", str(place), *arguments]


def run(place: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs a command that ends."""
    return forks.run("--socket", place, *arguments)


@pytest.fixture
def _interruptible() -> Iterator[None]:
    """Programs that the test starts react to SIGINT, also if a shell runs the tests in the background."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.slow
@pytest.mark.usefixtures("_interruptible")
def test_changes_are_shown(place: Path) -> None:
    """`--watch` prints each result that differs from the last one, until the user interrupts the command."""
    watch = command(place, "allocations", "--watch", "-o", "name")
    with subprocess.Popen(watch, cwd=HOME, stdout=subprocess.PIPE, text=True) as watching:
        assert watching.stdout is not None
        assert "first\n" == watching.stdout.readline()
        assert 0 == run(place, "allocate", "--key", "second").returncode

        assert ["first\n", "second\n"] == [watching.stdout.readline() for _ in range(2)]
        watching.send_signal(signal.SIGINT)
        assert ("", 0) == (watching.stdout.read(), watching.wait(60))


@pytest.mark.slow
def test_a_command_waits_for_a_ready_daemon(place: Path, tmp_path: Path) -> None:
    """`--wait` waits for a ready daemon. On a timeout, the exit status is that of the last attempt."""
    ready = run(place, "status", "--wait", "-o", "jsonpath={.ready}")
    missing = run(tmp_path / "none.sock", "status", "--wait", "--timeout", "0.1")

    assert (0, "true") == (ready.returncode, ready.stdout)
    assert (3, "") == (missing.returncode, missing.stdout)
    assert 0 == run(place, "check", "--wait").returncode


def test_attempts_are_repeated_until_one_succeeds(capsys: pytest.CaptureFixture[str]) -> None:
    """Attempts are repeated until one succeeds, and the unmet condition or error is shown once."""
    results: Iterator[str | Failure] = iter(["a", "a", Failure("b"), ""])

    def attempt() -> str:
        result = next(results)
        if isinstance(result, Failure):
            raise result
        return result

    repeat_until(attempt, 60)

    assert [] == list(results)
    assert ["weaveipam: waiting: a", "weaveipam: waiting: b"] == capsys.readouterr().err.splitlines()


def test_a_countdown_is_shown_once(capsys: pytest.CaptureFixture[str]) -> None:
    """A reason is not shown again if only its number of seconds has changed."""
    reasons = iter(["serves alone in 5.6 s", "serves alone in 5.1 s", ""])

    repeat_until(lambda: next(reasons), 60)

    assert ["weaveipam: waiting: serves alone in 5.6 s"] == capsys.readouterr().err.splitlines()


def test_the_last_error_ends_the_wait() -> None:
    """On a timeout, the last attempt's error is raised. A result without an error is left to the caller."""

    def fail() -> str:
        raise Failure("gone")

    repeat_until(lambda: "missing", 0)
    with pytest.raises(Failure, match="gone"):
        repeat_until(fail, 0)
