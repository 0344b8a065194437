"""
Test hosts that run a real dockerd, either alone or with a weaveipam daemon and its Docker IPAM driver.

Each host has its own network, mount and PID namespaces, its own /run and /var/lib, and its own containerd.
Nothing in this module uses the sockets of a Docker installation that already runs on the machine.
"""

from __future__ import annotations

import io
import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from simulations.testbeds import debian
from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.processes import READY_TIMEOUT_S, WEAVEIPAM, Daemon, Process
from simulations.testbeds.kubernetes import cgroups
from simulations.testbeds.kubernetes.node_namespaces import (
    CLONE_NEWNS,
    CLONE_NEWPID,
    in_network,
    in_node,
)
from simulations.testbeds.kubernetes.processes import Records, spawn
from simulations.testbeds.kubernetes.programs import find, program
from simulations.testbeds.waiting import WaitTimeoutError, wait_until

IMAGE = "busybox"
PROGRAMS = {"dockerd": "docker.io", "busybox": "busybox-static", "containerd": "containerd", "runc": "runc"}
"""The binaries that a host requires, each mapped to its Debian package."""
NEW_DOCKERD = "dockerd-testing"
"""The file name under which `install` saves the dockerd from Debian testing."""
_NEW_RUNC = Path("runc-testing", "runc")
"""The runc for `NEW_DOCKERD`, relative to its directory. The subdirectory hides it from other runtimes."""

_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
"""
The start of `PATH`. The distribution's binaries come first, because a newer client may reject its dockerd.
"""
DOCKERD, CONTAINERD = "dockerd", "containerd"
_INIT = "init"
_COMMAND_TIMEOUT_S = 2 * READY_TIMEOUT_S
_CONTAINERD_CONFIG = """
version = 2
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
"""
_BOOT = """
mount --make-rprivate /
mount -t proc proc /proc
mount --bind "$1/run" /run
mount --bind "$1/lib" /var/lib
mount --bind "$1/etc" /etc/docker
echo 1000000 > /run/keys  # dockerd would raise a lower limit for the whole machine
mount --bind /run/keys /proc/sys/kernel/keys/root_maxkeys
touch /run/booted
trap '' CHLD
exec sleep infinity
"""
"""
The script for a host's init process.

When it exits, the kernel kills the host's other processes. The host's mounts disappear with them.
"""


class DockerError(Exception):
    """A command failed, or a process did not start. The message includes its output."""


def why_no_docker() -> str | None:
    """Returns a message that lists the missing Debian packages, or None if everything is installed."""
    missing = [package for name, package in PROGRAMS.items() if find(name) is None]
    return f"needs apt-get install {' '.join(missing)}" if missing else None


def install(directory: Path) -> None:
    """
    Downloads dockerd and runc from Debian testing (40 MB), and saves them in a directory.

    The two must match, because Docker 29 requests a time namespace, which runc 1.1 rejects.

    Raises:
        OSError: the download failed, or a binary does not run on this machine.
    """
    with tempfile.TemporaryDirectory() as folder:
        debian.unpack(debian.TESTING, ["docker.io"], Path(folder))
        path = Path(folder, "usr", "sbin", DOCKERD)
        debian.require_runnable(path)
        shutil.copy(path, directory / NEW_DOCKERD)
    debian.install_with_libraries(debian.TESTING, "runc", "usr/bin/runc", directory / _NEW_RUNC.parent)


def find_runc(dockerd: str) -> str | None:
    """Returns the path of the runc for `DOCKERD` or `NEW_DOCKERD`, or None if either binary is missing."""
    path = find(dockerd)
    if path is None:
        return None
    if dockerd == NEW_DOCKERD:
        return shutil.which(Path(path).parent / _NEW_RUNC)
    return find("runc")


