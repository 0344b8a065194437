"""Scenarios are found by name."""

from __future__ import annotations

import pytest

from simulations import scenarios


def test_names_are_those_of_files() -> None:
    """The file `split_two.py` has the scenario `split-two`. Names are sorted, and all can be loaded."""
    names = scenarios.names()

    assert "split-two" in names
    assert sorted(names) == list(names)
    assert [] == [name for name in names if not scenarios.load(name).NODES]


def test_sentence_is_the_first_line() -> None:
    """`list` shows the first line of a scenario's docstring."""
    assert (
        "A partition into two halves. Both continue to allocate, and then it heals."
        == scenarios.description_of(scenarios.load("split-two"))
    )


def test_pool_is_its_own_or_everybodys() -> None:
    """A scenario can name its range. Most use the default."""
    assert scenarios.pool(scenarios.load("cold-start")) == "10.32.0.0/22"
    assert scenarios.pool(scenarios.load("split-two")) == "10.32.0.0/24"


@pytest.mark.parametrize("name", ["", "split_two", "splt-two", "../cli", "__init__"])
def test_unknown_names_are_refused(name: str) -> None:
    """Only names of scenarios can be loaded."""
    with pytest.raises(LookupError):
        scenarios.load(name)
