"""Compares the latency of the gRPC and HTTP APIs, by sending the same requests to one real daemon."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from pathlib import Path
from statistics import median
from typing import Any

import grpc

from simulations.bench.bench import Bench
from simulations.bench.daemons import add_allocations, single_daemon, start
from simulations.bench.results import Row, Table
from weaveipam.client.internal_client import InternalClient
from weaveipam.integrations.grpc import schemas

ALLOCATIONS = 5000
"""The number of allocations that the daemon already has."""
ROUNDS = 7
PAIRS = 40
"""The number of allocate-and-release pairs per client and round."""
CONCURRENCY = 16
"""The number of clients in the concurrent workload."""
START_S_MAX = 60.0
"""Seconds to wait for the gRPC server to accept connections."""


class _Http:
    """The benchmark's operations over the HTTP API."""

    def __init__(self, daemon: InternalClient) -> None:
        self._daemon = daemon

    async def pair(self, key: str) -> None:
        await self._daemon.ask("POST", "/v1/allocations", {"key": key, "durable": False})
        await self._daemon.ask("DELETE", f"/v1/allocations/{key}")

    async def count(self) -> int:
        return len((await self._daemon.ask("GET", "/v1/cluster/allocations"))["allocations"])


class _Grpc:
    """The benchmark's operations over the gRPC API."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._channel = channel

    async def pair(self, key: str) -> None:
        await self._call("Allocate", self._channel.unary_unary, key=key, durable=False)
        await self._call("Release", self._channel.unary_unary, key=key)

    async def count(self) -> int:
        pages = self._call("List", self._channel.unary_stream, cluster=True)
        return sum([len(page.allocations) async for page in pages])

    def _call(self, name: str, kind: Callable[..., Any], **fields: object) -> Any:
        method = schemas.ipam().methods[name]
        call = kind(method.path, method.request.SerializeToString, method.response.FromString)
        return call(method.request(**fields))


def measure(bench: Bench, existing_count: int = ALLOCATIONS) -> list[Table]:
    """Measures both APIs in alternation, so that the machine's load does not affect their ratio."""
    path = bench.directory / "grpc.sock"
    with single_daemon(bench.directory) as daemon:
        start(daemon)
        daemon.terminate()
        add_allocations(daemon, existing_count)
        start(daemon)
        command = ["weaveipam", "grpc", "--listen", str(path), "--socket", str(daemon.socket)]
        with subprocess.Popen([sys.executable, "-m", *command], stderr=subprocess.DEVNULL) as server:
            try:
                medians = asyncio.run(_measure(bench, str(daemon.socket), path, existing_count))
            finally:
                server.terminate()
    texts = (
        "allocate and release",
        f"the same, {CONCURRENCY} clients at once",
        f"list {existing_count:,} allocations",
    )
    rows = []
    for text, (http_s, grpc_s) in zip(texts, medians, strict=True):
        rows.append(Row(text=text, unit="s", values=[http_s, grpc_s]))
        rows.append(Row(text=f"{text}, beside HTTP", unit="x", values=[1.0, grpc_s / http_s]))
    description = (
        "Median latency for a Python client with persistent connections over Unix sockets. With several"
        " clients, the total time is divided by the number of allocations. `weaveipam grpc` forwards each"
        " call to the daemon over HTTP. The allocations are not durable, so no call waits for the disk."
    )
    return [Table(title="Calls", text=description, columns=["HTTP", "gRPC"], rows=rows)]


async def _measure(bench: Bench, socket: str, path: Path, existing_count: int) -> list[tuple[float, float]]:
    """Returns the median seconds over HTTP and over gRPC, for each of the three workloads."""
    pairs = bench.scaled(PAIRS)

    async def sequential(client: _Http | _Grpc, prefix: str = "key") -> int:
        for number in range(pairs):
            await client.pair(f"{prefix}-{number}")
        return pairs

    async def concurrent(client: _Http | _Grpc) -> int:
        return sum(await asyncio.gather(*(sequential(client, f"c{number}") for number in range(CONCURRENCY))))

    async def listing(client: _Http | _Grpc) -> int:
        count = await client.count()
        assert count == existing_count, count
        return 1

    async with (
        aclosing(InternalClient(socket)) as daemon,
        grpc.aio.insecure_channel(f"unix:{path}") as channel,
    ):
        await asyncio.wait_for(channel.channel_ready(), START_S_MAX)
        http, rpc = _Http(daemon), _Grpc(channel)
        medians = []
        for work in (sequential, concurrent, listing):
            rounds = [
                (await _time_per_operation(work(http)), await _time_per_operation(work(rpc)))
                for _ in range(bench.scaled(ROUNDS))
            ]
            medians.append((median(pair[0] for pair in rounds), median(pair[1] for pair in rounds)))
        return medians


async def _time_per_operation(work: Awaitable[int]) -> float:
    """Awaits a workload that returns its number of operations, and returns the seconds per operation."""
    began = time.perf_counter()
    count = await work
    return (time.perf_counter() - began) / count
