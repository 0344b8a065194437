"""A node needs only a few routes, however its cluster has been drained, scaled and replaced."""

from __future__ import annotations

from statistics import mean

import pytest

from simulations.scale.aging import AgingCluster, History, NodeChurn

pytestmark = [pytest.mark.computes, pytest.mark.slow]


@pytest.mark.parametrize(("churn", "days"), [(NodeChurn.ROLLING, 4), (NodeChurn.AUTOSCALER, 3)])
def test_a_node_needs_few_routes(churn: NodeChurn, days: int) -> None:
    """In a pool that is a quarter full, the CIDRs per node stay few, also while nodes are cordoned."""
    worst_days = []
    for seed in (1, 2, 3):  # one history of so few nodes varies by two routes
        aged = AgingCluster(History(churn, nodes=8, pool="10.32.0.0/21", utilization=0.25), seed=seed)
        first_nodes = {*aged.cluster.nodes}

        readings = [aged.run_day() for _ in range(days)]

        assert first_nodes - {*aged.cluster.nodes}
        assert len(aged.cluster.nodes) == len(aged.cluster.count_routes()) == 8
        assert aged.cluster.rejected_count == 0
        assert max(day.routes_peak for day in readings) <= 8
        worst_days.append(max(day.routes for day in readings))
    assert mean(worst_days) <= 4
