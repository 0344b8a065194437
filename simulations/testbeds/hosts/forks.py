"""
A fork server that starts `weaveipam` processes quickly, because it has already imported all the modules.

Imports cost a daemon one second of CPU time, and a CLI command a third of that, and the tests start thousands
of both. A forked process has its own arguments, environment, working directory and standard streams, and runs
in the network namespace of the calling thread. However, it does not get a new interpreter. Variables such as
`PYTHONHASHSEED` therefore have no effect, and its startup time and memory usage are not representative.
"""

from __future__ import annotations

import atexit
import ctypes
import gc
import importlib
import io
import json
import os
import pkgutil
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import IO, Any, NoReturn

import weaveipam
from weaveipam.cli import main
from weaveipam.daemon.lazy_imports import lean_imports
from weaveipam.routing.lazy_imports import import_messages_only

_NETWORK = Path("/proc/thread-self/ns/net")
_CLONE_NEWNS = 0x20000
_REQUEST_BYTES_MAX = 1 << 20
_REPORT_BYTES = 32
"""The fixed size to which each report (a PID or an exit status) is padded, so that reads never mix two."""

_lock = threading.Lock()


class Forked:
    """A forked `weaveipam` process in its own session, with an interface like that of `subprocess.Popen`."""

    def __init__(
        self,
        arguments: Sequence[str | Path],
        streams: tuple[IO[Any], IO[Any], IO[Any]],
        environ: Mapping[str, str] = os.environ,
        directory: Path | None = None,
        mounts: str = "",
    ) -> None:
        """
        Starts the process, with `streams` as its stdin, stdout and stderr.

        If `mounts` has shell commands, the process gets a private mount namespace, in which they run first.
        """
        self.args = ["weaveipam", *map(str, arguments)]
        self.returncode: int | None = None
        self._read_lock = threading.Lock()
        self._reports, write_end = os.pipe()
        request = json.dumps([mounts, self.args, dict(environ), str(directory or Path.cwd())]).encode()
        with _lock, _NETWORK.open("rb") as network, os.fdopen(write_end, "wb") as reports:
            socket.send_fds(_server(), [request], [file.fileno() for file in (reports, network, *streams)])
        self.pid = self._read("pid")

    def poll(self) -> int | None:
        """Returns the exit status, or None if the process is still running."""
        with self._read_lock:
            if self.returncode is None and _is_readable(self._reports, 0):
                self.returncode = self._read("status")
                os.close(self._reports)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        """
        Waits until the process exits, and returns the exit status.

        Raises:
            subprocess.TimeoutExpired: the process is still running after `timeout` seconds.
        """
        if self.poll() is None:
            _is_readable(self._reports, timeout)
        status = self.poll()
        if status is None:
            raise subprocess.TimeoutExpired(self.args, timeout or 0)
        return status

    def send_signal(self, number: int, /) -> None:
        """Sends a signal, unless the process has exited."""
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        """Sends SIGTERM."""
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        """Sends SIGKILL."""
        self.send_signal(signal.SIGKILL)

    def _read(self, name: str) -> int:
        """Reads the next report from the pipe, and returns its `pid` or `status` field."""
        report = json.loads(os.read(self._reports, _REPORT_BYTES) or "{}")
        if name not in report:
            raise ChildProcessError("the server that forks weaveipam has failed; see its standard error")
        return int(report[name])


def start(
    arguments: Sequence[str | Path], log: Path, environ: Mapping[str, str] = os.environ, mounts: str = ""
) -> Forked:
    """Starts `weaveipam` with an empty stdin, and appends its stdout and stderr to a log file."""
    with Path(os.devnull).open("rb") as devnull, log.open("ab") as output:
        return Forked(arguments, (devnull, output, output), environ, mounts=mounts)


def run(
    *arguments: str | Path,
    typed: str = "",
    environ: Mapping[str, str] = os.environ,
    directory: Path | None = None,
    mounts: str = "",
    timeout_s: float = 120.0,
) -> subprocess.CompletedProcess[str]:
    """
    Runs a `weaveipam` command with `typed` as its stdin, and returns its exit status and output.

    Raises:
        subprocess.TimeoutExpired: the command did not exit in time, and was killed.
    """
    with (
        tempfile.TemporaryFile("w+") as stdin,
        tempfile.TemporaryFile("w+") as output,
        tempfile.TemporaryFile("w+") as errors,
    ):
        stdin.write(typed)
        stdin.seek(0)
        process = Forked(arguments, (stdin, output, errors), environ, directory, mounts)
        try:
            process.wait(timeout_s)
        finally:
            process.kill()
            status = process.wait()
        output.seek(0)
        errors.seek(0)
        return subprocess.CompletedProcess(process.args, status, output.read(), errors.read())


