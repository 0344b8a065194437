"""The times of `weaveipam history`. `tests/e2e/test_history.py` runs the command."""

from __future__ import annotations

import pytest

from weaveipam.cli.history import period


@pytest.mark.parametrize(
    ("text", "first", "last"),
    [
        ("2026-12-22 utc", "22T00:00:00", "22T23:59:59"),
        ("2026-12-22 9:03Z", "22T09:03:00", "22T09:03:59"),
        ("2026-12-22T14:03:10.123456789Z", "22T14:03:10", "22T14:03:10"),
        (" 2026-12-22 23:03:10 -0500 ", "23T04:03:10", "23T04:03:10"),
    ],
)
def test_a_time_is_as_long_as_its_last_unit(text: str, first: str, last: str) -> None:
    """Logs write times in many ways."""
    assert (f"2026-12-{first}Z", f"2026-12-{last}Z") == period(text)


@pytest.mark.parametrize("text", ["yesterday", "14:03", "22.12.2026", "2026-12-22 14:03 CET", "2026-13-01"])
def test_an_unclear_time_is_refused(text: str) -> None:
    """Nothing is guessed."""
    with pytest.raises(ValueError, match=r"expected a time|month"):
        period(text)
