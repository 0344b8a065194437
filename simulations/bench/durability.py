"""Compares the throughput of durable and non-durable allocations in a cluster of three real daemons."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import ExitStack, aclosing
from itertools import count
from statistics import median
from typing import NamedTuple

from simulations.bench.bench import Bench
from simulations.bench.daemons import RANGE, cluster_daemons, start_all
from simulations.bench.results import Row, Table
from simulations.testbeds.hosts.processes import Daemon
from weaveipam.client.internal_client import InternalClient

DAEMONS = 3
CALLERS = 32
KEYS = 50
"""The number of keys that each caller allocates in one round."""
ROUNDS = 5
SETTLE_S = 1.0
"""Seconds after a round in which the CPU time still counts, because replication continues."""

_rounds = count()


class _Workload(NamedTuple):
    text: str
    daemon_count: int
    """The number of daemons among which the callers are spread."""
    releases: bool


WORKLOADS = (
    _Workload("allocate at one daemon", 1, releases=False),
    _Workload("allocate at all daemons", DAEMONS, releases=False),
    _Workload("allocate and release at one daemon", 1, releases=True),
    _Workload("allocate and release at all daemons", DAEMONS, releases=True),
)


def measure(bench: Bench) -> list[Table]:
    """Measures both kinds in alternation, so that the machine's load affects their ratio less."""
    rows = []
    with ExitStack() as stack:
        daemons = [stack.enter_context(daemon) for daemon in cluster_daemons(bench.directory, DAEMONS, RANGE)]
        start_all(daemons)
        for workload in WORKLOADS:
            bench.progress(workload.text)
            rounds = [
                [
                    _run_round(daemons, workload, bench.scaled(KEYS), durable=durable)
                    for durable in (False, True)
                ]
                for _ in range(bench.scaled(ROUNDS))
            ]
            kinds = list(zip(*rounds, strict=True))
            rates = [median(rate for rate, _ in kind) for kind in kinds]
            costs_s = [median(cost_s for _, cost_s in kind) for kind in kinds]
            rows.append(
                Row(text=f"{workload.text}: requests", unit="/s", values=[*rates], more_is_better=True)
            )
            rows.append(Row(text=f"{workload.text}: CPU time per request", unit="s", values=[*costs_s]))
    text = (
        f"{CALLERS} concurrent HTTP clients, each of which waits for its response. The CPU time is that of"
        f" all {DAEMONS} daemons, which are the electors."
    )
    return [Table(title="Concurrent requests", text=text, columns=["not durable", "durable"], rows=rows)]


def _run_round(
    daemons: Sequence[Daemon], workload: _Workload, keys: int, *, durable: bool
) -> tuple[float, float]:
    """Returns the requests per second, and the daemons' CPU seconds per request."""
    prefix = f"round-{next(_rounds)}"

    async def call(caller: int) -> None:
        async with aclosing(InternalClient(str(daemons[caller % workload.daemon_count].socket))) as client:
            for key in (f"{prefix}-{caller}-{number}" for number in range(keys)):
                await client.ask("POST", "/v1/allocations", {"key": key, "durable": durable})
                if workload.releases:
                    await client.ask("DELETE", f"/v1/allocations/{key}")

    async def call_all() -> None:
        await asyncio.gather(*map(call, range(CALLERS)))

    began, cpu_before_s = time.perf_counter(), sum(daemon.cpu_s for daemon in daemons)
    asyncio.run(call_all())
    wall_s = time.perf_counter() - began
    time.sleep(SETTLE_S)
    requests = CALLERS * keys * (1 + workload.releases)
    return requests / wall_s, (sum(daemon.cpu_s for daemon in daemons) - cpu_before_s) / requests
