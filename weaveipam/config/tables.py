"""
Reads tables of TOML and JSON key by key.

A wrong value is added to the list of problems, and reading continues, so that all problems are reported at
once.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Any, Self, TypeVar

from weaveipam.config.options import check_keys

T = TypeVar("T")

SHOWN_CHARACTERS_MAX = 80
"""Most characters of a wrong value in a message."""


class Table:
    """
    One table.

    Args:
        values: Any values that TOML or JSON has.
        keys: The allowed keys.
        problems: Gets a sentence for each problem.
        place: The place of this table in the file. Messages have it before each key.
    """

    noun = "table"
    """The format's word for a table."""
    takes_single = True
    """Whether a single string may stand for a list with this string."""

    def __init__(
        self, values: Mapping[str, Any], keys: Collection[str], problems: list[str], place: str = ""
    ) -> None:
        self.values = values
        self.place = place
        self.problems = problems
        problems += [f"{place}{problem}" for problem in check_keys(values, keys)]

    def __contains__(self, key: str) -> bool:
        return key in self.values

    def get(self, key: str) -> Any:
        """The value of a key, of any type; None if it is absent."""
        return self.values.get(key)

    def wrong(self, key: str, sentence: str) -> None:
        """Adds a problem with a key."""
        self.problems.append(f"{self.place}{key}: {sentence}")

    def text(self, key: str, default: str = "") -> str:
        """A string."""
        value = self._value(key, "a string", str)
        return default if value is None else str(value)

    def texts(self, key: str) -> list[str]:
        """A list of strings. A single string becomes a list, and an empty one an empty list."""
        if self.takes_single and isinstance(self.get(key), str):
            return [self.get(key)]
        return self._value(key, "a list of strings", list, str) or []

    def number(self, key: str, least: int, greatest: int | None = None) -> int | None:
        """An integer from `least` to `greatest`. None: there is no upper limit."""
        value = self.get(key)
        if value is None or (
            type(value) is int and least <= value and (greatest is None or value <= greatest)
        ):
            return value
        self.expected(
            key, f"a whole number of {least} " + ("or more" if greatest is None else f"to {greatest}")
        )
        return None

    def switch(self, key: str) -> bool | None:
        """True or false; None if the key is absent."""
        value: bool | None = self._value(key, "true or false", bool)
        return value

    def pairs(self, key: str) -> dict[str, str]:
        """A table of strings."""
        return self._value(key, f"a {self.noun} of strings", dict, str) or {}

    def table(self, key: str, keys: Collection[str] = ()) -> Self:
        """A table in this one. An absent one is empty."""
        return self.inner(self._value(key, f"a {self.noun}", dict) or {}, keys, f"{self.place}{key}.")

    def tables(self, key: str, keys: Collection[str] = ()) -> list[Self]:
        """A list of tables in this one."""
        tables = self._value(key, f"a list of {self.noun}s", list, dict) or []
        return [self.inner(item, keys, f"{self.place}{key}[{index}].") for index, item in enumerate(tables)]

    def _value(self, key: str, expected: str, kind: type, items: type = object) -> Any:
        """The value of a key; None if it is absent, or is not of this type with such items."""
        value = self.get(key)
        inside = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
        if value is None or (isinstance(value, kind) and all(isinstance(item, items) for item in inside)):
            return value
        self.expected(key, expected)
        return None

    def expected(self, key: str, expected: str) -> None:
        """Adds a problem with a key that has an unexpected value."""
        shown = repr(self.get(key))
        if len(shown) > SHOWN_CHARACTERS_MAX:
            shown = f"{shown[:SHOWN_CHARACTERS_MAX]}..."
        self.wrong(key, f"expected {expected}, not {shown}")

    def inner(self, values: Mapping[str, Any], keys: Collection[str], place: str) -> Self:
        """A table in this one, with the same list of problems."""
        return type(self)(values, keys, self.problems, place)

    def parsed(self, key: str, parse: Callable[[str], T]) -> list[T]:
        """As `texts`, each converted by `parse`, which raises ValueError with a message."""
        values: list[T] = []
        for text in self.texts(key):
            try:
                values.append(parse(text))
            except ValueError as error:
                self.wrong(key, str(error))
        return values
