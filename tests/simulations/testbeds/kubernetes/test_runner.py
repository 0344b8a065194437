"""The choice of the faults for a run on a real cluster."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from simulations.testbeds.kubernetes.faults import FAULTS
from simulations.testbeds.kubernetes.outages import OUTAGES
from simulations.testbeds.kubernetes.runner import Plan, choose_faults

ROOT = Path(__file__).resolve().parents[4]
PLAN = Plan(seed=1, nodes=3, faults=tuple(FAULTS), count=len(FAULTS), manifests=ROOT, images=None)


def test_every_kind_of_fault_comes_before_any_comes_again() -> None:
    """If there are as many faults as kinds, each kind occurs once. The seed decides the order."""
    assert sorted(FAULTS) == sorted(choose_faults(PLAN))
    assert choose_faults(PLAN) == choose_faults(PLAN)
    assert any(choose_faults(PLAN) != choose_faults(replace(PLAN, seed=seed)) for seed in range(2, 5))


def test_two_nodes_have_no_outages() -> None:
    """A two-node cluster gets no outage faults, because it has no majority while one node is off."""
    assert FAULTS.keys() - OUTAGES.keys() == set(choose_faults(replace(PLAN, nodes=2)))


def test_there_may_be_no_faults() -> None:
    """A run can have no faults. It then only starts and checks a cluster."""
    assert [] == choose_faults(replace(PLAN, faults=()))
    assert [] == choose_faults(replace(PLAN, count=0))
