"""Seeds that are reinstalled with their original configuration join the cluster that they once formed."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.hosts.relay import Relay

pytestmark = pytest.mark.slow


def cluster_id(daemon: Daemon) -> str:
    """The ID of a daemon's cluster, once it has one."""
    daemon.wait(lambda: daemon.ask("GET", "/v1/status")["cluster_id"], "in a cluster")
    return str(daemon.ask("GET", "/v1/status")["cluster_id"])


def test_seeds_that_start_together_rejoin(
    relay: Relay, tmp_path: Path, start_daemon: Callable[[DaemonPlan], Daemon]
) -> None:
    """All seeds lose their data, and join the only remaining member, although none of them lists it."""
    plans = plan_cluster(["a", "b", "c"], relay, tmp_path, ("pods=10.32.0.0/24",))
    seeds = [*map(start_daemon, plans)]
    join = tuple(plan.place.advertise for plan in plans)
    member = start_daemon(
        replace(plans[0], name="d", directory=tmp_path / "d", place=relay.place("d"), join=join)
    )
    member.wait_ready()
    formed = cluster_id(member)

    def count(state: str) -> int:
        return sum(other["state"] == state for other in member.ask("GET", "/v1/members"))

    member.wait(lambda: count("alive") == 4, "in contact with all seeds")
    for seed in seeds:
        seed.kill()
        shutil.rmtree(seed.plan.directory / "data")
    member.wait(lambda: count("dead") == 3, "alone")
    # This preset listens the longest, which a busy machine needs. The seeds join at the first contact.
    reinstalled = [start_daemon(replace(plan, preset="wan")) for plan in plans]

    assert [formed] * 3 == [*map(cluster_id, reinstalled)]