class DriverProcess(Closable):
    """The `weaveipam docker` process for one daemon. Its Docker paths are under `run` instead of /run."""

    def __init__(self, daemon: Daemon, run: Path) -> None:
        self.socket = run / "docker" / "plugins" / "weaveipam.sock"
        self.log = daemon.plan.directory / "driver.log"
        self.command = [*WEAVEIPAM, "docker", f"--socket={daemon.socket}", f"--listen={self.socket}"]
        self.command.append("--no-require-mac")  # as in the systemd unit
        self.command += [f"--docker-socket={run}/docker.sock", f"--docker-pidfile={run}/docker.pid"]
        self._daemon = daemon
        self._process: Process | None = None

    def start(self, interval_s: int = 3600) -> None:
        """
        Starts the driver with an empty log, and waits until it is listening.

        The default interval is so long that no periodic garbage collection happens during a test.
        """
        self.log.write_text("")
        self._process = self._daemon.launch([*self.command, f"--interval={interval_s}"], self.log)
        self.wait_for("docker-listening")

    def events(self, name: str) -> list[dict[str, Any]]:
        """Returns the driver's log entries with the given event name."""
        lines = self.log.read_text().split("\n")[:-1]
        return [json.loads(line) for line in lines if f'"event": "{name}"' in line]

    def wait_for(self, event: str) -> None:
        """Waits until the driver has logged an event. Raises `DockerError` if it exits or time runs out."""
        process = self._process
        assert process is not None
        _wait(lambda: bool(self.events(event)) or process.poll() is not None, f"no {event}", self.log)
        if process.poll() is not None:
            raise DockerError(f"the driver has exited:\n{self.log.read_text()}")

    def stop(self) -> int | None:
        """Stops the driver with SIGTERM. Returns its exit status, or None if it was not running."""
        process, self._process = self._process, None
        if process is None or process.poll() is not None:
            return None
        process.send_signal(signal.SIGTERM)
        return process.wait()

    def close(self) -> None:
        """Kills the driver with SIGKILL, if it is running."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None


class Engine(Closable):
    """A host that runs dockerd in a named network namespace. It is powered off until `boot` is called."""

    def __init__(self, namespace: str, directory: Path) -> None:
        self.directory = directory
        self.environ: dict[str, str] = {}
        """Extra environment variables for the commands that run on the host."""
        self.dockerd = DOCKERD
        """The name of the binary that `start_dockerd` starts."""
        self._namespace = namespace
        self._url = f"unix://{self.directory}/run/docker.sock"
        self._records = Records(self.directory / "processes")
        self._log = self.directory / "dockerd.log"

    def boot(self) -> None:
        """Creates the host's mount and PID namespaces with an empty /run, but does not start Docker."""
        for name in ("run", "lib", "etc"):
            (self.directory / name).mkdir(parents=True, exist_ok=True)
        cgroups.create(self._namespace)
        command = [program("bash"), "-ec", _BOOT, "boot", str(self.directory)]
        path = Path("/run/netns", self._namespace)
        self._records.add(
            _INIT, in_network(path, lambda: spawn(command, self._log), CLONE_NEWPID | CLONE_NEWNS)
        )
        _wait((self.directory / "run" / "booted").exists, "the host has not booted", self._log)

    def start_dockerd(self, *options: str, storage: str = "vfs") -> None:
        """Starts containerd and dockerd unless they are running, and waits until dockerd responds."""
        config, runtime = self.directory / "containerd.toml", self.directory / "run" / "containerd.sock"
        config.write_text(_CONTAINERD_CONFIG)
        runc, containerd = find_runc(self.dockerd), program(CONTAINERD)
        assert runc is not None, f"there is no runc for {self.dockerd}"
        env = [program("env")]
        if self.dockerd == NEW_DOCKERD:
            # runc and containerd's shim are looked up on PATH, where the machine has older ones.
            env.append(f"PATH={Path(runc).parent}:{Path(containerd).parent}:{os.environ['PATH']}")
        self._launch(CONTAINERD, [*env, containerd, f"--config={config}", f"--address={runtime}"])
        # Wait for containerd, as systemd does. If dockerd starts first, it reports its old containers as
        # running, but without their networks.
        _wait(lambda: _is_listening(runtime), "no response from containerd", self._log)
        command = [
            program(self.dockerd),
            f"--host={self._url}",
            f"--cgroup-parent=/{self._namespace}",
            *options,
        ]
        command += [f"--storage-driver={storage}", "--bridge=none", "--iptables=false", "--ip-forward=false"]
        command += ["--exec-opt=native.cgroupdriver=cgroupfs", f"--containerd={runtime}"]
        # Docker 29 rejects older clients by default.
        self._launch(DOCKERD, [*env, "DOCKER_MIN_API_VERSION=1.24", *command, "--ip6tables=false"])
        _wait(lambda: self._run(["docker", "version"]).returncode == 0, "no response from dockerd", self._log)

    def end(self, name: str, number: signal.Signals = signal.SIGKILL) -> None:
        """Sends a signal to `DOCKERD` or `CONTAINERD`, and waits for the process to exit."""
        self._records.end([name], number, READY_TIMEOUT_S)

    def docker(self, arguments: str, timeout_s: float = _COMMAND_TIMEOUT_S) -> str:
        """Runs `docker` with shell-style arguments, and returns its output. Raises `DockerError`."""
        return self.run(["docker", *shlex.split(arguments)], timeout_s)

    def run(self, command: Sequence[str], timeout_s: float = _COMMAND_TIMEOUT_S) -> str:
        """Runs a command on the host in `directory`, and returns its output. Raises `DockerError`."""
        result = self._run(command, timeout_s)
        if result.returncode != 0:
            raise DockerError(f"{shlex.join(command)}: {result.stdout}{result.stderr}")
        return result.stdout.strip()

    def close(self) -> None:
        """Simulates a power failure: all processes are killed and /run is lost, but the disk survives."""
        # Kill init last, because it cannot exit until the other processes in its PID namespace are reaped.
        self._records.end([DOCKERD, CONTAINERD], signal.SIGKILL)
        self._records.end([_INIT], signal.SIGKILL)
        cgroups.remove(self._namespace)
        shutil.rmtree(self.directory / "run", ignore_errors=True)

    def _launch(self, name: str, command: list[str]) -> None:
        if self._records.pid(name) is None:
            self._records.add(name, in_node(self._init_pid(), lambda: spawn(command, self._log)))

    def _init_pid(self) -> int:
        pid = self._records.pid(_INIT)
        assert pid is not None, f"{self._namespace} has no power"
        return pid

    def _run(
        self, command: Sequence[str], timeout_s: float = _COMMAND_TIMEOUT_S
    ) -> subprocess.CompletedProcess[str]:
        environ = {
            "PATH": f"{_PATH}:{os.environ['PATH']}",
            "HOME": str(self.directory),
            "DOCKER_HOST": self._url,
            **self.environ,
        }
        return in_node(
            self._init_pid(),
            lambda: subprocess.run(
                command,
                check=False,
                capture_output=True,
                text=True,
                env=environ,
                cwd=self.directory,
                timeout=timeout_s,
            ),
        )


