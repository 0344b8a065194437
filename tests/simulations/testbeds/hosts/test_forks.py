"""Forked `weaveipam` processes behave like those started in a new interpreter."""

from __future__ import annotations

import signal
import subprocess
from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.namespaces import Lab, processes_in, why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.processes import WEAVEIPAM

pytestmark = pytest.mark.slow


def start_waiting(directory: Path) -> forks.Forked:
    """Starts a command that waits for a daemon, which never comes."""
    words = ["status", "--wait", "--timeout=600", f"--socket={directory}/none.sock"]
    return forks.start(words, directory / "log")


@pytest.mark.parametrize("words", [["--version"], ["status"], ["statu"]], ids=" ".join)
def test_a_command_has_the_same_result(words: list[str], tmp_path: Path) -> None:
    """A forked command has the same exit status and output, given the same environment and directory."""
    environ = {"WEAVEIPAM_SOCKET": "none.sock"}
    (tmp_path / "none.sock").touch()
    new = subprocess.run(
        [*WEAVEIPAM, *words], env=environ, cwd=tmp_path, capture_output=True, text=True, check=False
    )
    forked = forks.run(*words, environ=environ, directory=tmp_path)

    assert (new.returncode, new.stdout, new.stderr) == (forked.returncode, forked.stdout, forked.stderr)


def test_a_killed_process_has_the_status_of_its_signal(tmp_path: Path) -> None:
    """A forked process has no exit status while it runs, and that of the signal once it is killed."""
    process = start_waiting(tmp_path)
    try:
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(0)
    finally:
        process.kill()

    assert -signal.SIGKILL == process.wait() == process.poll()


@pytest.mark.root
@pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}")
def test_a_process_is_in_the_namespace_of_its_caller(tmp_path: Path) -> None:
    """A forked process runs in its caller's namespace. The fork server does not, so it outlives it."""
    with Lab() as lab:
        process = within(lab.switch, lambda: start_waiting(tmp_path))
        assert [process.pid] == processes_in([lab.switch])

    assert -signal.SIGKILL == process.wait()
    assert 0 == forks.run("--version").returncode
