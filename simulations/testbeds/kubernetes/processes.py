"""
Processes that outlive the command that started them, and are ended by their process id.

Each is recorded in a file with the time of its start, so that a later command can end it, and never ends
another process that got the same id since.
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
Environment variables of a cluster's programs, in addition to `PASSED_ON`.

A kubelet looks for the credentials of registries: in the home directory, and at a cloud's metadata service
unless that is disabled.
"""

PASSED_ON = ("PATH", "PYTHONPATH", ASSETS)


class Process(NamedTuple):
    """One process, distinguished from later ones with the same id."""

    pid: int
    started_ticks: int
    """When it started, in clock ticks since the machine booted."""

    @property
    def runs(self) -> bool:
        """Whether it is still running."""
        return identify(self.pid) == self


def identify(pid: int) -> Process | None:
    """The process that has this id now; None if there is none, or only its exit status is left."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return None
    return None if fields[0] in {"Z", "X"} else Process(pid, int(fields[19]))


class Usage(NamedTuple):
    """Resources that a process uses."""

    cpu_s: float
    """Processor time since it started."""
    memory_bytes: int
    """Resident memory."""


def resources(pid: int) -> Usage:
    """
    Resources that a process uses.

    Raises:
        OSError: it has ended.
    """
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    ticks = int(fields[11]) + int(fields[12])
    return Usage(ticks / os.sysconf("SC_CLK_TCK"), pages * os.sysconf("SC_PAGE_SIZE"))


def spawn(command: list[str], log: Path) -> int:
    """
    Starts a program in a session of its own and returns its process id; its output is appended to `log`.

    The program belongs to the namespaces of the calling thread.
    """
    log.parent.mkdir(parents=True, exist_ok=True)
    environment = ENVIRONMENT | {name: os.environ[name] for name in PASSED_ON if name in os.environ}
    with log.open("ab") as output:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=environment,
            start_new_session=True,
        )
    process.returncode = 0  # so `subprocess` leaves it to `wait_ended`, and does not warn that it runs
    return process.pid


def wait_ended(pid: int, timeout_s: float) -> bool:
    """Whether a process has ended within the time."""
    try:
        descriptor = open_process(pid)
    except ProcessLookupError:
        return True
    try:
        ended = bool(select.select([descriptor], [], [], timeout_s)[0])
    finally:
        os.close(descriptor)
    with suppress(ChildProcessError):  # started by another command
        os.waitpid(pid, os.WNOHANG)
    return ended


class Records:
    """The processes of one directory, by name."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def add(self, name: str, pid: int) -> None:
        """Records a process that has just been started."""
        self._directory.mkdir(parents=True, exist_ok=True)
        process = identify(pid)
        if process is not None:
            (self._directory / name).write_text(f"{process.pid} {process.started_ticks}\n")

    def names(self) -> list[str]:
        """Every recorded name that has not been ended since, sorted."""
        return sorted(path.name for path in self._directory.glob("*"))

    def pid(self, name: str) -> int | None:
        """The id of a process that runs; None if it does not."""
        try:
            pid, started_ticks = map(int, (self._directory / name).read_text().split())
        except (FileNotFoundError, ValueError):
            return None
        return pid if Process(pid, started_ticks).runs else None

    def end(
        self, names: Iterable[str], number: signal.Signals = signal.SIGTERM, wait_s: float = 10.0
    ) -> None:
        """Sends a signal to each, waits for all, and kills those that do not end in time."""
        running = {name: pid for name in names if (pid := self.pid(name)) is not None}
        for pid in running.values():
            with suppress(ProcessLookupError):
                os.kill(pid, number)
        for name, pid in running.items():
            if not wait_ended(pid, wait_s):
                os.kill(pid, signal.SIGKILL)
                wait_ended(pid, wait_s)
            (self._directory / name).unlink(missing_ok=True)
