"""
Real daemons and a real controller do not grow under a churn of clients whose names never repeat.

`SOAK_MINUTES` sets the duration, which is 30 minutes by default. Run pytest with `-n0 -s` to see the samples.
"""

from __future__ import annotations

import asyncio
import json
import os
import resource
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from statistics import median
from typing import Any

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.processes import WEAVEIPAM, Daemon, DaemonPlan
from simulations.testbeds.hosts.relay import Relay
from simulations.testbeds.waiting import wait_until
from support.machine_claims import DEPLOY, install_claims
from support.management import Kubectl
from support.patience import PATIENCE_S

SECONDS = 60 * float(os.environ.get("SOAK_MINUTES", "30"))
ROUNDS_MIN = 4
CLIENTS = 10
"""The number of Services and claims in a round, and of pods, sticky names and keys on each daemon."""
GROWTH_MAX = {"memory": 4 << 20, "disk": 1 << 20, "descriptors": 4}
"""By how much each measure may rise from the third quarter of the run to the last."""

pytestmark = [pytest.mark.nightly, pytest.mark.sources, pytest.mark.timeout(SECONDS + 900)]


@pytest.fixture
def cluster(build_cluster: Callable[..., Cluster]) -> Cluster:
    """Three daemons that run throughout, with a pool for Services."""
    made = build_cluster("a", "b", "c", pool="10.32.0.0/20")
    lan = {"name": "lan", "ranges": ["198.18.0.0/24"], "services": "remote"}
    made.daemons["a"].ask("POST", "/v1/pools", lan)
    return made


@pytest.fixture
def controller_pid(api_server: ApiServer, cluster: Cluster, tmp_path: Path) -> Iterator[int]:
    """Runs a controller for Services and claims, with the permissions of the manifests."""
    own = asyncio.run(install_claims(api_server.kubeconfig, tmp_path / "kubeconfig", "cluster-api.yaml"))
    Kubectl(api_server.kubeconfig)("apply", "-f", str(DEPLOY / "services" / "controller-rights.yaml"))
    options = ["--namespace=kube-system", "--outside=*", f"--socket={cluster.daemons['a'].socket}"]
    environ = {**os.environ, "KUBECONFIG": str(own)}
    with subprocess.Popen([*WEAVEIPAM, "controller", *options], env=environ) as process:
        yield process.pid
        process.kill()


def churn_clients(cluster: Cluster, prefix: str) -> None:
    """Allocates and releases pods, sticky names and cluster-wide keys on every daemon."""
    for node, daemon in cluster.daemons.items():
        names = [f"{prefix}-{node}-{number}" for number in range(CLIENTS)]
        for name in names:
            cluster.runtimes[node].add(name)
            daemon.ask("POST", "/v1/allocations", {"key": name, "sticky": True})
            daemon.ask("POST", "/v1/allocations", {"key": f"job-{name}", "cluster_key": True})
        for name in names:
            cluster.runtimes[node].delete(name)
            for key in (name, f"name%2F{name}", f"job-{name}"):
                daemon.ask("DELETE", f"/v1/allocations/{key}")


def churn_objects(kubectl: Kubectl, prefix: str) -> None:
    """Creates and deletes Services, and a pool with its claims."""

    def item(version: str, kind: str, suffix: object, **spec: object) -> dict[str, Any]:
        about = {"name": f"{prefix}-{suffix}", "namespace": "default"}
        return {"apiVersion": version, "kind": kind, "metadata": about, "spec": spec}

    group = "ipam.cluster.x-k8s.io"
    reference = {"apiGroup": group, "kind": "InClusterIPPool", "name": f"{prefix}-pool"}
    items = [item(f"{group}/v1alpha2", "InClusterIPPool", "pool", addresses=["10.1.0.0/24"], prefix=24)]
    for number in range(CLIENTS):
        items.append(item(f"{group}/v1beta2", "IPAddressClaim", number, poolRef=reference))
        items.append(item("v1", "Service", number, type="LoadBalancer", ports=[{"port": 80}]))
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})

    def served() -> int:
        statuses = [each.get("status", {}) for each in kubectl.items("services,ipaddressclaims")]
        return sum(bool(status.get("addressRef") or status.get("loadBalancer")) for status in statuses)

    kubectl("create", "--validate=false", "-f-", typed=manifest)
    wait_until(lambda: served() == 2 * CLIENTS)
    kubectl("delete", "-f-", typed=manifest)


def churn_node(plan: DaemonPlan) -> None:
    """A new daemon joins, serves a client, and leaves."""
    with Daemon(plan) as daemon:
        daemon.start()
        daemon.wait_ready()
        daemon.ask("POST", "/v1/allocations", {"key": "pod", "durable": False})
        daemon.ask("DELETE", "/v1/allocations/pod")
        daemon.ask("POST", "/v1/leave")
        assert daemon.wait_for_exit(PATIENCE_S) == 0


def measure(cluster: Cluster, controller_pid: int) -> dict[tuple[str, str], int]:
    """Returns the measures of `GROWTH_MAX` for each process. Sizes are in bytes."""
    sample = {}
    pids = {name: daemon.pid for name, daemon in cluster.daemons.items()} | {"controller": controller_pid}
    for name, pid in pids.items():
        sample[name, "memory"] = (
            int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * resource.getpagesize()
        )
        sample[name, "descriptors"] = len(list(Path(f"/proc/{pid}/fd").iterdir()))
    for name, daemon in cluster.daemons.items():
        # The history is not counted, because it grows until its own limit.
        files = (daemon.plan.directory / "data").glob("weaveipam.db*")
        sample[name, "disk"] = sum(file.stat().st_size for file in files)
    return sample


def test_memory_disk_and_descriptors_level_off(
    api_server: ApiServer, cluster: Cluster, controller_pid: int, relay: Relay, tmp_path: Path
) -> None:
    """No process keeps growing after the first half of the run, in which its caches fill."""
    kubectl, ends = Kubectl(api_server.kubeconfig), time.monotonic() + SECONDS
    joining = replace(cluster.daemons["a"].plan, place=relay.place("d"), seeds=(), pools=())
    samples: list[dict[tuple[str, str], int]] = []
    while len(samples) < ROUNDS_MIN or time.monotonic() < ends:
        name = f"r{len(samples)}"
        churn_clients(cluster, name)
        churn_objects(kubectl, name)
        churn_node(replace(joining, name=name, directory=tmp_path / name))
        samples.append(measure(cluster, controller_pid))
        print(name, samples[-1])  # noqa: T201 - shows the trend if the test fails

    quarter = len(samples) // 4
    before, after = samples[-2 * quarter : -quarter], samples[-quarter:]
    growth = {
        key: median(each[key] for each in after) - median(each[key] for each in before) for key in after[0]
    }
    assert not {key: rise for key, rise in growth.items() if rise > GROWTH_MAX[key[1]]}
    assert not cluster.responses.duplicates
