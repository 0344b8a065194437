"""Printing the output of commands."""

from __future__ import annotations

import json
import os
import pty
import re
import sys
import termios
from collections.abc import Callable

import click
import pytest
import yaml

from weaveipam.cli.common import Failure
from weaveipam.cli.output import LONG_ROWS, Table, emit

COLUMNS = "name size more+"
ROWS = (
    {"name": "a", "size": 1, "more": ["x", "y"], "hidden": 1},
    {"name": "\x1b[31mred\n", "size": 1000, "more": None},
)


def show(form: str, *tables: Table, **facts: object) -> None:
    """Prints the rows in this format."""
    context = click.Context(click.Command("test"), obj=None)
    context.meta["weaveipam.output"] = form
    with context.scope():
        emit(list(ROWS), *tables, facts=facts)


def test_a_pipe_gets_plain_columns(capsys: pytest.CaptureFixture[str]) -> None:
    """Headings are in capitals, numbers are aligned right, and control characters are escaped."""
    show("table", Table(COLUMNS, ROWS))

    expected = "NAME           SIZE\na                 1\n\\x1b[31mred\\n  1000\n"
    assert expected == capsys.readouterr().out


def test_wide_has_the_other_columns_too(capsys: pytest.CaptureFixture[str]) -> None:
    """Wide output has the additional columns, with commas in lists and a dash for an empty value."""
    show("wide", Table(COLUMNS, ROWS))

    lines = capsys.readouterr().out.splitlines()
    assert ["NAME", "SIZE", "MORE"] == lines[0].split()
    assert ["x,y", "-"] == [line.split()[-1] for line in lines[1:]]


def test_a_sparse_column_needs_a_value(capsys: pytest.CaptureFixture[str]) -> None:
    """A sparse column is omitted if it is empty in every row, except with `wide`."""
    table = Table("name more? labels?", ROWS)
    for form, heads in (("table", ["NAME", "MORE"]), ("wide", ["NAME", "MORE", "LABELS"])):
        show(form, table)
        assert heads == capsys.readouterr().out.splitlines()[0].split()


def test_facts_stand_above_tables(capsys: pytest.CaptureFixture[str]) -> None:
    """Facts are printed as aligned lines above the tables, and an empty table keeps its headings."""
    show("table", Table(COLUMNS, ()), name="n1", state=True)

    assert "name   n1\nstate  yes\n\nNAME  SIZE\n" == capsys.readouterr().out


def test_json_and_yaml_are_the_document(capsys: pytest.CaptureFixture[str]) -> None:
    """JSON and YAML output contain the document, regardless of the tables."""
    show("json", Table(COLUMNS, ()))
    assert list(ROWS) == json.loads(capsys.readouterr().out)

    show("yaml", Table(COLUMNS, ()))
    assert list(ROWS) == yaml.safe_load(capsys.readouterr().out)


def test_names_are_printed_for_other_commands(capsys: pytest.CaptureFixture[str]) -> None:
    """Each name is printed once. Without names, there are keys, or else the first column."""
    rows = ({"range": "r1", "key": "k"}, {"range": "r2", "key": "k"})
    for columns, expected in (("range key+", ["k"]), ("range", ["r1", "r2"])):
        show("name", Table(columns, rows), Table("name", ROWS))
        assert expected == capsys.readouterr().out.split()
    show("name", Table("name", ROWS), name="n1")
    assert "n1\n" == capsys.readouterr().out


def test_templates_take_fields_of_the_document(capsys: pytest.CaptureFixture[str]) -> None:
    """A template prints only the selected fields of the document, without even a trailing newline."""
    show("jsonpath={[0].name}", Table("name", ROWS))

    assert "a" == capsys.readouterr().out


def on_terminal(table: Table) -> str:
    """The output on a terminal with 80 columns."""
    master, slave = pty.openpty()
    before, sys.stdout = sys.stdout, os.fdopen(slave, "w")
    termios.tcsetwinsize(slave, (24, 80))
    try:
        show("table", table)
        sys.stdout.flush()
        return os.read(master, 1 << 16).decode()
    finally:
        sys.stdout.close()
        sys.stdout = before
        os.close(master)


def test_a_terminal_gets_a_table_that_fits() -> None:
    """On a terminal, the table fits the width, contains all cells, and shows markup in them literally."""
    shown = on_terminal(Table(COLUMNS, ({"name": "[bold]k[/bold]", "size": 7},)))

    assert "NAME" in shown
    assert "[bold]k[/bold]" in shown


def test_a_long_table_that_fits_is_cheap(steps: Callable[[Callable[[], object]], int]) -> None:
    """On a terminal, a long table that needs no wrapping costs less than a short one that rich lays out."""
    short, long = (
        Table(COLUMNS, [{"name": "a", "size": 7}] * count) for count in (LONG_ROWS // 2, LONG_ROWS)
    )

    assert ["a        7"] * LONG_ROWS == on_terminal(long).splitlines()[1:]
    assert steps(lambda: on_terminal(long)) < steps(lambda: on_terminal(short))


def test_addresses_and_numbers_are_never_broken() -> None:
    """In a terminal with 80 columns, only texts are folded, and ranges between their addresses."""
    first, last = "fd00:1111:2222:3333:4444:5555:6666:7777", "fd00:1111:2222:3333:4444:5555:6666:8888"
    row = {"key": "k" * 12, "range": f"{first}-{last}", "size": 4294967296, "at": "2026-03-01T12:00:00Z"}
    lines = on_terminal(Table("key range size at", (row,))).splitlines()

    assert [] == [line for line in lines if len(re.sub(r"\x1b\[[0-9;]*m", "", line)) > 80]
    for whole in (f" {first}- ", f" {last} ", " 4294967296 ", " 2026-03-01T12:00:00Z"):
        assert any(whole in line for line in lines), whole


def test_long_texts_are_listed_below_each_other() -> None:
    """
    Rows with long texts are printed as lists, because table columns would be only a few letters wide.

    Headings and addresses are not broken.
    """
    pod, node = "monitoring/prometheus-operator-7db6d8ff4d-abcde" * 2, "ip-10-0-1-1.compute.internal"
    row = {"range": "fd00:1111:2222:3333::1", "pod_or_key": pod, "node": node, "at": "2026-03-01T12:00:00Z"}
    lines = on_terminal(Table("range pod_or_key node at", (row, row))).splitlines()

    assert lines[0] == "RANGE       fd00:1111:2222:3333::1"
    assert lines[3:6] == [f"NODE        {node}", "AT          2026-03-01T12:00:00Z", ""]
    assert pod == "".join(line[12:] for line in lines[1:3])
    assert lines[:5] == lines[6:]


def test_huge_counts_are_rounded_except_in_wide_tables(capsys: pytest.CaptureFixture[str]) -> None:
    """Huge counts, such as those of IPv6 addresses, are rounded except in wide tables."""
    for form, count in (("table", "1.8e19"), ("wide", str(2**64))):
        show(form, Table("size", ({"size": 2**64},)))
        assert ["SIZE", count] == capsys.readouterr().out.split()


def test_a_full_disk_is_one_sentence() -> None:
    """If the output disk is full, the command fails with the reason, and with no further error on exit."""
    before, sys.stdout = sys.stdout, os.fdopen(os.open("/dev/full", os.O_WRONLY), "w")
    try:
        with pytest.raises(Failure, match="cannot write the output: No space left on device"):
            show("json", Table(COLUMNS, ROWS))
    finally:
        sys.stdout.close()
        sys.stdout = before
