"""Mutations of functions are found by their code, and refused if that is gone."""

from __future__ import annotations

import pytest

from support.mutation import GoneError, Mutation


def rounded(value: float, *, step: int = 10) -> int:
    """A function for the tests to change."""
    whole = round(
        value / step,
    )
    return whole * step


def test_an_expression_is_replaced() -> None:
    """Formatting does not matter, each `...` keeps its expression, and defaults stay."""
    assert rounded(27) == 30

    Mutation(rounded, "round(...)", "int(...)").apply()

    assert rounded(27) == 20


def test_a_statement_is_replaced() -> None:
    """A pattern may be a whole statement."""

    def first(numbers: list[int]) -> int:
        numbers.sort()
        return numbers[0]

    Mutation(first, "return ...", "return -(...)").apply()

    assert first([3, 2]) == -2


def test_a_function_is_changed_twice() -> None:
    """A second change keeps the first one."""

    def difference(one: int, other: int) -> int:
        return one - other

    Mutation(difference, "one", "one * 10").apply()
    Mutation(difference, "other", "other * 100").apply()

    assert difference(1, 2) == -190


@pytest.mark.parametrize("old", ["round(value)", "step"])
def test_what_is_gone_or_ambiguous_is_refused(old: str) -> None:
    """A missing or ambiguous pattern is rejected with an error that names the function and the pattern."""
    with pytest.raises(GoneError, match=rf"`{old.partition('(')[0]}.*rounded.* [02] times"):
        Mutation(rounded, old, "value").check()


def test_a_renamed_attribute_is_refused() -> None:
    """A mutation that uses a renamed attribute is rejected, as it would raise instead of misbehaving."""
    with pytest.raises(GoneError, match="has no before"):
        Mutation(Mutation.apply, "self.function", "self.before").check()
