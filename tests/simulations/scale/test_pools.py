"""A new pool in a measured cluster."""

from __future__ import annotations

from random import Random

import pytest

from simulations.scale.fleet import Fleet
from simulations.scale.pools import new_pool

pytestmark = pytest.mark.computes


@pytest.mark.slow
def test_all_running_nodes_serve_it_at_once(fleet: Fleet) -> None:
    """All running nodes serve a new pool without any transfer, even while one node is powered off."""
    fleet.running()[-1].lose_power()

    readings = new_pool(fleet, Random(1))

    assert isinstance(readings["serves_s"], float)
    assert readings["serves_s"] < 2
    assert readings["grants"] == 0
