"""The identity and commit of the running sources."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys

from simulations.sources import HOME, commit, identity


def test_identity_is_the_same_in_another_process() -> None:
    """The identity does not depend on the process or its hash seed."""
    code = "from simulations.sources import identity; print(identity())"
    ran = subprocess.run(
        [sys.executable, "-c", code],
        cwd=HOME,
        env={"PYTHONHASHSEED": "5"},
        capture_output=True,
        text=True,
        check=True,
    )

    assert identity() == ran.stdout.strip()


def test_identity_names_python() -> None:
    """The identity includes the version of Python."""
    expected = rf"sources [0-9a-f]{{12}} on Python {sys.version_info.major}\.{sys.version_info.minor}"
    assert re.fullmatch(expected, identity())


def test_commit_is_of_this_checkout() -> None:
    """The commit is that of git, with a mark if files have changed. Without git, it is empty."""
    if not (HOME / ".git").exists() or shutil.which("git") is None:
        assert "" == commit()
        return
    assert re.fullmatch(r"[0-9a-f]{12}(\+changes)?", commit())
