"""Shows the web UI of real daemons."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from cni.install import program_path
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.relay import Relay
from simulations.testbeds.installation import MANIFESTS, apply
from weaveipam.kube.client import NAMESPACES, Client, ExistsError
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.service_status import SERVICES


@contextmanager
def running(names: Sequence[str], pools: tuple[str, ...], directory: Path) -> Iterator[Cluster]:
    """Runs a cluster on loopback, with production timings so that CPU load makes no member seem dead."""
    with Relay(list(names)) as relay:
        plans = [replace(plan, preset="lan") for plan in plan_cluster(names, relay, directory, pools)]
        with Cluster(plans, program_path()) as cluster:
            cluster.start()
            yield cluster


@contextmanager
def running_with_services(kubeconfig: Path, count: int, directory: Path) -> Iterator[AnnouncingCluster]:
    """Runs nodes that announce Services, and the controller. Requires root and an empty API server."""
    manifests = MANIFESTS.with_name("services")
    with AnnouncingCluster(directory, kubeconfig, count, "lan") as cluster:
        cluster.install_controller()
        rights = [manifests / "node-rights.yaml", manifests / "controller-rights.yaml"]
        cluster.administer(lambda client: apply(client, *rights))
        cluster.start(*cluster.daemons)
        cluster.start_controller("node-1")
        cluster.wait_for_profiles()
        yield cluster


async def add_service(
    client: Client, name: str, nodes: Sequence[str], notes: Mapping[str, str] | None = None, port: int = 80
) -> None:
    """Creates the Service `NAMESPACE/NAME` with some annotations, and a ready endpoint on each node."""
    namespace, name = name.split("/")
    with suppress(ExistsError):
        await client.create(NAMESPACES, {"metadata": {"name": namespace}})
    endpoints = [{"addresses": [f"10.32.0.{place}"], "nodeName": node} for place, node in enumerate(nodes, 1)]
    about = {"name": name, "labels": {"kubernetes.io/service-name": name}}
    slice_ = {"metadata": about, "addressType": "IPv4", "endpoints": endpoints}
    await client.create(SLICES[0], slice_, namespace)
    spec = {"type": "LoadBalancer", "selector": {"app": name}, "ports": [{"port": port}]}
    await client.create(SERVICES, {"metadata": {"name": name, "annotations": notes}, "spec": spec}, namespace)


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
