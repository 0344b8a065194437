"""`make sim-nightly` continues after an interruption."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from simulations.checkpoint import Checkpoint
from tools.nightly import PARTS, NightlyRun

TESTS = """
import os, pytest

@pytest.fixture
def leak():
    yield
    assert os.path.exists("fixed")

def test_passes(): pass
def test_fails(): assert os.path.exists("fixed")
def test_leaks(leak): pass
"""


@pytest.mark.slow
def test_only_unfinished_steps_run_again(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A run names its failed and remaining steps, the next one runs only those, and the third runs all."""
    log = tmp_path / "log"

    def run(**scripts: str) -> tuple[int, str]:
        log.write_text("")
        steps = {name: ["sh", "-c", f"printf {name} >> {log}; {scripts.get(name, '')}"] for name in "abcd"}
        return NightlyRun({"letters": lambda _: steps}, tmp_path).run(), log.read_text()

    assert (1, "abcd") == run(b="false", c="kill $$")
    assert "Failed: letters: c\nRemaining: letters (2 of 4 steps)" in capsys.readouterr().out
    assert (1, "bc") == run(b="false")
    assert (0, "b") == run()
    assert (0, "abcd") == run()


def test_a_run_keeps_its_seeds_until_the_code_changes(tmp_path: Path) -> None:
    """A run that continues on a later day has its original seeds, but changed code starts a new run."""
    checkpoint = Checkpoint(tmp_path / "seeds")
    checkpoint.path.write_text("172800 old code\n2000-2049\n")

    checkpoint.start("old code")
    first, *_, last = PARTS["seeds"](checkpoint)
    assert ({first}, last) == (checkpoint.completed(), "2950-2999")

    checkpoint.start("new code")
    assert not checkpoint.completed()
    assert first not in PARTS["seeds"](checkpoint)


@pytest.mark.slow
@pytest.mark.computes
def test_passed_tests_do_not_run_again(tmp_path: Path) -> None:
    """With a checkpoint, pytest runs only the tests that have not passed yet."""
    (tmp_path / "test_some.py").write_text(TESTS)
    Checkpoint(tmp_path / "tests").start("code")
    environ = {"PYTHONPATH": os.pathsep.join(sys.path), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    def run(*options: str) -> tuple[int, str]:
        command = [sys.executable, "-m", "pytest", "-q", "-psupport.resume", "--checkpoint=tests", *options]
        ran = subprocess.run(command, cwd=tmp_path, env=environ, capture_output=True, text=True, check=False)
        return ran.returncode, ran.stdout.splitlines()[-1].partition(" in ")[0]

    assert (1, "1 failed, 2 passed, 1 error") == run("-pxdist", "-n1")
    (tmp_path / "fixed").touch()
    assert (0, "2 passed, 1 deselected") == run()
