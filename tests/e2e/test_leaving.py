"""Real daemons leave. The command waits for them, and other daemons get the durable allocations."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.processes import Daemon
from support.patience import PATIENCE_S

pytestmark = pytest.mark.slow


def command(daemon: Daemon, *arguments: str) -> list[str]:
    """The command line of a weaveipam command for a daemon."""
    return [sys.executable, "-m", "weaveipam", *arguments, "--socket", str(daemon.socket)]


def run(daemon: Daemon, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs a weaveipam command for a daemon."""
    return forks.run(*arguments, "--socket", daemon.socket)


def held(cluster: Cluster, *names: str) -> dict[str, Any]:
    """The addresses of each key at these daemons."""
    return {
        allocation["key"]: [each["address"] for each in allocation["addresses"]]
        for name in names
        for allocation in cluster.daemons[name].ask("GET", "/v1/allocations")
    }


def test_leave_waits_until_all_is_handed_over(trio: Cluster) -> None:
    """`leave` refuses while a pod runs, and lists it. Later it reports progress, and nothing is lost."""
    a, b, c = trio.daemons.values()
    for n in range(3):
        a.ask("POST", "/v1/allocations", {"key": f"claim-{n}", "durable": True})
    a.ask("POST", "/v1/allocations", {"key": "pod-1", "durable": False})
    before = held(trio, "a")
    refused = run(a, "leave")
    preview = run(a, "leave", "--dry-run")

    assert refused.returncode == 1
    assert "pod-1" in refused.stdout
    assert "drain this node first" in refused.stderr
    assert preview.returncode == 1
    assert "heir" in preview.stdout.lower()
    assert a.ask("GET", "/v1/status")["state"] == "ready"

    a.ask("DELETE", "/v1/allocations/pod-1")
    del before["pod-1"]
    left = run(a, "leave")
    assert left.returncode == 0, left.stderr
    assert "a has left the cluster" in left.stderr
    assert "addresses in" in left.stderr
    assert a.wait_for_exit() == 0
    assert held(trio, "b", "c") == before
    b.wait(lambda: trio.states("b")["a"] == "left", "told that a has left")
    owners = {entry["owner"] for entry in b.ask("GET", "/v1/ring")}
    assert owners == {"b", "c"}
    assert sum(pool["unreachable"] for pool in c.ask("GET", "/v1/pools")) == 0

    a.start()
    a.wait_ready()
    assert a.ask("POST", "/v1/allocations", {"key": "again"})["addresses"]
    trio.wait_agreed()


@contextmanager
def leaving_slowly(trio: Cluster) -> Iterator[None]:
    """A context in which daemon a is leaving and the others are paused."""
    a, *others = trio.daemons.values()
    pids = [other.pid for other in others if other.pid is not None]
    trio.wait_agreed()
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        # A command may start too slowly: a leave is refused once the others count as dead.
        a.ask("POST", "/v1/leave")
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


def test_an_interrupted_leave_goes_on(trio: Cluster) -> None:
    """A daemon continues to leave and then exits, even after the command is interrupted and it is killed."""
    a = trio.daemons["a"]
    a.ask("POST", "/v1/allocations", {"key": "claim", "durable": True})
    before = held(trio, "a")
    with leaving_slowly(trio):
        # Shells start background processes with interrupts ignored, and child processes inherit that.
        before_us = signal.signal(signal.SIGINT, signal.default_int_handler)
        with subprocess.Popen(command(a, "leave"), stderr=subprocess.PIPE, text=True) as asking:
            signal.signal(signal.SIGINT, before_us)
            assert asking.stderr is not None
            assert "addresses in" in asking.stderr.readline()
            asking.send_signal(signal.SIGINT)
            assert "is still leaving" in asking.stderr.read()
        assert asking.returncode == 1
        assert a.ask("GET", "/v1/status")["state"] == "leaving"
        a.kill()
    a.start()

    assert a.wait_for_exit(PATIENCE_S) == 0
    assert held(trio, "b", "c") == before


def test_a_leave_can_be_called_off(trio: Cluster) -> None:
    """After `--cancel`, a daemon that was leaving stays and serves again."""
    a = trio.daemons["a"]
    with (
        leaving_slowly(trio),
        subprocess.Popen(command(a, "leave"), stderr=subprocess.PIPE, text=True) as asking,
    ):
        assert asking.stderr is not None
        assert "addresses in" in asking.stderr.readline()
        assert run(a, "leave", "--cancel").returncode == 0
        assert "was cancelled" in asking.stderr.read()
    assert asking.returncode == 1
    a.wait_ready()
    trio.wait_agreed()
    assert a.ask("POST", "/v1/allocations", {"key": "k"})["addresses"]
