"""weaveipam survives the faults that `python -m simulations kubernetes` injects into real clusters."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes import runtime
from simulations.testbeds.kubernetes.programs import KUBERNETES_PROGRAMS, program

ROOT = Path(__file__).resolve().parents[3]

pytestmark = [pytest.mark.cluster, pytest.mark.root, pytest.mark.usefixtures("kubernetes_machine")]


def run(faults: str, nodes: int = 3, **environ: str) -> str:
    """The progress of a run that has each of these faults once, and holds."""
    if not (ROOT / "deploy" / "kubernetes").exists():
        pytest.skip("the manifests are not here")
    command = [sys.executable, "-m", "simulations", "kubernetes", "--seed", "1", "--faults", faults]
    done = subprocess.run(
        [*command, f"--nodes={nodes}", "--count", str(len(faults.split(",")))],
        check=False,
        capture_output=True,
        text=True,
        cwd=ROOT,
        env={**os.environ, **environ},
    )
    assert 0 == done.returncode, done.stdout + done.stderr
    return done.stderr


@pytest.mark.slow
@pytest.mark.timeout(900)  # takes minutes; the default limit would kill it and leave a cluster
def test_a_small_run_holds() -> None:
    """A cluster of three nodes with the shipped manifests survives a few faults."""
    progress = run("daemon,routes,partition,away-pools,no-leases,second-network")

    assert f"containerd {runtime.version()} runs on every node" in progress


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_the_programs_of_kubernetes_are_enough(tmp_path: Path) -> None:
    """With only the Kubernetes binaries, nodes run the host's containerd: 1.6 on Debian 12, 1.7 on 13."""
    if shutil.which("containerd") is None:
        pytest.skip("binaries are missing: apt-get install containerd")
    for name in KUBERNETES_PROGRAMS:
        (tmp_path / name).symlink_to(program(name))
    own = subprocess.run(["containerd", "--version"], check=True, capture_output=True, text=True).stdout

    progress = run("containerd", nodes=2, KUBEBUILDER_ASSETS=str(tmp_path))

    (version,) = re.findall(r"containerd (\S+) runs on every node", progress)
    assert version in own


@pytest.mark.nightly
@pytest.mark.timeout(1800)
def test_pods_outlast_a_wrong_image() -> None:
    """A node without a daemon stays Ready for longer than Kubernetes would need to evict its pods."""
    assert "none of 9 pods was restarted" in run("wrong-image")


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_a_node_joins_after_most_electors_have_vanished() -> None:
    """After most electors and both controllers vanish, a new node runs a pod within two minutes, unaided."""
    assert "after the loss of the nodes" in run("vanish")
