"""Simulated faults on real clusters."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from simulations.testbeds.kubernetes import install, runtime
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.faults import FAULTS
from simulations.testbeds.kubernetes.losses import scale_down
from simulations.testbeds.kubernetes.outages import OUTAGES
from simulations.testbeds.kubernetes.programs import KUBERNETES_PROGRAMS, program
from simulations.testbeds.kubernetes.runner import Plan, choose_faults
from simulations.testbeds.kubernetes.steps import electors_of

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


def run(faults: str, **environ: str) -> str:
    """The progress of a run that has each of these faults once, and holds."""
    if not (ROOT / "deploy" / "kubernetes").exists():
        pytest.skip("the manifests are not here")
    command = [sys.executable, "-m", "simulations", "kubernetes", "--seed", "1", "--faults", faults]
    done = subprocess.run(
        [*command, "--count", str(len(faults.split(",")))],
        check=False,
        capture_output=True,
        text=True,
        cwd=ROOT,
        env={**os.environ, **environ},
    )
    assert 0 == done.returncode, done.stdout + done.stderr
    return done.stderr


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.root
@pytest.mark.timeout(900)  # takes minutes; the default limit would kill it and leave a cluster
@pytest.mark.usefixtures("kubernetes_machine")
def test_a_small_run_holds() -> None:
    """A cluster of three nodes with the shipped manifests survives a few faults."""
    progress = run("daemon,routes,partition,away-pools,no-leases,second-network")

    assert f"containerd {runtime.version()} runs on every node" in progress


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.root
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("kubernetes_machine")
def test_the_programs_of_kubernetes_are_enough(tmp_path: Path) -> None:
    """With only the Kubernetes binaries, nodes run the host's containerd: 1.6 on Debian 12, 1.7 on 13."""
    if shutil.which("containerd") is None:
        pytest.skip("binaries are missing: apt-get install containerd")
    for name in KUBERNETES_PROGRAMS:
        (tmp_path / name).symlink_to(program(name))
    own = subprocess.run(["containerd", "--version"], check=True, capture_output=True, text=True).stdout

    progress = run("containerd", KUBEBUILDER_ASSETS=str(tmp_path))

    (version,) = re.findall(r"containerd (\S+) runs on every node", progress)
    assert version in own


@pytest.mark.nightly
@pytest.mark.cluster
@pytest.mark.root
@pytest.mark.timeout(1800)
@pytest.mark.usefixtures("kubernetes_machine")
def test_pods_outlast_a_wrong_image() -> None:
    """A node without a daemon stays Ready for longer than Kubernetes would need to evict its pods."""
    assert "none of 9 pods was restarted" in run("wrong-image")


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.root
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("kubernetes_machine")
def test_a_node_joins_after_a_scale_down_to_one() -> None:
    """After a scale-down to one node, another can join: the autoscaler's taint leaves a single elector."""
    if not (ROOT / "deploy" / "kubernetes").exists():
        pytest.skip("the manifests are not here")
    cluster = Cluster(f"down-{os.getpid()}")
    try:  # a whole run would also wait a minute for the addresses of the deleted nodes
        cluster.start(3, print, with_image=True)
        install.install(cluster, ROOT / "deploy" / "kubernetes")
        scale_down(cluster, Random(1), print)
        names = {node.name for node in cluster.nodes}

        assert {"node-4", "node-5"} < names == electors_of(cluster.nodes[-1])
    finally:
        cluster.stop()


@pytest.mark.nightly
@pytest.mark.cluster
@pytest.mark.root
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("kubernetes_machine")
def test_a_node_joins_after_most_electors_have_vanished() -> None:
    """After most electors and both controllers vanish, a new node runs a pod within two minutes, unaided."""
    assert "after the loss of the nodes" in run("vanish")
