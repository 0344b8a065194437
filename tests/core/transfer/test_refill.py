"""Daemons take turns to fetch their first addresses of a small new pool, and clients do not wait."""

from __future__ import annotations

import pytest

from support.cluster import Cluster, pool
from weaveipam.core.protocol.requests.allocation import Allocate, Want
from weaveipam.core.protocol.requests.pools import ChangePool
from weaveipam.core.state.settings import AllocationSettings

NAMES = [f"n{number}" for number in range(24)]
TURNS_S = AllocationSettings().first_refill_s * len(NAMES) ** 2


@pytest.fixture
def cluster() -> Cluster:
    """A cluster with the default durations, in which a second pool was just created."""
    made = Cluster()
    made.preset = "lan"
    made.form(NAMES, pool("pods", "10.0.0.0/16"))
    made.run(10.0)
    made.answer("n0", ChangePool("new", None, pool("new", "10.1.0.0/23")))
    return made


def grants(cluster: Cluster) -> int:
    """The grants so far."""
    return sum(report.event == "space-granted" for _, report in cluster.reports)


@pytest.mark.slow
def test_each_daemon_fetches_once_and_in_its_turn(cluster: Cluster) -> None:
    """
    Each daemon fetches its first addresses once, in its turn.

    Most have not asked after a third of the time, and all have addresses soon after it.
    """
    cluster.run(TURNS_S / 3)
    assert grants(cluster) < len(NAMES) / 3

    cluster.run(TURNS_S + 30.0)
    assert len(NAMES) - 1 <= grants(cluster) <= len(NAMES)  # one may have given half of its share away


@pytest.mark.slow
def test_a_client_does_not_wait_for_the_turn(cluster: Cluster) -> None:
    """If a client is waiting, its daemon asks for addresses immediately, without waiting for its turn."""
    cluster.run(0.5)
    began = cluster.now
    for name in NAMES[1:6]:
        allocation = cluster.allocate(name, "k", Allocate("k", wants=(Want(pools=("new",)),)))
        assert allocation.addresses[0].pool == "new"

    assert cluster.now - began < 1.0
