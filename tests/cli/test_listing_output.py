"""Long lists are printed as they arrive, in the same formats as short ones."""

from __future__ import annotations

import io
import tracemalloc
from collections.abc import Callable, Iterator, Sequence
from contextlib import redirect_stdout
from pathlib import Path
from typing import IO

import click
import pytest

from weaveipam.cli.flags import FORMAT
from weaveipam.cli.listing_output import BATCH, emit_list
from weaveipam.cli.output import Row, Table, emit

STREAMED = (
    *("table", "wide", "json", "yaml", "jsonpath={[*].key}", "jsonpath={..key}", "jsonpath={[0].key}"),
    'jsonpath=keys: {range [*]}{.key}{"\\n"}{end}.',
    "jsonpath={[?(@.size==1999)].key} {[2:4].size}",
)
OTHERS = ("name", "jsonpath={[*].key}|{[*].size}", "jsonpath={[-1].key}", "jsonpath={.}", "jsonpath={.x}")


def entries(count: int) -> Iterator[Row]:
    """Yields entries of equal width. Their keys repeat, as those of different daemons can."""
    return ({"key": f"é{number % 1500:04}", "size": 1000 + number, "more": []} for number in range(count))


def table(rows: Sequence[Row]) -> Table:
    """Returns the table of some entries."""
    return Table("key size more+ node?", rows)


def show(format_name: str, file: IO[str], command: Callable[[], None]) -> None:
    """Runs a command that prints to a file in some format."""
    context = click.Context(click.Command("test"))
    context.meta[FORMAT] = format_name
    with context.scope(), redirect_stdout(file):
        command()


@pytest.mark.parametrize("format_name", [*STREAMED, *OTHERS])
def test_batches_do_not_change_the_output(format_name: str) -> None:
    """A list of several batches is printed exactly like the whole list."""
    rows, whole, streamed = [*entries(2 * BATCH)], io.StringIO(), io.StringIO()

    show(format_name, whole, lambda: emit(rows, table(rows)))
    show(format_name, streamed, lambda: emit_list(rows, table))

    assert whole.getvalue().splitlines(keepends=True) == streamed.getvalue().splitlines(keepends=True)


@pytest.mark.slow
@pytest.mark.parametrize("format_name", STREAMED)
def test_memory_does_not_grow_with_the_list(format_name: str, tmp_path: Path) -> None:
    """The peak memory is that of a few batches."""

    def peak(count: int) -> int:
        with (tmp_path / "output").open("w") as file:
            tracemalloc.start()
            try:
                show(format_name, file, lambda: emit_list(entries(count), table))
                return tracemalloc.get_traced_memory()[1]
            finally:
                tracemalloc.stop()

    show(format_name, io.StringIO(), lambda: emit_list(entries(1), table))  # imports the format's modules

    assert peak(8 * BATCH) < 1.5 * peak(3 * BATCH)
