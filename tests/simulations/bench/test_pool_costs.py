"""The benchmark of many pools."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.bench import pool_costs
from simulations.bench.bench import Bench


@pytest.mark.nightly
def test_all_is_measured(tmp_path: Path) -> None:
    """Each row has a reading in its last column."""
    bench = Bench(tmp_path, lambda _: None, share=0.01)
    tables = [
        pool_costs.measure_growth(bench, 3),
        pool_costs.measure_fill(bench, (400,)),
        pool_costs.measure_pauses(bench, (400,)),
    ]

    assert [] == [row.text for table in tables for row in table.rows if row.values[-1] is None]