def _is_readable(descriptor: int, timeout_s: float | None) -> bool:
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(None if timeout_s is None else 1000 * timeout_s))


@cache
def _server() -> socket.socket:
    """Starts the fork server on first use, and returns its socket. Closing the socket stops the server."""
    client_end, server_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with server_end:
        command = [sys.executable, "-m", __name__]
        server = subprocess.Popen(
            command, stdin=server_end.fileno(), stdout=subprocess.DEVNULL, start_new_session=True
        )
    atexit.register(server.wait)
    atexit.register(client_end.close)
    return client_end


def _import_all() -> None:
    """Imports all `weaveipam` modules as its commands would, except for gRPC, which is not fork-safe."""
    import_messages_only()
    with lean_imports():
        importlib.import_module("weaveipam.daemon.main")
    for module in pkgutil.walk_packages(weaveipam.__path__, "weaveipam."):
        if not module.name.startswith(("weaveipam.__main__", "weaveipam.integrations.grpc.")):
            importlib.import_module(module.name)
    importlib.import_module("rich.table")
    gc.freeze()


def _serve() -> None:
    """Forks for each request. Returns only in a child process, which is then ready to run `weaveipam`."""
    # The thread that started this server may have been in a test's network namespace, so switch to the
    # namespace of the parent's main thread.
    _enter(os.open(f"/proc/{os.getppid()}/ns/net", os.O_RDONLY))
    with socket.socket(fileno=os.dup(0)) as requests:
        while True:
            # A request comes with five descriptors: the report pipe, the network namespace, and the three
            # streams.
            request, descriptors, _, _ = socket.recv_fds(requests, _REQUEST_BYTES_MAX, 5)
            if not request:
                sys.exit()
            if os.fork() == 0:
                break
            for descriptor in descriptors:
                os.close(descriptor)
            # Reap the children that have exited since the previous request.
            with suppress(ChildProcessError):
                while os.waitpid(-1, os.WNOHANG)[0]:
                    pass
    reports, network, *streams = descriptors
    if pid := os.fork():  # only a parent can get the exit status, so this process stays to report it
        _report(reports, status=os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
        os._exit(0)
    _enter(network)
    mounts, *settings = json.loads(request)
    if mounts:
        _mount_privately(mounts)
    _adopt_environment(streams, *settings)
    _report(reports, pid=os.getpid())
    os.close(reports)


def _report(reports: int, **numbers: int) -> None:
    with suppress(BrokenPipeError):  # the caller has exited
        os.write(reports, json.dumps(numbers).encode().ljust(_REPORT_BYTES))


def _enter(network: int) -> None:
    """Moves this process into the network namespace that a file descriptor refers to, and closes it."""
    is_other = os.fstat(network).st_ino != _NETWORK.stat().st_ino
    if is_other and ctypes.CDLL(None, use_errno=True).setns(network, 0) != 0:
        raise OSError(ctypes.get_errno(), f"setns: {os.strerror(ctypes.get_errno())}")
    os.close(network)


def _mount_privately(commands: str) -> None:
    """Moves this process into a new mount namespace, and runs shell commands there."""
    if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNS) != 0:
        raise OSError(ctypes.get_errno(), f"unshare: {os.strerror(ctypes.get_errno())}")
    subprocess.run(["sh", "-c", f"mount --make-rprivate / && ({commands})"], check=True)


def _adopt_environment(
    streams: list[int], arguments: list[str], environ: dict[str, str], directory: str
) -> None:
    """Sets up the session, streams, arguments, environment and directory of a newly started process."""
    os.setsid()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    raw_stdin = io.FileIO(0, closefd=False)
    raw_stdin.name = "<stdin>"
    sys.stdin = io.TextIOWrapper(io.BufferedReader(raw_stdin))
    sys.stdout = os.fdopen(1, "w", closefd=False)
    sys.stderr = os.fdopen(2, "w", buffering=1, errors="backslashreplace", closefd=False)
    sys.argv = arguments
    os.environ.clear()
    os.environ.update(environ)
    os.chdir(directory)


def _run_program() -> NoReturn:
    """
    Runs `weaveipam`, and exits without interpreter cleanup.

    Freeing all objects would write to, and so copy, every memory page that is shared with the server.
    """
    try:
        main()
    except SystemExit as exit_request:
        if not isinstance(exit_request.code, int):
            raise
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(exit_request.code)
    sys.exit()


if __name__ == "__main__":
    _import_all()
    _serve()
    _run_program()
