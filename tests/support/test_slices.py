"""The option `--slice` runs a reproducible sample of the tests."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

TESTS = """
import pathlib, subprocess, sys, pytest

BUSY = "import time\\nwhile time.process_time() < 0.5: pass"

@pytest.mark.parametrize("number", range(50))
def test_one(number):
    subprocess.run([sys.executable, "-c", BUSY], check=True)
    assert not pathlib.Path("broken").exists()
"""


@pytest.mark.slow
@pytest.mark.computes
def test_a_slice_is_chosen_by_its_text_and_ends_in_time(tmp_path: Path) -> None:
    """The text determines the order, the CPU time of child processes counts, and a failure fails the run."""
    (tmp_path / "test_some.py").write_text(TESTS)
    environ = {"PYTHONPATH": os.pathsep.join(sys.path), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    def run(text: str) -> tuple[int, list[str]]:
        options = ["-v", "-psupport.slices", f"--slice={text}", "--slice-seconds=0.9"]
        command = [sys.executable, "-m", "pytest", *options]
        ran = subprocess.run(command, cwd=tmp_path, env=environ, capture_output=True, text=True, check=False)
        started = re.findall(r"^test_some.py::test_one\[(\d+)]", ran.stdout, re.MULTILINE)
        assert len(started) in {1, 2}
        assert f"left {50 - len(started)} tests for other slices" in ran.stdout
        return ran.returncode, started[:1]

    (status, first), (_, other) = run("a"), run("b")
    (tmp_path / "broken").touch()

    assert status == 0
    assert first != other
    assert run("a") == (1, first)
