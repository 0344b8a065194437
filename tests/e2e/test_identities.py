"""Real daemons that lose their disks. A removal with exit status 0 is complete, and `check` helps."""

from __future__ import annotations

import json
import shutil
import subprocess

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.processes import Daemon

pytestmark = pytest.mark.slow


def run(at: Daemon, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs a weaveipam command for a daemon."""
    return forks.run("--socket", str(at.socket), *arguments)


def test_a_daemon_is_removed_that_died_just_now(trio: Cluster) -> None:
    """
    The removal of a daemon that has just died succeeds only when its current identity owns nothing.

    Before the daemon is killed, `check` explains how to remove the identity of its lost disk.
    """
    trio.wait_agreed()
    a, _, c = trio.daemons.values()
    c.kill()
    shutil.rmtree(c.plan.directory / "data")
    c.start()
    c.wait_ready()
    trio.wait_agreed()
    (problem,) = json.loads(run(a, "check", "-o", "json").stdout)
    command = problem["detail"].partition("run weaveipam ")[2].split()
    assert ["peer", "remove"] == command[:2], problem
    first = run(a, *command)
    assert 0 == first.returncode, first.stderr
    assert (0, "problems  none\n") == ((ran := run(a, "check")).returncode, ran.stdout)

    present = c.ask("GET", "/v1/status")["incarnation"]
    c.kill()
    ran = run(a, "peer", "remove", "c")
    assert 0 == ran.returncode, ran.stderr
    assert ["c", present] == ran.stdout.split()[-2:]
    assert {"a", "b"} == {entry["owner"] for entry in a.ask("GET", "/v1/ring")}


def test_a_daemon_that_runs_is_not_said_to_be_removed(trio: Cluster) -> None:
    """Removing a running daemon fails after removing only its earlier identity, and the daemon continues."""
    trio.wait_agreed()
    a, _, c = trio.daemons.values()
    c.kill()
    shutil.rmtree(c.plan.directory / "data")
    assert 0 == run(a, "peer", "remove", "c").returncode
    c.start()
    c.wait_ready()
    trio.wait_agreed()
    ran = run(a, "peer", "remove", "c", "--timeout", "2")

    assert (1, "") == (ran.returncode, ran.stdout)
    assert "was not removed: it is running" in ran.stderr
    assert c.ask("GET", "/v1/status")["ready"]
