"""
Type-checked access to the values in a TOML table or JSON object.

An invalid value does not raise an exception. It is recorded in a list of problems and parsing continues, so
that all problems can be reported together.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Any, Self, TypeVar

from weaveipam.config.options import check_keys

T = TypeVar("T")

SHOWN_CHARACTERS_MAX = 80
"""The most characters of an invalid value that a message quotes."""


class Table:
    """
    A TOML table or JSON object, with getters that validate the type of each value.

    Args:
        values: The decoded table, whose values may have any TOML or JSON type.
        keys: The allowed keys. Any other key is recorded as a problem.
        problems: Receives a message for each problem.
        place: The table's location in the file, which messages use as a prefix for each key.
    """

    noun = "table"
    """What error messages call a table. Subclasses for JSON use `object`."""
    takes_single = True
    """Whether a single string is accepted in place of a list of strings."""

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
        """Returns the value of a key without checking its type, or None if the key is absent."""
        return self.values.get(key)

    def reject(self, key: str, sentence: str) -> None:
        """Records a problem with a key. Subclasses can raise an exception instead."""
        self.problems.append(f"{self.place}{key}: {sentence}")

    def text(self, key: str, default: str = "") -> str:
        """Returns a string, or `default` if the key is absent or invalid."""
        value = self._value(key, "a string", str)
        return default if value is None else str(value)

    def texts(self, key: str) -> list[str]:
        """
        Returns a list of strings, which is empty if the key is absent or invalid.

        If `takes_single` is true, a single string is treated as a list with one item.
        """
        if self.takes_single and isinstance(self.get(key), str):
            return [self.get(key)]
        return self._value(key, "a list of strings", list, str) or []

    def number(self, key: str, least: int, greatest: int | None = None) -> int | None:
        """
        Returns an integer from `least` to `greatest`, or None if the key is absent or invalid.

        If `greatest` is None, there is no upper limit.
        """
        value = self.get(key)
        if value is None or (
            type(value) is int and least <= value and (greatest is None or value <= greatest)
        ):
            return value
        self.reject_value(
            key, f"a whole number of {least} " + ("or more" if greatest is None else f"to {greatest}")
        )
        return None

    def switch(self, key: str) -> bool | None:
        """Returns a boolean, or None if the key is absent or invalid."""
        value: bool | None = self._value(key, "true or false", bool)
        return value

    def pairs(self, key: str) -> dict[str, str]:
        """Returns a mapping of strings, which is empty if the key is absent or invalid."""
        return self._value(key, f"a {self.noun} of strings", dict, str) or {}

    def table(self, key: str, keys: Collection[str] = ()) -> Self:
        """Returns a nested table with the allowed `keys`. It is empty if the key is absent or invalid."""
        return self.inner(self._value(key, f"a {self.noun}", dict) or {}, keys, f"{self.place}{key}.")

    def tables(self, key: str, keys: Collection[str] = ()) -> list[Self]:
        """Returns a list of nested tables, each with the allowed `keys`."""
        tables = self._value(key, f"a list of {self.noun}s", list, dict) or []
        return [self.inner(item, keys, f"{self.place}{key}[{index}].") for index, item in enumerate(tables)]

    def _value(self, key: str, expected: str, kind: type, items: type = object) -> Any:
        """Returns the value of a key if it is a `kind` that contains only `items`, and otherwise None."""
        value = self.get(key)
        inside: Collection[Any] = ()
        if isinstance(value, dict):
            inside = value.values()
        elif isinstance(value, list):
            inside = value
        if value is None or (isinstance(value, kind) and all(isinstance(item, items) for item in inside)):
            return value
        self.reject_value(key, expected)
        return None

    def reject_value(self, key: str, expected: str) -> None:
        """Records that a key's value is not what was expected, and quotes the value."""
        shown = repr(self.get(key))
        if len(shown) > SHOWN_CHARACTERS_MAX:
            shown = f"{shown[:SHOWN_CHARACTERS_MAX]}..."
        self.reject(key, f"expected {expected}, not {shown}")

    def inner(self, values: Mapping[str, Any], keys: Collection[str], place: str) -> Self:
        """Creates a nested table that shares this table's list of problems."""
        return type(self)(values, keys, self.problems, place)

    def parsed(self, key: str, parse: Callable[[str], T]) -> list[T]:
        """Returns a list of strings converted by `parse`. A ValueError from it is recorded as a problem."""
        values: list[T] = []
        for text in self.texts(key):
            try:
                values.append(parse(text))
            except ValueError as error:
                self.reject(key, str(error))
        return values