class DockerHost(Engine):
    """A Docker host in the network namespace of a weaveipam daemon. It is powered off until `boot`."""

    def __init__(self, daemon: Daemon) -> None:
        assert daemon.plan.place.namespace is not None
        super().__init__(daemon.plan.place.namespace, daemon.plan.directory)
        self.environ["WEAVEIPAM_SOCKET"] = str(daemon.socket)
        self.daemon = daemon
        self.driver = DriverProcess(daemon, self.directory / "run")

    def import_image(self) -> None:
        """Builds `IMAGE` from the machine's static busybox. Its default command only sleeps."""
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w", dereference=True) as tar:
            tar.add(program("busybox"), "bin/busybox")
            for name in ("ip", "ping", "sleep"):
                link = tarfile.TarInfo(f"bin/{name}")
                link.type, link.linkname = tarfile.SYMTYPE, "busybox"
                tar.addfile(link)
        file = self.directory / "image.tar"
        file.write_bytes(archive.getvalue())
        self.docker(f"""import -c 'CMD ["sleep", "86400"]' {file} {IMAGE}""")

    def addresses(self, network: str) -> dict[str, list[str]]:
        """Returns the addresses of a network's running containers, keyed by name. IPv4 comes first."""
        (document,) = json.loads(self.docker(f"network inspect {network}"))
        return {
            container["Name"]: [
                text.split("/")[0] for text in (container["IPv4Address"], container["IPv6Address"]) if text
            ]
            for container in document["Containers"].values()
        }

    def close(self) -> None:
        """Simulates a power failure, which also kills the daemon and the driver."""
        self.driver.close()
        if self.daemon.pid is not None:
            self.daemon.kill()
        super().close()


def _is_listening(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX) as client:
        return client.connect_ex(str(path)) == 0


def _wait(condition: Callable[[], bool], what: str, log: Path) -> None:
    """Polls a condition until it is true. On timeout, raises `DockerError` with `what` and the log's end."""
    try:
        wait_until(condition, timeout_s=READY_TIMEOUT_S, pause_s=0.1)
    except WaitTimeoutError as error:
        log_tail = log.read_text()[-2000:]
        raise DockerError(f"{what} after {READY_TIMEOUT_S:g} s; {log} ends with:\n{log_tail}") from error


if __name__ == "__main__":
    try:
        install(Path(sys.argv[1]))
    except OSError as error:
        sys.exit(f"dockerd from Debian testing is not installed, so its tests are skipped: {error}")
