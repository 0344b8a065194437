"""Landmarks, which are rare states that runs should reach."""

from __future__ import annotations

from simulations.simulator.landmarks import LANDMARKS, reached, sum_reached


def test_every_landmark_has_a_number() -> None:
    """Landmarks that were not reached have 0, other names are left out, and the order is fixed."""
    found = reached({"torn": 3, "something else": 7})

    assert tuple(found) == tuple(LANDMARKS)
    assert found["torn"] == 3
    assert sum(found.values()) == 3


def test_runs_are_added_up() -> None:
    """The numbers of several runs are added. Without runs, all are 0."""
    assert sum_reached([reached({"torn": 1}), reached({"torn": 2, "paused": 1})]) == reached(
        {"torn": 3, "paused": 1}
    )
    assert sum_reached([]) == reached({})


def test_each_has_a_meaning_of_its_own() -> None:
    """No two landmarks have the same description."""
    assert len(set(LANDMARKS.values())) == len(LANDMARKS)
