"""Rendering benchmark results as Markdown."""

from __future__ import annotations

from simulations.bench.page import Cell, Excerpt, Page, missed_targets, render_table
from simulations.bench.results import BenchmarkRun, Row, Table


def test_bars_are_not_on_the_page(taken: BenchmarkRun) -> None:
    """The table shows only values, and `missed_targets` names the values that miss their bar."""
    (table,) = taken.tables

    assert "| beside host-local | 5x | 50x |" in render_table(table).splitlines()
    assert missed_targets(table) == ["One caller: beside host-local, 1,000: 50x, target 100x"]


def test_empty_rows_and_columns_are_left_out() -> None:
    """Empty rows and columns are omitted, but a single empty cell or a zero is kept."""
    rows = [
        Row(text="time", unit="s", values=[0, None, 3]),
        Row(text="nothing", unit="s", values=[None] * 3),
        Row(text="size", unit="B", values=[None, None, 2]),
    ]
    table = Table(title="T", text="How.", columns=[10, 100, 1000], across="nodes", rows=rows)

    assert render_table(table).splitlines()[4:] == [
        "| nodes | 10 | 1,000 |",
        "| --- | ---: | ---: |",
        "| time | 0 s | 3 s |",
        "| size |  | 2 B |",
    ]


def test_a_difference_of_zero_is_below_noise() -> None:
    """A cost that vanishes when the idle time is subtracted is not shown as free."""
    row = Row(text="cost", unit="s", values=[0.0, 3], is_difference=True)

    assert "| cost | below noise | 3 s |" in render_table(
        Table(title="T", text="", columns=[1, 2], rows=[row])
    )


def test_a_page_has_the_chosen_results_that_were_measured(taken: BenchmarkRun) -> None:
    """A page shows the selected results that were measured, and omits other sentences, rows and tables."""
    page = Page(
        introduction="# Page\n",
        headlines={
            "ADD takes {}.": [Cell("One caller", "ADD", 0)],
            "{} and {}.": [Cell("One caller", "ADDs", 0), Cell("One caller", "ADDs", 1000)],
        },
        excerpts=[
            Excerpt(
                title="Pods", rows={("One caller", "DEL"): "it ends", ("One caller", "ADD"): "it starts"}
            ),
            Excerpt(title="Services", rows={("Failover", "mean"): "mean"}),
        ],
    )

    assert page.write(taken.tables, {"One caller": "Measured here."}).split("\n\n") == [
        "# Page",
        "- ADD takes 1 ms.",
        "## Pods",
        "Medians.",
        "| addresses in use | 0 | 1,000 |\n| --- | ---: | ---: |\n| it starts | 1 ms | 2 ms |",
        "Measured here.\n",
    ]


def test_an_excerpt_rewords_the_method_and_headings() -> None:
    """An excerpt's method keeps the recorded sizes, and a column without a display name is unchanged."""
    recorded = Table(title="T", text="1,000 pods, every 0.5 s.", columns=["a", "b"], rows=[])
    excerpt = Excerpt(title="Pods", rows={}, text="Every {1} s: {0}.", columns={"a": "A"}, across="Size")

    shown = excerpt.display(recorded, [])

    assert (shown.text, shown.columns, shown.across) == ("Every 0.5 s: 1,000.", ["A", "b"], "Size")
