"""Removals in a measured cluster."""

from __future__ import annotations

from random import Random

import pytest

from simulations.scale.fleet import Fleet
from simulations.scale.removals import reclaim, reclaim_most

pytestmark = pytest.mark.computes


@pytest.mark.nightly
def test_one_is_removed(fleet: Fleet) -> None:
    """After one ballot, all other nodes have the same ring without the removed node."""
    readings = reclaim(fleet, Random(1))

    removed_s, usable_s = readings["removed_s"], readings["usable_s"]
    assert isinstance(removed_s, float)
    assert isinstance(usable_s, float)
    assert removed_s <= usable_s < 10
    assert readings["ballots"] == 1
    assert len({run.owner for run in fleet.runs(fleet.running()[0])}) == 11


@pytest.mark.slow
def test_most_are_removed(fleet: Fleet) -> None:
    """The last of twelve nodes owns all addresses within 20 s."""
    readings = reclaim_most(fleet, Random(1))

    assert isinstance(readings["usable_s"], float)
    assert readings["usable_s"] < 20
    assert readings["ballots"] == 1
    assert len({run.owner for run in fleet.runs(fleet.running()[0])}) == 1
