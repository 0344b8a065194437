"""The page with results."""

from __future__ import annotations

import re
from dataclasses import replace
from math import inf
from pathlib import Path

import pytest

from simulations.scale.page import missed, page, plots, value_of
from simulations.scale.results import Results, Taken
from simulations.scale.spreading import STATEMENTS
from simulations.scale.tables import Row


@pytest.fixture
def results(tmp_path: Path) -> Results:
    """Runs of one measurement with two sizes."""
    made = Results(tmp_path / "scale.json")
    for nodes, last_s in ((10, 0.002), (1000, 0.7)):
        readings: dict[str, float | list[float] | None] = {
            "half_s": [0.001] * STATEMENTS,
            "most_s": [0.002] * STATEMENTS,
            "last_s": [last_s] * STATEMENTS,
            "copies": 12.0,
            "copy_bytes": 1500.0,
            "streamed_bytes": 0.0,
        }
        made.add(Taken("spread-0", nodes, 0, "abcdef", 1.0, readings))
    return made


def test_bars_are_not_on_the_page(results: Results) -> None:
    """`missed` names only the value above its bar: that of a thousand nodes."""
    assert "| the last node, 0 % loss (p95) | 2 ms | 700 ms |" in page(results).splitlines()
    assert missed(results) == [
        "A change of ownership: the last node, 0 % loss (p95), 1,000: 700 ms, bar 500 ms"
    ]


def test_the_page_has_only_what_was_measured(results: Results) -> None:
    """Rows and tables without runs are left out, and a table names the commit of each size."""
    text = page(results)
    assert "5 % loss" not in text
    assert "Crash and return" not in text
    assert text.endswith("Measured at abcdef.\n")

    results.add(replace(results.of("spread-0", 10)[0], commit="fedcba"))
    assert page(results).endswith("Measured at fedcba (10), abcdef (1,000).\n")


def test_plots_stand_beside_it(results: Results) -> None:
    """Each plot that the page shows is a small file."""
    files = plots(results)
    assert re.findall(r"]\((.*\.svg)\)", page(results)) == ["scale-spread.svg"]
    assert "scale-spread.svg" in files
    assert all(name.endswith(".svg") and len(text) < 100_000 for name, text in files.items())


def test_what_never_came_is_more_than_any_time() -> None:
    """A missing sample and the reading None count as infinite."""
    row = Row(text="", name="spread-0", reading="last_s", fold=max, unit="s")

    def runs(reading: list[float] | float | None) -> list[Taken]:
        return [Taken("spread-0", 10, 0, "", 1.0, {"last_s": reading})]

    assert value_of(row, runs([0.1] * STATEMENTS)) == 0.1
    assert value_of(row, runs([0.1] * (STATEMENTS - 1))) == inf
    assert value_of(row, runs(None)) == inf
    assert value_of(row, []) is None
