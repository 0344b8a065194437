"""
Scripts read the CLI's tables by position, so released columns must keep their order.

Every table is an `output.Table` with explicit columns. These tests find each one in the sources.
"""

from __future__ import annotations

import ast
import importlib
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

CLI = Path(__file__).resolve().parents[2] / "weaveipam" / "cli"
RECORD = Path(__file__).with_name("table_columns.txt")

pytestmark = pytest.mark.sources


def columns_of(node: ast.expr, constants: Mapping[str, object]) -> str:
    """The columns in an expression. A part that is only known at run time stays as `{SOURCE}`."""
    match node:
        case ast.Constant(value=str(text)):
            return text
        case ast.Name(id=name) if name.isupper():
            return str(constants[name])
        case ast.JoinedStr(values=parts):
            return "".join(columns_of(part, constants) for part in parts)
        case ast.FormattedValue(value=value):
            return columns_of(value, constants)
        case ast.Call(func=ast.Attribute(attr="replace", value=value), args=[old, new]):
            columns = columns_of(value, constants)
            return columns.replace(columns_of(old, constants), columns_of(new, constants))
    return "{" + ast.unparse(node) + "}"


def find_tables() -> Iterator[tuple[str, str]]:
    """Yields the module and the columns of each table."""
    for path in sorted(CLI.rglob("*.py")):
        module = ".".join(path.relative_to(CLI).with_suffix("").parts)
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Call) and ast.unparse(node.func) in {"Table", "output.Table"}:
                constants = vars(importlib.import_module(f"weaveipam.cli.{module}"))
                keywords = (each.value for each in node.keywords if each.arg == "columns")
                yield module, columns_of(next(keywords, None) or node.args[0], constants)


def read_record() -> set[tuple[str, str]]:
    """The module and the columns of each recorded table."""
    lines = (line for line in RECORD.read_text().splitlines() if not line.startswith("#"))
    return {(module, columns) for module, _, columns in (line.partition(": ") for line in lines)}


def test_recorded_columns_keep_their_position() -> None:
    """Each recorded table still starts with its recorded columns, so a new column can only go last."""
    tables = set(find_tables())
    moved = [
        f"{module}: {columns}"
        for module, columns in sorted(read_record())
        if not any(its == module and f"{now} ".startswith(f"{columns} ") for its, now in tables)
    ]
    assert not moved, "these tables have changed. Restore their columns, and add new columns at the end"


def test_every_column_is_recorded() -> None:
    """Every table and column is recorded, so that a new one is protected from its first release."""
    missing = [f"{module}: {columns}" for module, columns in sorted(set(find_tables()) - read_record())]
    assert not missing, f"add these tables or their last columns to {RECORD.name}"


def test_no_table_hides_its_columns_in_a_variable() -> None:
    """No table keeps its columns in a variable, because the record would not notice a change to them."""
    assert [] == [table for table in find_tables() if table[1].strip("{}").isidentifier() and "{" in table[1]]
