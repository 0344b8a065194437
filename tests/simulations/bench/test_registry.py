"""Benchmarks that need nothing but this machine."""

from __future__ import annotations

import pytest

from simulations.bench.registry import BENCHMARKS
from simulations.bench.run_benchmark import run_benchmark


@pytest.mark.nightly
def test_a_part_fills_its_tables() -> None:
    """Each row has one value for each column."""
    name = "queries"
    told: list[str] = []

    taken = run_benchmark(name, BENCHMARKS[name], 0.0005, told.append)

    assert told[0] == f"{name}: {BENCHMARKS[name].title}"
    assert taken.tables
    for table in taken.tables:
        assert all(len(row.values) == len(table.columns) == len(row.bars()) for row in table.rows)
