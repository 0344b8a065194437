"""
Manages background processes that outlive the command that started them.

Each process is recorded in a PID file together with its start time. A later command can therefore stop it,
without the risk of killing an unrelated process that has reused the PID.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from simulations.testbeds.kubernetes.node_namespaces import open_process
from simulations.testbeds.kubernetes.programs import ASSETS

ENVIRONMENT = {
    "AWS_EC2_METADATA_DISABLED": "true",
    "HOME": "/var/lib",
    "LANG": "C.UTF-8",
}
"""
The environment of a cluster's processes, in addition to the variables in `INHERITED_VARIABLES`.

These values keep the kubelet from finding the machine's registry credentials, which it would look for in the
home directory and at the cloud's metadata service.
"""

INHERITED_VARIABLES = ("GOGC", "PATH", "PYTHONPATH", ASSETS)
"""The environment variables that a cluster's processes inherit."""


class Process(NamedTuple):
    """The identity of a process. The start time distinguishes it from later processes with the same PID."""

    pid: int
    started_ticks: int
    """The start time, in clock ticks since the machine booted."""

    @property
    def runs(self) -> bool:
        """Whether the process is still running."""
        return identify(self.pid) == self


def identify(pid: int) -> Process | None:
    """Returns the process that currently has a PID, or None if there is none or it is a zombie."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return None
    # The fields after the command name start with the state, and the start time is at index 19.
    return None if fields[0] in {"Z", "X"} else Process(pid, int(fields[19]))


class Usage(NamedTuple):
    """The resource usage of a process."""

    cpu_s: float
    """The CPU time used since the process started, in seconds."""
    memory_bytes: int
    """The resident set size."""


def resources(pid: int) -> Usage:
    """
    Returns the resource usage of a process.

    Raises:
        OSError: the process has exited.
    """
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    # These are the fields utime and stime in proc_pid_stat(5).
    ticks = int(fields[11]) + int(fields[12])
    return Usage(ticks / os.sysconf("SC_CLK_TCK"), pages * os.sysconf("SC_PAGE_SIZE"))


def spawn(command: list[str], log: Path) -> int:
    """
    Starts a command in a new session with its output appended to `log`, and returns its PID.

    The process inherits the namespaces of the calling thread.
    """
    log.parent.mkdir(parents=True, exist_ok=True)
    environment = ENVIRONMENT | {name: os.environ[name] for name in INHERITED_VARIABLES if name in os.environ}
    with log.open("ab") as output:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=environment,
            start_new_session=True,
        )
    process.returncode = 0  # so that `subprocess` does not warn, and leaves reaping to `wait_for_exit`
    return process.pid


def wait_for_exit(pid: int, timeout_s: float) -> bool:
    """Waits for a process to exit, and returns whether it did so before the timeout."""
    try:
        descriptor = open_process(pid)
    except ProcessLookupError:
        return True
    try:
        ended = bool(select.select([descriptor], [], [], timeout_s)[0])
    finally:
        os.close(descriptor)
    with suppress(ChildProcessError):  # another command started it, so we cannot reap it
        os.waitpid(pid, os.WNOHANG)
    return ended


class Records:
    """A directory of PID files, one for each named process."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def add(self, name: str, pid: int) -> None:
        """Records a process that has just been started."""
        self._directory.mkdir(parents=True, exist_ok=True)
        process = identify(pid)
        if process is not None:
            (self._directory / name).write_text(f"{process.pid} {process.started_ticks}\n")

    def names(self) -> list[str]:
        """Returns the sorted names of all processes that have a PID file."""
        return sorted(path.name for path in self._directory.glob("*"))

    def pid(self, name: str) -> int | None:
        """Returns the PID of a named process, or None if it is not running."""
        try:
            pid, started_ticks = map(int, (self._directory / name).read_text().split())
        except (FileNotFoundError, ValueError):
            return None
        return pid if Process(pid, started_ticks).runs else None

    def end(
        self, names: Iterable[str], number: signal.Signals = signal.SIGTERM, wait_s: float = 10.0
    ) -> None:
        """Signals the named processes, waits for them, and kills any that do not exit within `wait_s`."""
        running = {name: pid for name in names if (pid := self.pid(name)) is not None}
        for pid in running.values():
            with suppress(ProcessLookupError):
                os.kill(pid, number)
        for name, pid in running.items():
            if not wait_for_exit(pid, wait_s):
                os.kill(pid, signal.SIGKILL)
                wait_for_exit(pid, wait_s)
            (self._directory / name).unlink(missing_ok=True)
