"""Real clusters start, run side by side, and leave nothing behind."""

from __future__ import annotations

import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.cli import kubernetes
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.layout import valid_name

ROOT = Path(__file__).resolve().parents[4]


def test_names_fit_namespaces_and_directories() -> None:
    """A cluster's name is short, and has only characters that are valid in paths and namespaces."""
    assert valid_name("run-7")
    assert not any(map(valid_name, ("", "-a", "a/b", "..", "A", "x" * 32)))


def test_every_subcommand_has_examples_that_it_understands() -> None:
    """Each subcommand's help ends with examples, and the options in them exist."""
    for name, command in kubernetes.commands.items():
        lines = (command.epilog or "").splitlines()[2:]
        options = {opt for param in command.params for opt in param.opts}
        assert lines, name
        for line in lines:
            words = shlex.split(line)
            assert ["python", "-m", "simulations", "kubernetes", name] == words[:5], line
            assert {word for word in words if word.startswith("--")} <= options, line


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.root
@pytest.mark.usefixtures("kubernetes_machine")
def test_a_detached_cluster_stays_until_down() -> None:
    """After `up --detach` the cluster runs and its scripts work. `down` removes everything."""
    cluster = Cluster("test-detached")
    begin = [sys.executable, "-m", "simulations", "kubernetes"]
    subprocess.run(
        [*begin, "up", "--name", cluster.layout.name, "--nodes", "1", "--detach"], check=True, cwd=ROOT
    )
    try:
        hostname = subprocess.run(
            [cluster.layout.directory / "node", "1", "hostname"], check=True, capture_output=True, text=True
        )
        nodes = cluster.control.kubectl(["get", "nodes", "--output=name"])
    finally:
        subprocess.run([*begin, "down", "--name", cluster.layout.name], check=True, cwd=ROOT)

    assert "node-1\n" == hostname.stdout
    assert "node/node-1\n" == nodes.stdout
    assert not cluster.exists
    assert not cluster.network.control.exists()
