"""The tables of scale results."""

from __future__ import annotations

from math import inf

import pytest

from simulations.bench.page import missed_targets
from simulations.bench.results import FleetRun
from simulations.bench.scale_tables import TABLES, Summary, percentile_95, scale_tables
from simulations.scale.dissemination import STATEMENTS
from simulations.scale.measures import ALL


def test_every_row_is_of_a_measurement() -> None:
    """Each row belongs to a measurement, and each measurement has a row."""
    shown = {row.name for _, rows in TABLES.values() for row in rows}
    assert shown == set(ALL)


@pytest.mark.parametrize(
    ("values", "result"), [([3.0], 3.0), ([*range(1, 21)], 19), ([*range(1, 101)], 95), ([2.0, 1.0], 2.0)]
)
def test_at_most_one_in_twenty_is_over_the_percentile(values: list[float], result: float) -> None:
    """The 95th percentile is the lowest value that at most one sample in twenty exceeds."""
    assert percentile_95(values) == result


def test_tables_have_what_was_measured() -> None:
    """Each size is a column, and rows keep their bars."""
    runs = [
        FleetRun("new-pool", nodes, seed, "", 1.0, {"serves_s": serves_s, "grants": 0.0})
        for nodes, seed, serves_s in ((1000, 0, 11.0), (10, 0, 2.0), (10, 1, 1.0))
    ]

    (table,) = scale_tables(runs)

    assert (table.columns, table.rows[0].values) == ([10, 1000], [2.0, 11.0])
    assert missed_targets(table) == [
        "A new pool: until each node can serve it alone (max), 1,000: 11 s, target 10 s"
    ]


@pytest.mark.parametrize(
    ("reading", "value"), [([0.1] * STATEMENTS, 0.1), ([0.1] * (STATEMENTS - 1), inf), (None, inf)]
)
def test_what_never_came_is_more_than_any_time(reading: list[float] | None, value: float) -> None:
    """A missing sample and the reading None count as infinite. A size without runs has no value."""
    summary = Summary(text="", name="spread-0", reading="last_s", fold=max, unit="s")
    runs = [FleetRun("spread-0", 10, 0, "", 1.0, {"last_s": reading})]

    assert summary.value(runs, 10) == value
    assert summary.value(runs, 100) is None
