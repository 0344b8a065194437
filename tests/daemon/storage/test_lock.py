"""Only one daemon can use a data directory or a name. These tests use real files and processes."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from weaveipam.daemon.storage.lock import DaemonLock
from weaveipam.errors import ConfigError

HOLD = """
import sys
from pathlib import Path
from weaveipam.daemon.storage.lock import DaemonLock

lock = DaemonLock.acquire(Path(sys.argv[1]), Path(sys.argv[2]))
lock.hold_name(sys.argv[3])
print("held", flush=True)
sys.stdin.read()
"""


def _lock(data_dir: Path, run_dir: Path, name: str) -> DaemonLock:
    """Locks a data directory and a name, as a daemon does when it starts."""
    lock = DaemonLock.acquire(data_dir, run_dir)
    try:
        lock.hold_name(name)
    except ConfigError:
        lock.close()
        raise
    return lock


def _holder(data_dir: Path, run_dir: Path, name: str) -> subprocess.Popen[str]:
    """Another process that holds the lock until it is killed."""
    process = subprocess.Popen(
        [sys.executable, "-c", HOLD, str(data_dir), str(run_dir), name],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(path for path in sys.path if path)},
    )
    assert process.stdout is not None
    assert process.stdout.readline() == "held\n"
    return process


def test_a_lock_makes_its_directories(tmp_path: Path) -> None:
    """The data directory is created for this user only, and the run directory too."""
    with _lock(tmp_path / "a" / "data", tmp_path / "run", "n1"):
        assert (tmp_path / "a" / "data").stat().st_mode & 0o077 == 0
        assert (tmp_path / "run").is_dir()


@pytest.mark.parametrize(
    ("data", "run", "name", "what"),
    [
        ("data", "run", "n2", "on the data directory"),
        ("data", "run2", "n2", "on the data directory"),
        ("link", "run", "n2", "on the data directory"),
        ("data2", "run", "n1", "under the name 'n1'"),
    ],
)
def test_nobody_runs_beside_a_holder(tmp_path: Path, data: str, run: str, name: str, what: str) -> None:
    """A locked data directory is rejected by any path and with any run directory, and so is a locked name."""
    (tmp_path / "link").symlink_to(tmp_path / "data")
    with (
        _lock(tmp_path / "data", tmp_path / "run", "n1"),
        pytest.raises(ConfigError, match=f"another daemon runs {what}.*process {os.getpid()},"),
    ):
        _lock(tmp_path / data, tmp_path / run, name)
    _lock(tmp_path / data, tmp_path / run, name).close()


def test_different_daemons_run_beside_each_other(tmp_path: Path) -> None:
    """Daemons with other directories and names can share the run directory."""
    with (
        _lock(tmp_path / "data1", tmp_path / "run", "n1"),
        _lock(tmp_path / "data2", tmp_path / "run", "n2"),
    ):
        pass


def test_a_refused_daemon_holds_nothing(tmp_path: Path) -> None:
    """A daemon that is refused for its name does not lock its data directory."""
    with _lock(tmp_path / "data1", tmp_path / "run", "n1"):
        with pytest.raises(ConfigError):
            _lock(tmp_path / "data2", tmp_path / "run", "n1")

        _lock(tmp_path / "data2", tmp_path / "run", "n2").close()


def test_a_deleted_data_directory_stays_locked(tmp_path: Path) -> None:
    """If the directory was deleted and created again, a second daemon still cannot use it."""
    with _lock(tmp_path / "data", tmp_path / "run", "n1"):
        shutil.rmtree(tmp_path / "data")

        with pytest.raises(ConfigError, match="another daemon runs on the data directory"):
            _lock(tmp_path / "data", tmp_path / "run", "n2")


def test_releasing_twice_does_no_harm(tmp_path: Path) -> None:
    """A lock that was released early is not released again at the end of its block."""
    with _lock(tmp_path / "data", tmp_path / "run", "n1") as lock:
        lock.close()
        again = _lock(tmp_path / "data", tmp_path / "run", "n1")

    with pytest.raises(ConfigError):
        _lock(tmp_path / "data", tmp_path / "run", "n1")
    again.close()


@pytest.mark.slow
def test_a_killed_daemon_leaves_no_lock(tmp_path: Path) -> None:
    """The error names the process that holds the lock, and `kill -9` frees the lock immediately."""
    other = _holder(tmp_path / "data", tmp_path / "run", "n1")
    with other:
        with pytest.raises(ConfigError, match=f"process {other.pid},"):
            _lock(tmp_path / "data", tmp_path / "run", "n1")

        other.kill()
        other.wait()

        _lock(tmp_path / "data", tmp_path / "run", "n1").close()


def test_a_directory_that_cannot_be_made_is_the_operators_fault(tmp_path: Path) -> None:
    """If a file is at the path of the directory, the error names it."""
    (tmp_path / "file").write_text("")

    with pytest.raises(ConfigError, match=f"cannot lock {tmp_path}/file/data: Not a directory"):
        _lock(tmp_path / "file" / "data", tmp_path / "run", "n1")
