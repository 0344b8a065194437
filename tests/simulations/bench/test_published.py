"""The benchmark results that are published in the manual and in the README."""

from __future__ import annotations

from dataclasses import replace
from itertools import combinations
from pathlib import Path

from simulations.bench.published import (
    BENCHMARKS_PAGE,
    SCALE_PAGE,
    benchmarks_page,
    scale_page,
)
from simulations.bench.results import BenchmarkRun, FleetRun, Results, Row, Table
from simulations.bench.scale_tables import scale_tables

ROOT = Path(__file__).parents[3]
PAGE = ROOT / "docs" / "reference" / "benchmarks.md"


def test_the_benchmarks_are_those_of_their_file() -> None:
    """The page has all its sentences and rows, so a renamed row cannot vanish from it."""
    text = benchmarks_page([*Results(PAGE.with_suffix(".json"), BenchmarkRun)])

    assert text == PAGE.read_text()
    assert text.count("\n- ") == len(BENCHMARKS_PAGE.headlines)
    assert text.count("\n| ") == sum(2 + len(excerpt.rows) for excerpt in BENCHMARKS_PAGE.excerpts)


def test_the_scale_page_is_that_of_its_file() -> None:
    """The scale page matches its results file, and is a single table with all expected rows."""
    runs = [*Results(PAGE.with_name("scale.json"), FleetRun)]
    text = scale_page([*scale_tables(runs)], runs)
    (excerpt,) = SCALE_PAGE.excerpts

    assert text == PAGE.with_name("scale.md").read_text()
    assert text.count("\n| ") == 2 + len(excerpt.rows)


def test_the_page_says_where_its_parts_were_measured(taken: BenchmarkRun) -> None:
    """The release, the commit, the machine and the options that repeat the measurement follow the table."""
    rows = [Row(text="resident memory", unit="B", values=[1])]
    table = Table(title="A daemon starts", text="A probe every 2 ms.", columns=[3], rows=rows)

    page = benchmarks_page([replace(taken, name="mass-start", share=0.1, tables=[table])])

    assert page.endswith(
        "|\n\nweaveipam 1.2.3 (commit abcdef), machine 1, 2026-01-02, `--only mass-start --share 0.1`.\n"
        "\n## Machines\n\n1. a machine\n"
    )


def test_the_readme_has_the_figures_of_the_page() -> None:
    """Both figures of each row in the README share a row or a column of one table on the page."""

    def rows_of(text: str) -> list[list[str]]:
        return [line[2:-2].split(" | ") for line in text.splitlines() if line.startswith("|")]

    section = (ROOT / "README.md").read_text().partition("## Performance\n")[2].partition("\n## ")[0]
    tables = map(rows_of, PAGE.read_text().split("\n\n"))
    lines = (line for table in tables for line in (*table, *zip(*table, strict=True)))
    pairs = {pair for line in lines for pair in combinations(line, 2)}
    shown = {(ours, theirs) for *_, ours, theirs in rows_of(section)[2:]}

    assert shown
    assert shown <= pairs
