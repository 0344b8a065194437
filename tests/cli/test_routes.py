"""`weaveipam routes` without a kernel."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from weaveipam.cli.routes import routes


def test_a_probe_says_why_it_fails(tmp_path: Path) -> None:
    """Without a process on this host, `--check` fails with the reason."""
    result = CliRunner().invoke(routes, ["--check", "--socket", str(tmp_path / "api.sock")])

    assert result.exit_code == 1
    assert result.output == "weaveipam: not ready: weaveipam routes does not run on this host\n"


@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        ([], "weaveipam: there is no pool to route: specify one with --pool"),
        (["--pool", "pods", "--mtu", "9"], "weaveipam: --mtu: expected a whole number from 576 to 65535"),
    ],
)
def test_a_wrong_configuration_is_status_2(arguments: list[str], sentence: str) -> None:
    """An invalid configuration exits with status 2, and lists the problems on standard error."""
    result = CliRunner().invoke(routes, arguments)

    assert result.exit_code == 2
    assert result.output.startswith(sentence)
