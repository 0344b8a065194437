"""`weaveipam idle-names` with real daemons."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.hosts.relay import Relay


@pytest.mark.slow
def test_idle_names_are_freed_on_all_nodes(
    relay: Relay, tmp_path: Path, start_daemon: Callable[[DaemonPlan], Daemon]
) -> None:
    """Idle names are freed on all running nodes, but names in use and the names of claims stay."""
    a, b, c = map(start_daemon, plan_cluster("abc", relay, tmp_path, ("pods=10.32.0.0/24",)))
    places = {"shop/db-0": a, "shop/db-1": b, "shopping/db-0": b, "vm": c, "ipamclaim:shop/vm": a}
    for name, daemon in places.items():
        daemon.wait_ready()
        daemon.ask("POST", "/v1/allocations", {"key": "pod", "name": name, "sticky": True})
        daemon.ask("DELETE", "/v1/allocations/pod")
    b.ask("POST", "/v1/allocations", {"key": "pod", "name": "shop/db-2", "sticky": True})
    command = partial(forks.run, "--socket", a.socket, "idle-names")

    def names(*words: str) -> list[str]:
        return [entry["name"] for entry in json.loads(command("-o", "json", *words).stdout)]

    a.wait(
        lambda: ["shop/db-0", "shop/db-1", "shopping/db-0", "vm"] == names("--older-than=1s"), "old enough"
    )
    assert ["NAME", "RANGE", "NODE", "AGE", "POOL"] == command().stdout.splitlines()[0].split()
    assert [2, 2] == [command("--release", *more).returncode for more in ((), ("--namespace=",))]
    assert [] == names("--older-than=1h", "--release")
    assert ["shop/db-0", "shop/db-1"] == names("--namespace=shop", "--release")

    c.kill()
    ran = command("--older-than=1s", "--release")

    assert (1, True) == (ran.returncode, "the names on c" in ran.stderr)
    assert ["shop/db-2"] == [entry["name"] for entry in b.ask("GET", "/v1/allocations")]
