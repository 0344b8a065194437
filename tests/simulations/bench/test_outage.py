"""The benchmark of a power failure."""

from __future__ import annotations

import pytest

from simulations.bench.outage import simulate_outage


@pytest.mark.nightly
def test_nothing_durable_is_lost() -> None:
    """A power failure right after the response loses no durable allocation, and all daemons recover."""
    lost_count, ready_s = simulate_outage(50, durable=True)

    assert lost_count == 0
    assert 0 < ready_s < 30
