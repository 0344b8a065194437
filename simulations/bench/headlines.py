"""The most important results as sentences, for the top of the page and for the README."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from simulations.bench.results import Column, Results
from simulations.report.words import reading


class Cell(NamedTuple):
    """One value of the page."""

    part: str
    table: str
    row: str
    column: Column


_ONE, _MANY = ("cni", "One caller"), ("cni", "Many callers")
_CHAIN = ("podnet", "The whole chain")
_RUSH = ("rushing", "Pods at once")
_IDLE = ("footprint", "An idle daemon")

HEADLINES: Mapping[str, Sequence[Cell]] = {
    "A pod gets its whole network in {}: interface, address and routes. The standard plugins take {} as long"
    " on an empty node, and {} with 250 pods.": (
        Cell(*_CHAIN, "ADD, weaveipam", 0),
        *(Cell(*_CHAIN, "ADD, standard plugins beside ours", pods) for pods in (0, 250)),
    ),
    "The address alone takes {} (CNI ADD). host-local takes {} as long with no address in use,"
    " {} with 1,000, and {} with 10,000.": (
        Cell(*_ONE, "ADD, weaveipam", 0),
        *(Cell(*_ONE, "host-local takes as long as", in_use) for in_use in (0, 1_000, 10_000)),
    ),
    "When 32 pods start at the same time, weaveipam serves {} as many in a second as host-local.": (
        Cell(*_MANY, "as many ADDs as host-local", 32),
    ),
    "1,000 pods that start together on 10 daemons all have an address after {}."
    " If all daemons are then killed with `kill -9`, {} addresses are lost.": (
        Cell(*_RUSH, "all have", "1,000 over all"),
        Cell(*_RUSH, "allocations lost", "these, after kill -9 of all daemons"),
    ),
    "In a cluster of 1,000 nodes, an idle daemon needs {} of memory and {} of a processor.": (
        Cell(*_IDLE, "resident memory", 1_000),
        Cell(*_IDLE, "share of a processor", 1_000),
    ),
}
"""Sentences, and the values in them."""


def headlines(results: Results) -> Iterator[str]:
    """Each sentence whose values were all measured."""
    for sentence, cells in HEADLINES.items():
        values = [_reading(results, cell) for cell in cells]
        if all(values):
            yield sentence.format(*values)


def _reading(results: Results, cell: Cell) -> str:
    """A value as the page shows it; empty if it was not measured."""
    taken = results.get(cell.part)
    for table in () if taken is None else taken.tables:
        for row in table.rows:
            if (table.title, row.text) == (cell.table, cell.row) and cell.column in table.columns:
                return reading(row.values[table.columns.index(cell.column)], row.unit)
    return ""
