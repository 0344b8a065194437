"""`weaveipam peer remove` with real daemons. It waits for survivors, and removed daemons can return."""

from __future__ import annotations

import subprocess
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.hosts.relay import Relay

USABLE = 253
"""The number of usable addresses in the pool."""

pytestmark = pytest.mark.slow


def remove(at: Daemon, *arguments: str, typed: str = "") -> subprocess.CompletedProcess[str]:
    """Runs `weaveipam peer remove` for a daemon."""
    return forks.run("--socket", str(at.socket), "peer", "remove", *arguments, typed=typed)


def owners(at: Daemon) -> set[str]:
    """The owners of addresses, as a daemon sees them."""
    return {run["owner"] for run in at.ask("GET", "/v1/ring")}


def life(at: Daemon, name: str) -> Any:
    """The incarnation of a member, as a daemon sees it. None if the member is not alive."""
    members = at.ask("GET", "/v1/members")
    return next(
        (
            member["incarnation"]
            for member in members
            if member["name"] == name and member["state"] == "alive"
        ),
        None,
    )


def test_the_space_of_a_killed_daemon_is_usable_again(trio: Cluster) -> None:
    """After `kill -9` and the removal, the other two daemons can allocate all addresses."""
    trio.wait_agreed()
    a, b, c = trio.daemons.values()
    c.kill()
    ran = remove(a, "c")

    assert 0 == ran.returncode, ran.stderr
    assert "weaveipam: " in ran.stderr, "how far it was"
    assert ran.stdout.splitlines()[1].startswith("c ")
    b.wait(lambda: owners(a) == owners(b) == {"a", "b"}, "the owner of what c had, with a")
    assert 0 == a.ask("GET", "/v1/pools")[0]["unreachable"]
    for number in range(USABLE):
        (a, b)[number % 2].ask("POST", "/v1/allocations", {"key": f"k{number}"})


def test_a_removal_waits_for_everybody_and_says_for_whom(trio: Cluster, relay: Relay) -> None:
    """While a survivor is unreachable, a removal times out and names it. The removal completes later."""
    trio.wait_agreed()
    a, b, c = trio.daemons.values()
    relay.cut("b")
    c.kill()
    ran = remove(a, "c", "--timeout", "6")
    assert (1, "") == (ran.returncode, ran.stdout)
    assert "waiting for b" in ran.stderr
    assert "the removal continues in the background" in ran.stderr
    assert "c" in owners(a) & owners(b)

    relay.heal("b")
    ran = remove(b, "c")
    assert 0 == ran.returncode, ran.stderr
    assert {"a", "b"} == owners(b)


def test_a_daemon_that_is_there_is_removed_by_force_alone(trio: Cluster) -> None:
    """Removing a live daemon needs `--force` and its name. The daemon then returns without addresses."""
    trio.wait_agreed()
    a, b, c = trio.daemons.values()
    before = life(a, "c")
    ran = remove(a, "c", "--timeout", "2")
    assert 1 == ran.returncode
    assert "c is still running" in ran.stderr
    assert 1 == remove(a, "c", "--force", typed="b\n").returncode
    assert before == life(b, "c"), "nothing was done"

    ran = remove(a, "c", "--force", typed="c\n")
    assert 0 == ran.returncode, ran.stderr
    a.wait(lambda: life(a, "c") not in {None, before}, "aware of c's next life")
    c.wait_ready()
    trio.wait_agreed()
    trio.runtimes["c"].add("c1")
    trio.runtimes["a"].add("a1")
    assert [] == trio.responses.duplicates


def test_durable_allocations_are_kept_until_the_operator_releases_them(trio: Cluster) -> None:
    """A removal reports where durable allocations are kept, and `--release-durable` frees them later."""
    trio.wait_agreed()
    a, b, c = trio.daemons.values()
    had = {
        key: c.ask("POST", "/v1/allocations", {"key": key, "durable": True, "cluster_key": True})["addresses"]
        for key in ("vm-1", "vm-2", "vm-3")
    }
    c.kill()
    ran = remove(a, "c")
    assert 0 == ran.returncode, ran.stderr
    assert "kept 3 durable allocations of c" in ran.stderr
    claimed = b.ask("POST", "/v1/allocations", {"key": "vm-1", "durable": True, "cluster_key": True})
    assert (claimed["addresses"], claimed["labels"]) == (had["vm-1"], {})

    ran = remove(b, "c", "--release-durable")

    assert 0 == ran.returncode, ran.stderr
    assert "released 2 durable allocations of c" in ran.stderr
    assert [found["key"] for found in a.ask("GET", "/v1/cluster/allocations")["allocations"]] == ["vm-1"]
