"""`weaveipam token`, and commands that use a token and TLS."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from support.tls_daemon import tls_daemon

pytestmark = pytest.mark.slow


def test_commands_create_list_and_revoke(tmp_path: Path) -> None:
    """Tokens and revocations outlast a crash, and no file of the daemon has a secret."""
    with tls_daemon(tmp_path) as port:
        token, file = ("--socket", str(port.daemon.socket), "token"), tmp_path / "ci.token"
        remote = (
            "--host",
            f"https://{port.host}",
            "--ca-file",
            str(port.certificate),
            "--token-file",
            str(file),
        )
        file.write_text(forks.run(*token, "create", "ci", "--pool", "b").stdout)
        assert "already" in forks.run(*token, "create", "ci", "--read-only").stderr
        assert "no pool c" in forks.run(*token, "create", "x", "--pool", "c").stderr
        assert "either" in forks.run(*token, "create", "x").stderr
        assert "no token x" in forks.run(*token, "revoke", "x").stderr
        port.token("old")
        forks.run(*token, "revoke", "old")
        port.daemon.kill()
        port.daemon.start()
        port.daemon.wait_ready()

        assert forks.run(*token, "list").stdout.split()[4:-1] == ["ci", "allocate", "b"]
        assert "10.2.0." in forks.run(*remote, "allocate", "--key", "vm").stdout
        assert "10.2.0." in forks.run(*remote, "release", "--key", "vm").stdout
        assert "may only read, and allocate in b" in forks.run(*remote, "pool", "disable", "b").stderr
        secret = file.read_bytes().strip()
        assert [path for path in tmp_path.rglob("*") if path.is_file() and secret in path.read_bytes()] == [
            file
        ]
        forks.run(*token, "revoke", "ci")
        assert "unauthorized" in forks.run(*remote, "status").stderr
