"""Measures how long a new LoadBalancer Service waits for its address, when few or many Services exist."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median

from simulations.bench.bench import Bench
from simulations.bench.claims import for_each, run_controllers
from simulations.bench.daemons import single_daemon, start
from simulations.bench.results import Row, Table
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.installation import apply
from weaveipam.controller.log import Log
from weaveipam.controller.services import controller
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client, Object
from weaveipam.kube.service_status import SERVICES, announced_by
from weaveipam.kube.watch import follow

MANIFEST = Path("deploy/services/controller-rights.yaml")
IN_USE = (10, 2_000)
"""The numbers of existing Services. Each Service uses one of the 2,768 available node ports."""
ROUNDS = 100
LATENCY_S_MAX = 1.0
"""The most seconds that any Service may wait for its address."""
SLOWDOWN_MAX = 1.5
"""The maximum median latency with many Services, as a multiple of the latency with few."""
NAMESPACE = "default"


def measure(bench: Bench, in_use: Sequence[int] = IN_USE) -> list[Table]:
    """
    Measures a separate API server, controller and daemon for each entry of `in_use`.

    The rounds alternate between these clusters, so that noise affects all of them equally.

    Raises:
        FileNotFoundError: the Kubernetes binaries are not installed.
    """
    timings = asyncio.run(_measure(bench, in_use))
    medians = [median(times) for times in timings]
    rows = [
        Row(text="median", unit="s", values=medians),
        Row(text="slowest", unit="s", values=[max(times) for times in timings], bar=LATENCY_S_MAX),
        Row(
            text=f"median, beside {in_use[0]:,}",
            unit="x",
            values=[seconds / medians[0] for seconds in medians],
            bar=SLOWDOWN_MAX,
        ),
    ]
    text = (
        "Time from the request that creates a Service until a watch shows its address, over"
        f" {len(timings[0])} rounds. Each column has its own API server, controller and daemon, and the"
        " rounds alternate between them."
    )
    return [Table(title="Services", text=text, columns=[*in_use], rows=rows, across="other Services")]


async def _measure(bench: Bench, in_use: Sequence[int]) -> list[list[float]]:
    """Returns the seconds that every round took, as one list for each entry of `in_use`."""
    async with AsyncExitStack() as stack:
        clients = [await _start_cluster(bench, stack, count) for count in in_use]
        bench.progress("creating one Service at a time")
        timings: list[list[float]] = [[] for _ in in_use]
        for number in range(bench.scaled(ROUNDS)):
            for client, times in zip(clients, timings, strict=True):
                times.append(await _time_new_service(client, f"new-{number}"))
        return timings


async def _start_cluster(bench: Bench, stack: AsyncExitStack, count: int) -> Client:
    """Starts a cluster with `count` Services, and returns its client once all of them have addresses."""
    folder = bench.directory / f"services-{count}"
    (folder / "kubernetes").mkdir(parents=True)
    server = stack.enter_context(ApiServer(folder / "kubernetes"))
    daemon = stack.enter_context(single_daemon(folder))
    start(daemon)
    daemon.ask("POST", "/v1/pools", {"name": "lan", "ranges": ["198.18.0.0/16"], "services": "remote"})
    client = await stack.enter_async_context(Client(from_kubeconfig([server.kubeconfig])))
    await apply(client, MANIFEST)
    await run_controllers(stack, controller.register, client, str(daemon.socket), Log(lambda _: None))
    bench.progress(f"creating {count:,} Services")
    await for_each(range(count), lambda number: client.create(SERVICES, _service(f"old-{number}"), NAMESPACE))
    served: set[str] = set()
    async for changes in follow(client, SERVICES, NAMESPACE):
        served.update(item["metadata"]["name"] for item in changes.items if announced_by(item))
        if len(served) == count:
            break
    await _time_new_service(client, "first")  # wait until the controller has worked off its queue
    return client


def _service(name: str) -> Object:
    return {"metadata": {"name": name}, "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}}


async def _time_new_service(client: Client, name: str) -> float:
    """Creates a Service, and returns the seconds until it has an address. Deletes it afterwards."""
    changes = follow(client, SERVICES, NAMESPACE, fields=f"metadata.name={name}")
    await anext(changes)  # skip the initial list, whose duration grows with the number of Services
    began = time.perf_counter()
    await client.create(SERVICES, _service(name), NAMESPACE)
    async for change in changes:
        if any(item["status"]["loadBalancer"].get("ingress") for item in change.items):
            break
    took = time.perf_counter() - began
    await changes.aclose()
    await client.delete(SERVICES, name, NAMESPACE)
    return took
