"""On real kubelets, damage to a node's files and processes heals, and pods without a network are reported."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes import install, observe, workload
from simulations.testbeds.kubernetes.cluster import Cluster, remove_leftovers
from simulations.testbeds.kubernetes.faults import container_processes
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.silent_outages import problems
from simulations.testbeds.waiting import TIMEOUT_S, wait_until

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
MORE_S = 60.0
"""Seconds beyond the usual patience, which together make two minutes."""

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.usefixtures("kubernetes_machine"),
]


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """Four nodes with weaveipam as their pod network."""
    remove_leftovers()
    made = Cluster(f"healing-{os.getpid()}")
    try:
        made.start(4, print, with_image=True)
        install.install(made, DEPLOY / "kubernetes")
        yield made
    finally:
        made.stop()


def test_damage_heals_or_is_reported(cluster: Cluster) -> None:
    """Each node suffers another fault. Only the one that we cannot repair is left for `check` to report."""
    no_plugin, no_sockets, hung, broken = cluster.nodes

    def routes(node: Node) -> set[int]:
        found = set()
        for pid in container_processes(cluster, node, "routes"):
            with suppress(OSError):  # the processes of probes come and go
                if b"--install-cni" in Path(f"/proc/{pid}/cmdline").read_bytes():
                    found.add(pid)
        return found

    before = {node.name: routes(node) for node in cluster.nodes}
    for name in ("weaveipam", "weaveipam-veth", "loopback"):
        (no_plugin.directory / "disk/opt/cni/bin" / name).unlink()
    assert no_sockets.run(["rm", "-r", "/run/weaveipam"]).returncode == 0
    for pid in before[hung.name]:
        os.kill(pid, signal.SIGSTOP)
    (broken.directory / "disk/opt/cni/bin/weaveipam-veth").write_text("#!/bin/sh\nexit 1\n")
    workload.apply(cluster, [workload.idle_pod(node.name, node.name) for node in cluster.nodes])

    def has_healed() -> bool:
        are_restarted = all(routes(node) - before[node.name] for node in (no_sockets, hung))
        return are_restarted and all(observe.address_of(cluster, node.name) for node in cluster.nodes[:3])

    wait_until(has_healed, timeout_s=TIMEOUT_S + MORE_S)
    wait_until(lambda: len(problems(cluster)) == 1)
    (problem,) = problems(cluster)
    assert f"pod-without-network: Pod default/{broken.name} has" in problem
    assert 'plugin type="weaveipam-veth" failed' in problem
    assert all(routes(node) == before[node.name] for node in (no_plugin, broken))
