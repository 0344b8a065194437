"""
Measures how often any one object of the API server is written when all nodes act at the same time.

Every write to an object resends and stores the whole object, so the count must not grow with the cluster.
The benchmark runs a `LargeCluster`, and for each of its mock members the daemon's Kubernetes clients that can
write. The counts come from the API server's audit log, and include rejected writes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from simulations.bench.bench import Bench
from simulations.bench.large_clusters import run_with_hosts
from simulations.bench.results import Row, Table
from simulations.scale.cluster_objects import for_each
from simulations.scale.large_cluster import LEADER, PATIENCE_S, SERVICE_POOL, SERVICE_RANGE, LargeCluster
from simulations.testbeds.hosts.namespaces import Lab
from simulations.testbeds.waiting import async_wait_until
from weaveipam.config.config import load
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.core.protocol.requests.status import GetServicePools, ServicePools
from weaveipam.daemon.kubernetes.bootstrap import Bootstrap
from weaveipam.daemon.kubernetes.ledger_writer import LedgerWriter
from weaveipam.daemon.kubernetes.node_events import report_wait_reason
from weaveipam.daemon.kubernetes.registration import Registration
from weaveipam.daemon.kubernetes.shared_keys import SharedKeys
from weaveipam.kube.client import NODES, Client
from weaveipam.system.tasks import in_background

NODE_COUNTS = (100, 1_000)
NODES_MIN = 25
"""The fewest nodes to which `--share` reduces a cluster."""
SETTLE_S = 30
"""Seconds for which writes are still counted after each operation. It is also the idle time."""
WRITES_MAX = 20
"""The most writes to one object during an operation, whatever the number of nodes."""
RANGES = (SERVICE_RANGE, "198.18.200.0/24")
"""The range of the Service pool, and the range that is added and then removed."""


def measure(bench: Bench, node_counts: Sequence[int] = NODE_COUNTS) -> list[Table]:
    """Measures one cluster of each size. `bench.share` scales the sizes and the waits."""
    counts = [max(NODES_MIN, bench.scaled(count)) for count in node_counts]
    columns = [run_with_hosts(bench, partial(_measure, bench, count)) for count in counts]
    rows = [
        Row(text=text, unit="", values=[column.get(text) for column in columns], bar=WRITES_MAX)
        for text in columns[0]
    ]
    text = (
        "The most writes to any one object, including rejected writes, from the audit log of a real API"
        " server. The controller and its daemon are real. Every other node is a mock member that runs the"
        " daemon's Kubernetes clients, except those that only read. Writes are counted until"
        f" {bench.scaled(SETTLE_S)} s after each operation, except for renewals of the leader Lease."
    )
    return [Table(title="Writes to one object", text=text, columns=counts, across="Nodes", rows=rows)]


async def _measure(bench: Bench, count: int, directory: Path, lab: Lab) -> dict[str, int]:
    """Returns the most writes to one object, by operation."""
    bench.progress(f"creating {count:,} nodes")
    async with LargeCluster.open(directory, lab, count) as cluster, AsyncExitStack() as stack:
        clients = _Clients(cluster, directory, stack)
        await cluster.start_node(LEADER)
        cluster.start_controller()
        await cluster.create_services([0])
        await cluster.await_addresses([0])
        await asyncio.sleep(bench.scaled(SETTLE_S) / 3)
        cluster.take_writes()

        async def set_ranges(ranges: Sequence[str]) -> None:
            await cluster.client.patch(POOLS, SERVICE_POOL, {"spec": {"ranges": ranges}})
            await async_wait_until(
                lambda: _count_service_ranges(cluster),
                accept=lambda count: count == len(ranges),
                timeout_s=PATIENCE_S,
                pause_s=0.2,
            )
            clients.note_revision()

        operations: dict[str, Callable[[], Awaitable[None]]] = {
            "All daemons start on new nodes": clients.restart_all,
            "A range is added to a Service pool": partial(set_ranges, RANGES),
            "A range is removed from a Service pool": partial(set_ranges, RANGES[:1]),
            "Rolling update": clients.restart_all,
            "Idle": partial(asyncio.sleep, 0),
        }
        most: dict[str, int] = {}
        for text, operation in operations.items():
            await operation()
            await asyncio.sleep(bench.scaled(SETTLE_S))
            writes = cluster.take_writes()
            bench.progress(f"{text}: {writes.most_common(3)}")
            most[text] = max(writes.values(), default=0)
        return most


async def _count_service_ranges(cluster: LargeCluster) -> int:
    """Returns the number of ranges that the mock members know in the Service pool."""
    response = await cluster.mocks.ask(cluster.nodes[1], GetServicePools())
    assert isinstance(response, ServicePools)
    return sum(len(pool.ranges) for pool in response.pools)


class _Clients:
    """The Kubernetes clients of all mock members, which run until `stack` is closed."""

    def __init__(self, cluster: LargeCluster, directory: Path, stack: AsyncExitStack) -> None:
        self._cluster = cluster
        self._directory = directory
        self._running = {name: AsyncExitStack() for name in cluster.hosts}
        self._ledgers: dict[str, LedgerWriter] = {}
        for clients in self._running.values():
            stack.push_async_exit(clients)

    async def restart_all(self) -> None:
        """Starts or restarts the clients of all members, a few at a time."""
        names = [*self._running]
        await for_each(range(len(names)), lambda number: self._restart(names[number]))

    def note_revision(self) -> None:
        """Tells all clients at the same moment that the pools have changed."""
        for ledger in self._ledgers.values():
            ledger.wake()

    async def _restart(self, name: str) -> None:
        cluster, stack = self._cluster, self._running[name]
        await stack.aclose()
        uid = (await cluster.client.get(NODES, name))["metadata"]["uid"]
        last_uid = uid if name in self._ledgers else ""
        (folder := self._directory / name).mkdir(exist_ok=True)
        config = load({"kubernetes": True, "data_dir": str(folder)}, {}, None, host_name=name)
        client = await stack.enter_async_context(Client(cluster.daemon_access))
        ask, keys = partial(cluster.mocks.ask, name), SharedKeys(config, (), _discard)
        self._ledgers[name] = LedgerWriter(client, name, ask)
        for work in (
            keys.follow(client, ask),
            Bootstrap(client, config, ask, _discard, tuple).run(keys),
            Registration(client, ask, last_uid).run(),
            self._ledgers[name].run(),
            report_wait_reason(client, name, ask),
        ):
            await stack.enter_async_context(in_background(work))


def _discard(_report: object) -> None:
    """Discards a log report."""
