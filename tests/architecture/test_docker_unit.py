"""The systemd unit of `weaveipam docker`."""

from __future__ import annotations

import os
import shlex
import shutil
import socket
import subprocess
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import WEAVEIPAM
from support.patience import PATIENCE_S

UNITS = Path(__file__).parents[2] / "deploy" / "systemd"
UNIT = UNITS / "weaveipam-docker.service"

pytestmark = pytest.mark.slow


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd-analyze is not installed")
def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    """Systemd accepts each setting and the order, and the service can change little on its host."""
    for unit in (UNIT, UNITS / "weaveipam.service"):
        (tmp_path / unit.name).write_text(
            unit.read_text().replace("/opt/weaveipam/bin/weaveipam", "/bin/true")
        )
    (tmp_path / "docker.service").write_text(f"[Unit]\nWants={UNIT.name}\n[Service]\nExecStart=/bin/true\n")
    for arguments in (
        ["verify", "--man=no", *map(str, tmp_path.iterdir())],
        ["security", "--offline=true", "--threshold=20", str(tmp_path / UNIT.name)],
    ):
        outcome = subprocess.run(["systemd-analyze", *arguments], capture_output=True, text=True, check=False)
        assert (0, False) == (outcome.returncode, UNIT.name in outcome.stderr), outcome


def test_docker_starts_when_the_socket_exists(tmp_path: Path) -> None:
    """The command of the unit tells systemd when it listens, even without a daemon, and ends on SIGTERM."""
    lines = UNIT.read_text().splitlines()
    (start,) = [line for line in lines if line.startswith("ExecStart=")]
    paths = [
        f"--{name}={tmp_path / name}" for name in ("socket", "listen", "docker-socket", "docker-pidfile")
    ]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(PATIENCE_S)
        environ = {**os.environ, "NOTIFY_SOCKET": str(tmp_path / "notify")}
        with subprocess.Popen([*WEAVEIPAM, *shlex.split(start)[1:], *paths], env=environ) as process:
            try:
                while systemd.recv(1024) != b"READY=1":
                    pass
                assert (tmp_path / "listen").is_socket()
            finally:
                process.terminate()

    assert process.returncode == 0
    assert {"Type=notify", "Before=docker.service"} <= set(lines)
