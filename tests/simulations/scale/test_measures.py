"""The list of measurements."""

from __future__ import annotations

from itertools import pairwise

import pytest

from simulations.scale.measures import ALL, SIZES


@pytest.mark.parametrize("nodes", SIZES)
def test_each_size_has_runs_of_nearly_everything(nodes: int) -> None:
    """The largest cluster leaves out only measurements that need too much time or too many sockets."""
    lacking = {name for name, measurement in ALL.items() if not measurement.seeds_count(nodes)}
    missing = {"newcomer", "mass-join", "daemon", "reclaim", "reclaim-900", "new-pool"}
    assert lacking == (missing if nodes == 5000 else set())


def test_a_mass_join_needs_nodes_that_join() -> None:
    """The mass join is skipped for a cluster that is no larger than its three founders."""
    assert [ALL["mass-join"].seeds_count(nodes) for nodes in (2, 3, 4)] == [0, 0, 1]


def test_larger_clusters_have_fewer_runs() -> None:
    """A size between two listed sizes has as many runs as the smaller one."""
    spread = ALL["spread-5"]
    assert [spread.seeds_count(nodes) for nodes in (2, 999, 1000, 4999, 5000)] == [5, 5, 2, 2, 1]


def test_those_of_one_cluster_stand_together() -> None:
    """Measurements of the same cluster are consecutive, so that the cluster is built only once."""
    shapes = [measurement.shape(10) for measurement in ALL.values()]
    changes = sum(before != after for before, after in pairwise(shapes))
    assert changes == len(set(shapes)) - 1
