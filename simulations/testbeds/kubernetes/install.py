"""Installs weaveipam in a cluster from its manifests, as a user does, and waits until every node is Ready."""

from __future__ import annotations

import time
from pathlib import Path

import simulations
from simulations.testbeds.kubernetes import observe
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.programs import CannotStartError

_READY_TIMEOUT_S = 120.0


def shipped_manifests() -> Path:
    """
    The manifests of this checkout.

    Raises:
        CannotStartError: weaveipam runs from a package, which has none.
    """
    path = Path(simulations.__path__[0]).parent / "deploy" / "kubernetes"
    if not path.exists():
        raise CannotStartError(f"{path} does not exist: --manifests names the directory with a kustomization")
    return path


def install(cluster: Cluster, manifests: Path) -> float:
    """
    Applies manifests, and returns after how many seconds all nodes were Ready.

    Args:
        cluster: One whose nodes have weaveipam's image.
        manifests: A directory with a kustomization, or a file.

    Raises:
        CannotStartError: they were refused, or a node was not Ready in time.
    """
    began = time.monotonic()
    option = "--kustomize" if manifests.is_dir() else "--filename"
    response = cluster.control.kubectl(["apply", option, str(manifests)])
    if response.returncode != 0:
        raise CannotStartError(f"kubectl apply {option} {manifests}: {response.stderr.strip()}")
    return wait_nodes_ready(cluster, began)


def wait_nodes_ready(cluster: Cluster, began: float) -> float:
    """How many seconds after a time of `time.monotonic()` all nodes were Ready; errors as of `install`."""
    while True:
        nodes = observe.objects(cluster, "nodes")
        waiting = [node["metadata"]["name"] for node in nodes if not observe.is_true(node, "Ready")]
        passed_s = time.monotonic() - began
        if not waiting:
            return passed_s
        if passed_s > _READY_TIMEOUT_S:
            raise CannotStartError(f"not Ready after {passed_s:.0f} s: {', '.join(waiting)}")
        time.sleep(0.2)
