"""A new cluster after all nodes of the old one were deleted."""

from __future__ import annotations

import pytest

from simulations.simulator.formations import KubernetesFormation

pytestmark = pytest.mark.computes


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_cluster_follows_one_whose_nodes_were_all_deleted(seed: int) -> None:
    """The new cluster forms without an operator, even if the network loses packets."""
    born = KubernetesFormation(seed)
    born.run()
    before = {*born.stored.values()}
    born.hibernate()
    born.run()

    assert [] == born.problems
    assert born.settled
    assert before.isdisjoint(born.stored.values())
    assert not born.was_reset
