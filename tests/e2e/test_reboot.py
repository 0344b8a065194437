"""The host of a real daemon reboots. In the daemon's mount namespace, the kernel reports a new boot."""

from __future__ import annotations

import uuid
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

from simulations.testbeds.hosts.cluster import HostRuntime, ResponseLog
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.hosts.relay import Relay

pytestmark = [pytest.mark.slow, pytest.mark.root]

BOOT_ID = "/proc/sys/kernel/random/boot_id"


@dataclass(frozen=True, slots=True, kw_only=True)
class RebootedPlan(DaemonPlan):
    """A daemon that reads the boot ID from a file of the test."""

    boot: Path

    def command(self) -> list[str]:
        """The command line. The process keeps its ID."""
        script = f'mount --bind "$0" {BOOT_ID} && exec "$@"'
        return ["unshare", "--mount", "sh", "-c", script, str(self.boot), *DaemonPlan.command(self)]


def test_pods_end_with_the_boot(
    tmp_path: Path, relay: Relay, program: Path, start_daemon: Callable[[DaemonPlan], Daemon]
) -> None:
    """A reboot frees the pod addresses before the next pod starts, but a daemon restart frees none."""
    boot = tmp_path / "boot_id"
    boot.write_text(f"{uuid.uuid4()}\n")
    plan = RebootedPlan(
        name="a",
        directory=tmp_path / "a",
        place=relay.place("a"),
        seeds=("a",),
        pools=("pods=10.32.0.0/24",),
        boot=boot,
    )
    daemon = start_daemon(plan)
    daemon.wait_ready()
    runtime = HostRuntime(program, daemon.cni_socket, None, ResponseLog())
    for container in ("c1", "c2"):
        runtime.add(container)
    daemon.ask("POST", "/v1/allocations", {"key": "vm"})

    def containers() -> list[str]:
        return sorted(
            allocation["key"].split("/")[-2:][0] for allocation in daemon.ask("GET", "/v1/allocations")
        )

    daemon.kill()
    daemon.start()
    daemon.wait_ready()
    runtime.check("c1")
    assert ["c1", "c2", "vm"] == containers()

    daemon.kill()
    boot.write_text(f"{uuid.uuid4()}\n")
    daemon.start()
    daemon.wait_ready()
    runtime.add("c3")
    assert ["c3", "vm"] == containers()
