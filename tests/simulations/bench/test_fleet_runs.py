"""Scale measurements that run in separate processes."""

from __future__ import annotations

from random import Random

import pytest

from simulations.bench.bench import FailedError
from simulations.bench.fleet_runs import fleet_runs
from simulations.scale.dissemination import Readings
from simulations.scale.fleet import Fleet
from simulations.scale.measures import Measurement


def moved(fleet: Fleet, rng: Random) -> Readings:
    """A measurement that changes the cluster. It returns the cluster's time and a random number."""
    fleet.run(1.0)
    return {"now": fleet.now, "chance": rng.random()}


def failing(_fleet: Fleet, _rng: Random) -> Readings:
    """A measurement with a bug."""
    raise ZeroDivisionError


@pytest.mark.slow
def test_runs_begin_with_the_same_cluster() -> None:
    """Each run starts with the same cluster and its own random numbers."""
    told: list[str] = []
    runs = list(fleet_runs([Measurement(name="moved", run=moved, seeds={0: 3})], [2, 3], told.append))

    assert [(run.nodes, run.seed) for run in runs] == [(2, 0), (2, 1), (2, 2), (3, 0), (3, 1), (3, 2)]
    assert len({run.readings["now"] for run in runs}) == 1
    assert len({run.readings["chance"] for run in runs}) == 3
    assert len(told) == 2 + 6


def test_runs_that_are_done_are_not_repeated() -> None:
    """A run that already has a result is skipped, and no cluster is built for it."""
    one = Measurement(name="moved", run=moved, seeds={0: 1})
    (run,) = fleet_runs([one], [2], lambda _line: None)
    told: list[str] = []

    assert list(fleet_runs([one], [2], told.append, {run.key})) == []
    assert told == []


def test_a_run_that_fails_is_told(capfd: pytest.CaptureFixture[str]) -> None:
    """A failed run raises an exception that names it, and prints the original error on standard error."""
    one = Measurement(name="failing", run=failing, seeds={0: 1})
    with pytest.raises(FailedError, match="failing with 2 nodes, seed 0"):
        list(fleet_runs([one], [2], lambda _line: None))
    assert "ZeroDivisionError" in capfd.readouterr().err
