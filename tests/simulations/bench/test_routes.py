"""The benchmark that counts the routes of an aging cluster."""

from __future__ import annotations

from math import ceil
from pathlib import Path

import pytest

from simulations.bench import routes
from simulations.bench.bench import Bench
from simulations.bench.published import BENCHMARKS_PAGE
from simulations.bench.results import BenchmarkRun, Results
from simulations.scale.mock_members import RANGES_PER_MEMBER

RESULTS = Path(__file__).parents[3] / "docs" / "reference" / "benchmarks.json"


@pytest.mark.nightly
@pytest.mark.computes
def test_a_history_fills_its_row(tmp_path: Path) -> None:
    """The row states the days that were run, and its readings are consistent with each other."""
    (table,) = routes.measure(Bench(tmp_path, lambda _: None, share=2 / 28), routes.CASES[:1])

    (row,) = table.rows
    values = {column: value or 0 for column, value in zip(table.columns, row.values, strict=True)}
    assert values["Days"] == 2
    assert 1 <= values["Ranges"] <= values["Routes"] <= min(values["Peak"], values["Worst node"])
    assert not any(row.missed())


def test_every_history_is_published() -> None:
    """The page has a row for each case."""
    (excerpt,) = (excerpt for excerpt in BENCHMARKS_PAGE.excerpts if excerpt.title == routes.TITLE)

    assert [*excerpt.rows] == [(routes.TITLE, routes.describe(case.history)) for case in routes.CASES]


def test_mock_members_have_the_measured_number_of_ranges() -> None:
    """A member of the large clusters has as many ranges as a node of the largest aged cluster, rounded up."""
    (table,) = (
        table for run in Results(RESULTS, BenchmarkRun) if run.name == "routes-large" for table in run.tables
    )

    assert ceil(table.rows[-1].values[table.columns.index("Ranges")] or 0) == RANGES_PER_MEMBER
