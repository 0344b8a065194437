"""Reading tables key by key."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.config.tables import Table

KEYS = ("one", "other")


def test_absent_keys() -> None:
    """Each method returns its empty value, and adds no problem."""
    problems: list[str] = []
    table = Table({}, KEYS, problems)

    assert ("", "x", [], None, None, {}, []) == (
        table.text("one"),
        table.text("one", "x"),
        table.texts("one"),
        table.number("one", 0, 9),
        table.switch("one"),
        table.pairs("one"),
        table.tables("one", KEYS),
    )
    assert "one" not in table.table("one", KEYS)
    assert [] == problems


@pytest.mark.parametrize(
    ("value", "wrong"),
    [
        ("x", ["number", "switch", "pairs", "table", "tables"]),
        (["x"], ["text", "number", "switch", "pairs", "table", "tables"]),
        (5, ["text", "texts", "switch", "pairs", "table", "tables"]),
        (10, ["text", "texts", "number", "switch", "pairs", "table", "tables"]),
        (True, ["text", "texts", "number", "pairs", "table", "tables"]),
        ({"one": "x"}, ["text", "texts", "number", "switch", "tables"]),
        ([{"one": "x"}], ["text", "texts", "number", "switch", "pairs", "table"]),
    ],
)
def test_a_value_of_a_wrong_type_is_a_problem(value: Any, wrong: list[str]) -> None:
    """A value of the wrong type is reported with its key and value, and reading continues."""
    found = []
    ways: dict[str, tuple[Any, ...]] = {
        "text": (),
        "texts": (),
        "number": (0, 9),
        "switch": (),
        "pairs": (),
        "table": (KEYS,),
        "tables": (KEYS,),
    }
    for way, arguments in ways.items():
        problems: list[str] = []
        getattr(Table({"one": value}, KEYS, problems), way)("one", *arguments)
        if problems:
            found.append(way)
            assert problems[0].startswith("one: expected ")
            assert repr(value) in problems[0]
    assert wrong == found


def test_problems_of_inner_tables_have_their_place() -> None:
    """Problems in nested tables, including unknown keys, are reported with their location."""
    problems: list[str] = []
    table = Table({"one": [{}, {"other": 7, "on": 1}]}, KEYS, problems)
    for inner in table.tables("one", KEYS):
        inner.text("other")

    assert [
        "one[1].there is no 'on'; did you mean one?",
        "one[1].other: expected a string, not 7",
    ] == problems
