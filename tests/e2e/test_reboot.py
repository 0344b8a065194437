"""The host of a real daemon reboots, or only seems to. The daemon's mount namespace shows a boot ID."""

from __future__ import annotations

import os
import subprocess
import uuid
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from simulations.testbeds.hosts.cluster import HostRuntime, ResponseLog
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.hosts.relay import Relay

pytestmark = [pytest.mark.slow, pytest.mark.root]

BOOT_ID = "/proc/sys/kernel/random/boot_id"


@dataclass(frozen=True, slots=True, kw_only=True)
class RebootedPlan(DaemonPlan):
    """A daemon with its sockets on a tmpfs, as in /run."""

    boot: Path | None
    """The file that is mounted over the kernel's boot ID, as in a container."""

    def command(self) -> list[str]:
        """The command line. The process keeps its ID."""
        command = [*DaemonPlan.command(self), "--socket", str(self.directory / "run" / "api.sock")]
        if self.boot is None:
            return command
        script = f'mount --bind "$0" {BOOT_ID} && exec "$@"'
        return ["unshare", "--mount", "--propagation", "slave", "sh", "-c", script, str(self.boot), *command]


class Host:
    """A daemon, and a runtime whose namespaces exist only if the test creates them."""

    def __init__(self, plan: RebootedPlan, program: Path) -> None:
        self.plan, self.run = plan, plan.directory / "run"
        self.daemon = Daemon(plan)
        self.runtime = HostRuntime(program, self.run / "cni.sock", None, ResponseLog())

    def restart(self, boot: Path | None) -> None:
        """Starts a new daemon, which sees the boot ID in this file, or the kernel's."""
        self.daemon.close()
        self.daemon = Daemon(replace(self.plan, boot=boot))
        self.daemon.socket = self.run / "api.sock"
        self.daemon.start()
        self.daemon.wait_ready()

    def containers(self) -> list[str]:
        """The containers and other keys that have addresses."""
        return sorted(it["key"].split("/")[-2:][0] for it in self.daemon.ask("GET", "/v1/allocations"))


@pytest.fixture
def host(tmp_path: Path, relay: Relay, program: Path) -> Iterator[Host]:
    """A host whose daemon has not started yet."""
    place, pools = relay.place("a"), ("pods=10.32.0.0/24",)
    plan = RebootedPlan(name="a", directory=tmp_path, place=place, seeds=("a",), pools=pools, boot=None)
    made = Host(plan, program)
    subprocess.run(["mount", "--mkdir", "-t", "tmpfs", "none", made.run], check=True)
    yield made
    made.daemon.close()
    subprocess.run(["umount", made.run], check=True)


@pytest.fixture
def running() -> Iterator[str]:
    """The name of a container that has a network namespace."""
    name = f"running-{os.getpid()}"
    subprocess.run(["ip", "netns", "add", name], check=True)
    yield name
    subprocess.run(["ip", "netns", "delete", name], check=True)


def write_boot_id(directory: Path) -> Path:
    """Creates a file with a new boot ID."""
    path = directory / str(uuid.uuid4())
    path.write_text(f"{path.name}\n")
    return path


def test_pods_end_with_the_boot(host: Host, running: str, tmp_path: Path) -> None:
    """A new boot ID frees pods before the next one starts, unless it has another source or they still run."""
    first = write_boot_id(tmp_path)
    host.restart(first)
    for container in ("c1", running):
        host.runtime.add(container)
    host.daemon.ask("POST", "/v1/allocations", {"key": "vm", "durable": False})

    for boot in (first, None, first):  # as if the unit's hardening were switched on and off
        host.restart(boot)
        host.runtime.add("c2")
        assert ["c1", "c2", running, "vm"] == host.containers()

    host.restart(write_boot_id(tmp_path))
    host.runtime.add("c3")
    assert ["c3", running, "vm"] == host.containers()
    assert [] == host.daemon.ask("GET", "/v1/check")


def test_pods_end_with_the_boot_of_a_container(host: Host) -> None:
    """A new /run frees the pods without any call, although the daemon sees the same boot ID."""
    host.restart(None)
    host.runtime.add("c1")
    host.daemon.ask("POST", "/v1/allocations", {"key": "vm", "durable": False})

    host.daemon.kill()
    subprocess.run(["umount", host.run], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "none", host.run], check=True)
    host.restart(None)

    host.daemon.wait(lambda: host.containers() == ["vm"], "that has released the pod")
