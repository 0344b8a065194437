"""Names that the shell completes, with a real daemon."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks

pytestmark = pytest.mark.slow


def complete(socket: Path, *words: str) -> list[str]:
    """The completions of the last word in bash."""
    line = ["weaveipam", "--socket", str(socket), *words]
    environ = {"COMP_WORDS": " ".join(line), "COMP_CWORD": str(len(line) - 1)}
    ran = forks.run(environ={**os.environ, **environ, "_WEAVEIPAM_COMPLETE": "bash_complete"})
    assert (ran.returncode, ran.stderr) == (0, "")
    return [word.removeprefix("plain,") for word in ran.stdout.split()]


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (("pool", "show", ""), ["p"]),
        (("pool", "show", "p"), ["p"]),
        (("pool", "show", "w"), []),
        (("allocations", "--pool", ""), ["p"]),
        (("allocations", "--node", "n"), ["n1"]),
        (("release", "--key", "fi"), ["first"]),
        (("release", "--network", ""), ["default"]),
        (("lookup", "x"), []),
    ],
)
def test_names_come_from_the_daemon(place: Path, words: tuple[str, ...], expected: list[str]) -> None:
    """Completion offers the daemon's names that begin with what the user has typed."""
    assert expected == complete(place, *words)


def test_without_a_daemon_there_are_no_names(tmp_path: Path) -> None:
    """Without a daemon, completion offers no names and prints no error into the user's command line."""
    assert [] == complete(tmp_path / "none.sock", "pool", "show", "")
