"""
Finds the regressions between two sets of benchmark results.

Times and rates are corrected for the speed that the machine had during each run. Other values are compared
directly.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from simulations.bench.results import BenchmarkRun, Results
from simulations.report.formatting import reading

FACTOR_MIN = 1.15
"""The smallest slowdown that is reported. The medians of identical runs already differ by a few percent."""


@dataclass(frozen=True, slots=True)
class Change:
    """A measured value that differs between two runs."""

    where: str
    factor: float
    """How many times worse the new value is, corrected for the machine's speed."""
    old: str
    new: str


def find_regressions(
    old: Results[BenchmarkRun], new: Results[BenchmarkRun], factor_min: float = FACTOR_MIN
) -> list[Change]:
    """
    Returns the values that became worse by at least `factor_min`, worst first.

    Values that are missing from either set of results are ignored.
    """
    changes = [
        change
        for result in new
        if (before := old.get(result.key)) is not None
        for change in _changes(before, result)
        if change.factor >= factor_min
    ]
    return sorted(changes, key=lambda change: -change.factor)


def _changes(old: BenchmarkRun, new: BenchmarkRun) -> Iterator[Change]:
    machine_slowdown = new.pace_s / old.pace_s
    before = {
        (table.title, row.text, column): value
        for table in old.tables
        for row in table.rows
        for column, value in zip(table.columns, row.values, strict=True)
    }
    for table in new.tables:
        for row in table.rows:
            for column, value in zip(table.columns, row.values, strict=True):
                old_value = before.get((table.title, row.text, column))
                if not old_value or not value:
                    continue
                factor = old_value / value if row.more_is_better else value / old_value
                if row.unit in ("s", "/s"):
                    factor /= machine_slowdown
                where = f"{new.name}: {table.title}: {row.text}, {column}"
                yield Change(where, factor, reading(old_value, row.unit), reading(value, row.unit))
