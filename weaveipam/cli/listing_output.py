"""
Prints a list of any length while it arrives, so that only one batch of entries is in memory.

The kubectl plugin runs commands in the daemon's container, whose memory limit they share.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import TypeVar

from weaveipam.cli.common import output_format
from weaveipam.cli.flags import JSONPATH
from weaveipam.cli.output import (
    Table,
    emit,
    format_json,
    format_yaml,
    print_names,
    print_plain_tables,
    writing_output,
)

T = TypeVar("T")

BATCH = 1000
"""The number of entries that are formatted together."""


def emit_list(entries: Iterable[T], to_table: Callable[[Sequence[T]], Table]) -> None:
    """
    Prints a list like `emit`. `to_table` converts some of its entries for the table formats.

    A table of several batches is not fitted to the terminal, and a later batch can widen its columns.
    """
    remaining = iter(entries)
    first = [*islice(remaining, BATCH)]
    if len(first) < BATCH:
        emit(first, to_table(first))
        return
    batches = chain([first], iter(lambda: [*islice(remaining, BATCH)], []))
    with writing_output():
        match output_format():
            case "json":
                sys.stdout.writelines(_join_json(batches))
            case "yaml":
                sys.stdout.writelines(map(format_yaml, batches))
            case "name":
                print_names(map(to_table, batches))
            case format_name if format_name.startswith(JSONPATH):
                from weaveipam.cli.jsonpath_template import fill_from_batches, parse_template  # noqa: PLC0415 - slow to import

                template = parse_template(format_name.removeprefix(JSONPATH))
                sys.stdout.writelines(fill_from_batches(template, batches))
            case format_name:
                print_plain_tables(map(to_table, batches), wide=format_name == "wide")


def _join_json(batches: Iterable[Sequence[object]]) -> Iterator[str]:
    """Yields the parts of one JSON array. It is closed only if all batches have arrived."""
    separator = "["
    for batch in batches:
        yield separator + format_json(batch).removeprefix("[").removesuffix("\n]")
        separator = ","
    yield "\n]\n"
