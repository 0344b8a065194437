"""
Runs real daemons as child processes, and lets tests query, stop and restart them.

Each daemon has one directory for its data, sockets and log. This module only signals processes that it has
started itself.
"""

from __future__ import annotations

import http.client
import json
import os
import resource
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar, TypeAlias

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.place import Place, within
from simulations.testbeds.waiting import WaitTimeoutError, wait_until

WEAVEIPAM = (sys.executable, "-m", "weaveipam")
"""The command line that runs `weaveipam` with the current interpreter."""

Process: TypeAlias = subprocess.Popen[bytes] | forks.Forked

READY_TIMEOUT_S = 60.0
"""Seconds to wait for `/readyz` to succeed after a start. Startup takes about a second on a slow machine."""

_LOG_TAIL_LINES = 25


class DaemonError(Exception):
    """A daemon did not behave as expected. The message ends with the last lines of its log."""


class HttpError(Exception):
    """A daemon responded with an HTTP error status."""

    def __init__(self, status: int, problem: Any) -> None:
        super().__init__(f"HTTP {status}: {problem}")
        self.status = status
        self.problem = problem
        """The response body: a problem document (RFC 9457) as a dict, or plain text."""


class _UnixConnection(http.client.HTTPConnection):
    """An HTTP connection over a Unix socket."""

    def __init__(self, path: Path, timeout_s: float) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))


def http_request(
    path: Path, method: str, target: str, body: Mapping[str, Any] | None = None, timeout_s: float = 15.0
) -> Any:
    """
    Sends a request to a daemon's Unix socket, and returns the response body as decoded JSON or as text.

    Raises:
        HttpError: the response has a status of 400 or higher.
        OSError: no daemon is listening on the socket.
    """
    connection = _UnixConnection(path, timeout_s)
    try:
        payload = None if body is None else json.dumps(body).encode()
        headers = {} if body is None else {"Content-Type": "application/json"}
        connection.request(method, target, payload, headers)
        response = connection.getresponse()
        content = response.read()
    finally:
        connection.close()
    is_json = "json" in response.headers.get_content_type()
    decoded = json.loads(content) if is_json and content else content.decode()
    if response.status >= http.HTTPStatus.BAD_REQUEST:
        raise HttpError(response.status, decoded)
    return decoded


@dataclass(frozen=True, slots=True, kw_only=True)
class DaemonPlan:
    """The settings with which one daemon is started."""

    name: str
    directory: Path
    """
    The daemon's directory, which is created if necessary.

    Its path can be at most 90 bytes long, because Unix socket paths are limited to 107.
    """
    place: Place
    join: tuple[str, ...] = ()
    seeds: tuple[str, ...] = ()
    consensus: int = 0
    """
    The number of daemons that form the cluster, as an alternative to `seeds`.

    It is 0 if `seeds` is used, or if the daemon only joins.
    """
    pools: tuple[str, ...] = ()
    """The pool definitions, each in the form `NAME=RANGE[,RANGE...]`."""
    preset: str = "test"
    keyring: Path | None = None
    """The file with the encryption keys, or None to leave gossip unencrypted."""
    has_default_key: bool = False
    """Whether a daemon without `keyring` generates a key or waits for one, as it does by default."""
    config: Path | None = None
    """An optional configuration file for all other settings."""

    def command(self) -> list[str]:
        """Returns the command line that starts the daemon."""
        options = {
            "--name": self.name,
            "--data-dir": str(self.directory / "data"),
            "--socket": str(self.directory / "api.sock"),
            "--bind": self.place.bind,
            "--preset": self.preset,
            "--log-format": "json",
        }
        if self.place.advertise:
            options["--advertise"] = self.place.advertise
        if self.seeds:
            options["--init"] = "seeds=" + ",".join(self.seeds)
        if self.consensus:
            options["--init"] = f"consensus={self.consensus}"
        if self.keyring is not None:
            options["--keyring"] = str(self.keyring)
        if self.config is not None:
            options["--config"] = str(self.config)
        command = [
            *WEAVEIPAM,
            "agent",
            *(() if self.keyring or self.has_default_key else ("--no-create-key",)),
        ]
        for option, value in options.items():
            command += [option, value]
        for endpoint in self.join:
            command += ["--join", endpoint]
        for pool in self.pools:
            command += ["--pool", pool]
        return command


