"""Clusters that form through the API server, with faults."""

from __future__ import annotations

import pytest

from simulations.simulator.formations import FAULTS, KubernetesFormation

pytestmark = pytest.mark.computes


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_there_is_one_cluster(seed: int) -> None:
    """There are never two clusters, and finally there is one. Without faults, no operator is needed."""
    born = KubernetesFormation(seed, faults=FAULTS if seed else ())
    born.run()

    assert [] == born.problems
    assert born.settled
