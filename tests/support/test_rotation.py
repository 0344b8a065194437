"""The option `--turn` divides the cases of each test among three runs."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

CASES = """
import pytest

def test_a(): ...

@pytest.mark.parametrize("number", range(2))
def test_b(number): ...

@pytest.mark.parametrize("number", range(5))
def test_c(number): ...
"""
WHOLE_FILE = """
import pytest

pytestmark = pytest.mark.rotates

def test_x(): ...
def test_y(): ...
def test_z(): ...
"""


@pytest.mark.slow
@pytest.mark.computes
def test_three_turns_run_every_case(tmp_path: Path) -> None:
    """Each turn has a case of each test, and deselected cases do not count. Without a turn, all cases run."""
    (tmp_path / "test_cases.py").write_text(CASES)
    (tmp_path / "test_whole_file.py").write_text(WHOLE_FILE)
    environ = {"PYTHONPATH": os.pathsep.join(sys.path), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    def selected(*options: str) -> str:
        command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-psupport.rotation", *options]
        ran = subprocess.run(command, cwd=tmp_path, env=environ, capture_output=True, text=True, check=True)
        return " ".join(line.partition("::test_")[2] for line in ran.stdout.splitlines() if "::" in line)

    assert selected("--turn=6") == "a b[0] c[0] c[3] x"
    assert selected("--turn=7") == "a b[1] c[1] c[4] y"
    assert selected("--turn=8") == "a b[0] c[2] z"
    assert selected("--turn=6", "-k", "test_b and not 0") == "b[1]"
    assert selected() == "a b[0] b[1] c[0] c[1] c[2] c[3] c[4] x y z"
