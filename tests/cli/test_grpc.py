"""The process `weaveipam grpc`, and its socket."""

from __future__ import annotations

import os
import socket
import stat
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.patience import PATIENCE_S
from weaveipam.errors import ConfigError
from weaveipam.integrations.address_manager import ManagerUnavailableError
from weaveipam.integrations.grpc.external import ExternalManager
from weaveipam.integrations.grpc.main import ServerSettings, running

pytestmark = pytest.mark.slow


@pytest.fixture
def path() -> Iterator[Path]:
    """A short path for a socket."""
    with tempfile.TemporaryDirectory() as directory:
        yield Path(directory) / "ipam.sock"


@contextmanager
def server(path: Path, *options: str) -> Iterator[subprocess.Popen[str]]:
    """A process that listens, and whose daemon does not run."""
    command = ["grpc", "--listen", str(path), "--socket", str(path.with_name("api.sock")), *options]
    with subprocess.Popen(
        [sys.executable, "-m", "weaveipam", *command], stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            assert process.stderr is not None
            assert any("grpc-listening" in line for line in process.stderr)
            yield process
        finally:
            process.kill()


@pytest.mark.essential("grpc")
async def test_it_replaces_a_stale_socket_and_stops_cleanly(path: Path) -> None:
    """
    The server replaces a stale socket, lets its group connect, and removes the socket on SIGTERM.

    It serves even without a daemon.
    """
    with socket.socket(socket.AF_UNIX) as stale:
        stale.bind(str(path))
    with server(path, "--group", str(os.getgid())) as process:
        manager = ExternalManager(str(path), "public", PATIENCE_S)
        with pytest.raises(ManagerUnavailableError, match="Start `weaveipam agent`"):
            await manager.usage()
        assert stat.S_IMODE(os.lstat(path).st_mode) == 0o660
        process.terminate()

        assert process.wait(PATIENCE_S) == 0
        assert list(path.parent.iterdir()) == []
        await manager.close()


async def test_it_takes_no_path_that_is_in_use(path: Path) -> None:
    """The server replaces neither the private socket of a running server nor a regular file."""
    file = path.with_name("file")
    file.touch()
    daemon = str(path.with_name("api.sock"))
    async with running(ServerSettings(daemon=daemon, listen=path), print):
        before = os.lstat(path)
        for place, words in (
            (path, "another program listens"),
            (file, "not a socket"),
            (path / ("x" * 99), "107"),
        ):
            with pytest.raises(ConfigError, match=words):
                async with running(ServerSettings(daemon=daemon, listen=place), print):
                    pass

        assert (os.lstat(path).st_ino, stat.S_IMODE(before.st_mode)) == (before.st_ino, 0o600)
    assert file.is_file()


def test_without_the_extra_it_says_how_to_install_it(path: Path) -> None:
    """Without the optional gRPC dependencies, the error is one line with the command that installs them."""
    code = "import sys; sys.modules['grpc'] = None; from weaveipam.cli import main; main()"
    command = [sys.executable, "-c", code, "grpc", "--listen", str(path)]
    ran = subprocess.run(command, capture_output=True, text=True, check=False)

    assert (ran.returncode, len(ran.stderr.splitlines())) == (1, 1)
    assert "pip install 'weaveipam[grpc]'" in ran.stderr
