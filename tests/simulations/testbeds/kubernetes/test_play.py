"""Simulated faults on real clusters."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.faults import FAULTS
from simulations.testbeds.kubernetes.outages import OUTAGES
from simulations.testbeds.kubernetes.play import Plan, draw

ROOT = Path(__file__).resolve().parents[4]
PLAN = Plan(seed=1, nodes=3, faults=tuple(FAULTS), count=len(FAULTS), manifests=ROOT, images=None)


def test_every_kind_of_fault_comes_before_any_comes_again() -> None:
    """If there are as many faults as kinds, each kind occurs once. The seed decides the order."""
    assert sorted(FAULTS) == sorted(draw(PLAN))
    assert draw(PLAN) == draw(PLAN)
    assert any(draw(PLAN) != draw(replace(PLAN, seed=seed)) for seed in range(2, 5))


def test_two_nodes_have_no_outages() -> None:
    """They have no majority while one is off."""
    assert FAULTS.keys() - OUTAGES.keys() == set(draw(replace(PLAN, nodes=2)))


def test_there_may_be_no_faults() -> None:
    """A run can have no faults. It then only starts and checks a cluster."""
    assert [] == draw(replace(PLAN, faults=()))
    assert [] == draw(replace(PLAN, count=0))


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.root
@pytest.mark.timeout(900)  # takes minutes; the default limit would kill it and leave a cluster
@pytest.mark.skipif(not (ROOT / "deploy" / "kubernetes").exists(), reason="the manifests are not here")
@pytest.mark.usefixtures("kubernetes_machine")
def test_a_small_run_holds() -> None:
    """A cluster of three nodes with the shipped manifests survives a few faults."""
    command = [sys.executable, "-m", "simulations", "kubernetes", "--seed", "1", "--count", "4"]
    done = subprocess.run(
        [*command, "--faults", "daemon,routes,partition,away-pools"],
        check=False,
        capture_output=True,
        text=True,
        cwd=ROOT,
    )

    assert 0 == done.returncode, done.stdout + done.stderr
