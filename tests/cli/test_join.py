"""`weaveipam join` with a member. tests/e2e/test_leaving.py has the case after a leave."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from weaveipam.cli.common import EXIT_UNREACHABLE
from weaveipam.cli.leave import join

pytestmark = pytest.mark.slow


def test_a_member_stays_a_member(place: Path, tmp_path: Path) -> None:
    """On a member, `weaveipam join` only shows the status. Without a daemon it fails."""
    joined = CliRunner().invoke(join, ["--socket", str(place)])
    nobody = CliRunner().invoke(join, ["--socket", str(tmp_path / "none")])

    assert (0, "") == (joined.exit_code, joined.stderr)
    assert "ready" in joined.stdout
    assert EXIT_UNREACHABLE == nobody.exit_code
