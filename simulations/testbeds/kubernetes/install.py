"""Installs weaveipam from its manifests, as a user would, and waits until every node is Ready."""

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
    Returns the directory with this checkout's manifests.

    Raises:
        CannotStartError: weaveipam is running from an installed package, which has no manifests.
    """
    path = Path(simulations.__path__[0]).parent / "deploy" / "kubernetes"
    if not path.exists():
        raise CannotStartError(f"{path} does not exist. Set --manifests to a directory with a kustomization")
    return path


def install(cluster: Cluster, manifests: Path) -> float:
    """
    Applies the manifests, and returns the number of seconds until all nodes were Ready.

    Args:
        cluster: A running cluster whose nodes already have the weaveipam image.
        manifests: A directory with a kustomization, or a single file.

    Raises:
        CannotStartError: the manifests were rejected, or a node was not Ready in time.
    """
    began = time.monotonic()
    option = "--kustomize" if manifests.is_dir() else "--filename"
    response = cluster.control.kubectl(["apply", option, str(manifests)])
    if response.returncode != 0:
        raise CannotStartError(f"kubectl apply {option} {manifests}: {response.stderr.strip()}")
    return wait_nodes_ready(cluster, began)


def wait_nodes_ready(cluster: Cluster, began: float) -> float:
    """
    Waits until all nodes are Ready, and returns the seconds since `began`, a `time.monotonic()` value.

    Raises:
        CannotStartError: a node was not Ready in time.
    """
    left_s = max(0, began + _READY_TIMEOUT_S - time.monotonic())
    command = ["wait", "--for=condition=Ready", "nodes", "--all", f"--timeout={left_s:.0f}s"]
    response = cluster.control.kubectl(command)
    elapsed_s = time.monotonic() - began
    if response.returncode != 0:
        nodes = observe.objects(cluster, "nodes")
        names = ", ".join(node["metadata"]["name"] for node in nodes if not observe.is_true(node, "Ready"))
        raise CannotStartError(f"not Ready after {elapsed_s:.0f} s: {names or response.stderr.strip()}")
    return elapsed_s
