"""Tables of measured values."""

from __future__ import annotations

from simulations.scale.markdown import markdown_table


def test_empty_rows_and_columns_are_left_out() -> None:
    """A single empty cell stays."""
    rows = [("time", ["1 s", "", "3 s"]), ("nothing", ["", "", ""]), ("size", ["", "", "2 B"])]

    assert [*markdown_table("nodes", ["10", "100", "1,000"], rows)] == [
        "| nodes | 10 | 1,000 |",
        "| --- | ---: | ---: |",
        "| time | 1 s | 3 s |",
        "| size |  | 2 B |",
    ]
