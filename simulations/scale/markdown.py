"""Tables of measured values, in Markdown."""

from __future__ import annotations

from collections.abc import Iterator, Sequence


def markdown_table(
    corner: str, headings: Sequence[str], rows: Sequence[tuple[str, Sequence[str]]]
) -> Iterator[str]:
    """
    The lines of a table, without the rows and columns whose cells are all empty.

    Args:
        corner: The heading above the texts of the rows.
        headings: One for each cell of a row.
        rows: The text of each row, and its cells.
    """
    filled = [index for index in range(len(headings)) if any(cells[index] for _, cells in rows)]

    def line(text: str, cells: Sequence[str]) -> str:
        return f"| {' | '.join([text, *(cells[index] for index in filled)])} |"

    yield line(corner, headings)
    yield "| --- |" + " ---: |" * len(filled)
    yield from (line(text, cells) for text, cells in rows if any(cells))
