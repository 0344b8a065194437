"""The simulator finds each of the defects that `support.defects` plants in the production code."""

from __future__ import annotations

import multiprocessing
import time
from contextlib import closing
from itertools import chain

import pytest

from simulations.checkers.all_checkers import all_checkers
from support.defects import DEFECTS, Defect, look_for

pytestmark = pytest.mark.computes

MORE_SEEDS = range(1, 21)
"""Seeds to try if the recorded one finds nothing. Changes of the program also change the runs."""

# Workers are forked from a process that has already imported the simulator.
multiprocessing.set_forkserver_preload(["simulations.simulator.run"])

TODAY = int(time.time()) // 86400
"""Each day tries another fifth of the defects; the others run at night."""

every_defect = pytest.mark.parametrize("defect", DEFECTS, ids=[defect.name for defect in DEFECTS])


def test_there_are_enough() -> None:
    """Each checker can find at least one defect, and so can the claims of scenarios."""
    checkers = {checker.name for checker in all_checkers(cooldown_s=0.0)} | {"node", "claim"}

    assert set().union(*(defect.caught_by for defect in DEFECTS)) == checkers


@every_defect
def test_mutations_apply(defect: Defect) -> None:
    """The code that the defect replaces still exists."""
    for change in defect.changes:
        change.check()


@pytest.mark.slow
@pytest.mark.parametrize(
    "defect",
    [
        pytest.param(defect, id=defect.name, marks=[pytest.mark.nightly] if (TODAY + place) % 5 else [])
        for place, defect in enumerate(DEFECTS)
    ],
)
def test_is_caught(defect: Defect) -> None:
    """An expected checker finds the defect with the recorded seed, or with one of a few others."""
    with closing(look_for(defect, chain([defect.seed], MORE_SEEDS))) as outcomes:
        caught = any(defect.is_in(outcome) for outcome in outcomes)

    assert caught, (
        f"neither seed {defect.seed} nor {MORE_SEEDS[0]} to {MORE_SEEDS[-1]} finds it now; look for more: "
        f"PYTHONPATH=tests/lib .venv/bin/python -m support.defects {defect.name} 1-400"
    )
