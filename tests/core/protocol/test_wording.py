"""The names that messages suggest to users."""

from __future__ import annotations

import pytest

from weaveipam.core.protocol.wording import NAMED_MAX, did_you_mean, listed


@pytest.mark.parametrize(
    ("name", "expected"),
    [("pds", " Did you mean pods?"), ("podss", " Did you mean pods?"), ("db", ""), ("", "")],
)
def test_only_a_name_that_is_alike_is_suggested(name: str, expected: str) -> None:
    """Typing errors are recognised. A different word gets no suggestion."""
    assert expected == did_you_mean(name, ["pods", "vms"])


def test_the_nearest_of_many_is_found() -> None:
    """The most similar name is found, however many dissimilar names there are."""
    assert " Did you mean rack-7?" == did_you_mean("rak-7", [*(f"zone-{n}" for n in range(5000)), "rack-7"])


def test_after_a_few_names_the_others_are_counted() -> None:
    """A message lists a few names and counts the rest, so that it stays short."""
    names = [f"n{number}" for number in range(NAMED_MAX + 3)]
    assert "n0, n1, n2, n3, n4" == listed(names[:NAMED_MAX])
    assert "n0, n1, n2, n3, n4 and 3 more" == listed(names)
