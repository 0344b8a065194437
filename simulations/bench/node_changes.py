"""
Measures the CPU time that the controller spends on one Node update, in small and large clusters.

The benchmark injects the updates directly into the informer, so the network and JSON decoding are not
included.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack
from statistics import median

from simulations.bench.bench import Bench
from simulations.bench.claims import run_controllers
from simulations.bench.daemons import single_daemon, start
from simulations.bench.results import Row, Table
from simulations.bench.services import MANIFEST
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.installation import apply
from weaveipam.controller.log import Log
from weaveipam.controller.manager import Manager
from weaveipam.controller.nodes import controller as nodes
from weaveipam.controller.nodes import network_condition
from weaveipam.controller.services import controller as services
from weaveipam.controller.shared_kinds import ALL_NODES
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client, Object
from weaveipam.kube.watch import Changes

COUNTS = (50, 5_000)
"""The numbers of Nodes to compare."""
ROUNDS = 15
CHANGES = 200
"""The number of Node updates per round."""
SLOWDOWN_MAX = 1.5
"""The maximum cost of an update with many Nodes, as a multiple of the cost with few."""
_CONTROLLERS = {"nodes", "network", "services"}


def measure(bench: Bench, counts: Sequence[int] = COUNTS) -> list[Table]:
    """
    Measures the controllers that watch Nodes, alternating between the Node counts in `counts`.

    Raises:
        FileNotFoundError: the Kubernetes binaries are not installed.
    """
    (bench.directory / "kubernetes").mkdir()
    with ApiServer(bench.directory / "kubernetes") as server, single_daemon(bench.directory) as daemon:
        start(daemon)
        timings = asyncio.run(_measure(bench, server, str(daemon.socket), counts))
    ratios = [seconds / timings[0] for seconds in timings]
    rows = [
        Row(text="processor time", unit="s", values=timings),
        Row(text=f"beside {counts[0]:,}", unit="x", values=ratios, bar=SLOWDOWN_MAX),
    ]
    text = (
        "Median CPU time from the informer receiving a Node update until the controllers have handled it."
        " The updates are injected into the informer, so the network and JSON decoding are not included."
    )
    return [Table(title="One change", text=text, columns=[*counts], rows=rows, across="Nodes")]


async def _measure(bench: Bench, server: ApiServer, socket: str, counts: Sequence[int]) -> list[float]:
    """Returns the median seconds of CPU time per Node update, for each entry of `counts`."""
    managers: list[Manager] = []

    def register(manager: Manager) -> None:
        managers.append(manager)
        for module in (nodes, network_condition, services):
            module.register(manager)

    async with Client(from_kubeconfig([server.kubeconfig])) as client, AsyncExitStack() as stack:
        await apply(client, MANIFEST)
        await run_controllers(stack, register, client, socket, Log(lambda _: None))
        running = managers[0].controllers

        def started() -> set[str]:
            return {name for name, controller in running.items() if controller.started.is_set()}

        while started() != _CONTROLLERS:  # noqa: ASYNC110 - the manager has no event for new controllers
            await asyncio.sleep(0.05)
        informer = next(
            candidate for candidate in running["network"].informers if candidate.source == ALL_NODES
        )
        (queue,) = running["network"].queues
        # Start far above the API server's resource versions, so that every injected update is newer.
        versions = itertools.count(1 << 40)

        async def apply_changes(changes: Changes) -> None:
            informer.take(changes)
            while not queue.is_idle:  # noqa: ASYNC110 - a timer would add to the measured time
                await asyncio.sleep(0)

        timings: list[list[float]] = [[] for _ in counts]
        for _ in range(bench.scaled(ROUNDS)):
            for count, times in zip(counts, timings, strict=True):
                items = [_node(number, next(versions)) for number in range(count)]
                await apply_changes(Changes(items, version=str(next(versions))))
                began = time.thread_time()
                for number in range(CHANGES):
                    await apply_changes(Changes([_node(number % count, next(versions))]))
                times.append((time.thread_time() - began) / CHANGES)
        return [median(times) for times in timings]


def _node(number: int, version: int) -> Object:
    name = f"node-{number}"
    metadata = {"name": name, "uid": name, "creationTimestamp": "2026-01-01T00:00:00Z"}
    addresses = [{"type": "InternalIP", "address": f"198.18.{number // 250}.{number % 250 + 1}"}]
    status = {"addresses": addresses, "conditions": [{"type": "Ready", "status": "True"}]}
    return ALL_NODES.keep({"metadata": {**metadata, "resourceVersion": str(version)}, "status": status})