class Daemon(Closable):
    """A daemon that runs as a child process. Closing this object stops the process."""

    is_forked: ClassVar[bool] = False
    """
    Whether to start processes through the fork server in `forks`. Tests enable it, but benchmarks must not.
    """

    def __init__(self, plan: DaemonPlan) -> None:
        self.plan = plan
        self.name = plan.name
        self.socket = plan.directory / "api.sock"
        self.cni_socket = plan.directory / "cni.sock"
        self.log = plan.directory / "agent.log"
        self._process: Process | None = None

    @property
    def pid(self) -> int | None:
        """The PID of the daemon, or None if it is not running."""
        return self._process.pid if self._process is not None and self._process.poll() is None else None

    @property
    def cpu_s(self) -> float:
        """The CPU time that the running process has used so far, in seconds."""
        return cpu_s(self.pid)

    @property
    def rss_bytes(self) -> int:
        """The resident memory of the running process, in bytes."""
        return int(Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * resource.getpagesize()

    def start(self) -> None:
        """Starts the daemon without waiting for it to become ready. Its output is appended to `log`."""
        assert self.pid is None, f"{self.name} is already running"
        self.plan.directory.mkdir(parents=True, exist_ok=True)
        self._process = self._spawn()

    def _spawn(self) -> Process:
        return self.launch(self.plan.command(), self.log)

    def launch(self, command: Sequence[str], log: Path) -> Process:
        """Starts a command in the daemon's network namespace, and appends its output to a log file."""
        environ = clean_environ()

        def start_here() -> Process:
            if self.is_forked and tuple(command[: len(WEAVEIPAM)]) == WEAVEIPAM:
                return forks.start(command[len(WEAVEIPAM) :], log, environ)
            with log.open("ab") as output:
                # Use a new session, so that Ctrl-C reaches only us, and we can stop the child cleanly.
                return subprocess.Popen(
                    command,
                    env=environ,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=subprocess.STDOUT,
                    start_new_session=True,
                )

        return within(self.plan.place.namespace, start_here)

    def ask(self, method: str, target: str, body: Mapping[str, Any] | None = None) -> Any:
        """Sends an HTTP request to the daemon, and returns the response body. See `http_request`."""
        return http_request(self.socket, method, target, body)

    def wait_ready(self, timeout_s: float = READY_TIMEOUT_S) -> None:
        """
        Waits until the daemon reports that it is ready to allocate.

        Raises:
            DaemonError: the daemon exited, or was not ready in time. The message includes its last response.
        """
        self.wait(lambda: self.ask("GET", "/readyz") is not None, "ready", timeout_s)

    def wait(self, condition: Callable[[], object], what: str, timeout_s: float = READY_TIMEOUT_S) -> None:
        """
        Polls a condition until it is true. HTTP errors and connection errors count as false.

        Raises:
            DaemonError: the daemon exited, or time ran out. The message describes the condition as `what`.
        """

        def probe() -> object:
            self.assert_running()
            return condition()

        try:
            wait_until(probe, what, ignoring=(HttpError, OSError), timeout_s=timeout_s, pause_s=0.05)
        except WaitTimeoutError as error:
            raise self._failure(f"not {what} after {timeout_s:g} s ({error.last or 'false'})") from None

    def assert_running(self) -> None:
        """
        Checks that the daemon is running.

        Raises:
            DaemonError: the daemon has exited, or was never started.
        """
        if self._process is None:
            raise self._failure("was not started")
        status = self._process.poll()
        if status is not None:
            raise self._failure(f"has exited with status {status}")

    def kill(self) -> None:
        """Kills the daemon with SIGKILL, and waits until it has exited."""
        assert self._process is not None
        self._process.kill()
        self._process.wait()

    def send_sigterm(self) -> None:
        """Sends SIGTERM if the daemon is running, without waiting for it to exit."""
        if self._process is not None and self._process.poll() is None:
            self._process.send_signal(signal.SIGTERM)

    def terminate(self, timeout_s: float = 10.0) -> int:
        """
        Sends SIGTERM, waits for the daemon to exit, and returns its exit status.

        Raises:
            DaemonError: the daemon did not exit in time, and was killed.
        """
        assert self._process is not None
        self.send_sigterm()
        try:
            return self._process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            self.kill()
            raise self._failure(f"did not exit within {timeout_s:g} s of SIGTERM") from None

    def wait_for_exit(self, timeout_s: float = 10.0) -> int:
        """
        Waits until the daemon exits on its own, and returns its exit status.

        Raises:
            DaemonError: the daemon did not exit in time, and is still running.
        """
        assert self._process is not None
        try:
            return self._process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            raise self._failure(f"did not exit on its own within {timeout_s:g} s") from None

    def close(self) -> None:
        """Stops the daemon if it is running, by force if necessary. Safe to call more than once."""
        if self.pid is not None:
            try:
                self.terminate()
            except DaemonError as error:
                print(error, file=sys.stderr)

    def log_tail(self, lines: int = _LOG_TAIL_LINES) -> str:
        """Returns the last lines of the daemon's log."""
        text = self.log.read_text(errors="replace") if self.log.exists() else ""
        return "\n".join(text.splitlines()[-lines:])

    def _failure(self, what: str) -> DaemonError:
        return DaemonError(f"{self.name} {what}; the end of {self.log}:\n{self.log_tail()}")


def clean_environ() -> dict[str, str]:
    """Returns this process's environment without the variables that would configure weaveipam."""
    return {name: value for name, value in os.environ.items() if not name.startswith("WEAVEIPAM_")}


def cpu_s(pid: int | None) -> float:
    """Returns the CPU time that a running process and its exited children have used, in seconds."""
    # These are the fields cutime and cstime in proc_pid_stat(5), which count only in steps of 10 ms.
    children = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
    assert pid is not None
    clock = ~pid << 3 | 2  # the ID that clock_getcpuclockid(3) returns on Linux
    return time.clock_gettime(clock) + sum(map(int, children)) / os.sysconf("SC_CLK_TCK")


def memory_bytes(pid: int, name: str = "VmRSS") -> int:
    """Returns one of the memory sizes in proc_pid_status(5)."""
    return int(Path(f"/proc/{pid}/status").read_text().partition(f"{name}:")[2].split()[0]) << 10
