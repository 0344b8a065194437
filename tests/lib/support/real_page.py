"""Shows the web UI of real daemons."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from cni.install import program_path
from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.relay import Relay


@contextmanager
def running(names: Sequence[str], pools: tuple[str, ...], directory: Path) -> Iterator[Cluster]:
    """Runs a cluster on loopback, with production timings so that CPU load makes no member seem dead."""
    with Relay(list(names)) as relay:
        plans = [replace(plan, preset="lan") for plan in plan_cluster(names, relay, directory, pools)]
        with Cluster(plans, program_path()) as cluster:
            cluster.start()
            yield cluster


@contextmanager
def serving_ui(path: Path) -> Iterator[str]:
    """Runs `weaveipam ui` for a daemon's socket, and yields the address that it prints."""
    command = [sys.executable, "-m", "weaveipam", "--socket", str(path), "ui"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield process.stdout.readline().strip()
        finally:
            process.terminate()
    assert process.returncode == 0
