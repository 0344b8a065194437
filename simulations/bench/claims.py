"""
Measures how fast the controller serves Cluster API claims from pools with few or many addresses in use.

The controller runs in this process, against a real API server and a real daemon. Other controller benchmarks
reuse `run_controllers` and `for_each`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import AsyncExitStack, aclosing
from functools import partial
from pathlib import Path
from statistics import median

from ring.address import format_address, parse_cidr
from simulations.bench.bench import Bench
from simulations.bench.daemons import single_daemon, start
from simulations.bench.results import Row, Table
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.cluster_api import definitions
from simulations.testbeds.installation import NAMESPACE, apply, define
from weaveipam.client.internal_client import InternalClient
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.log import Log
from weaveipam.controller.machine_claims import controller
from weaveipam.controller.machine_claims.cluster_api import ADDRESSES, CLAIMS, GROUP
from weaveipam.controller.manager import Manager
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client, Kind
from weaveipam.kube.watch import follow
from weaveipam.system.clock import Clock
from weaveipam.system.tasks import in_background

MANIFEST = Path("deploy/claims/cluster-api.yaml")
IN_USE = (100, 10_000)
ROUNDS = 5
COUNT = 100
"""The number of claims per round, all of which are created concurrently."""
SLOWDOWN_MAX = 1.2
"""The maximum duration of a round with many addresses in use, as a multiple of the duration with few."""
CONCURRENCY = 16
"""The most API requests that `for_each` has in progress concurrently."""
CLAIM_NAMESPACE = "default"
NETWORKS = "10.{}.0.0/16"
"""The CIDR template of the pools. A pool is identified by its second octet, and the first pool has 64."""
POOLS = Kind("inclusterippools", GROUP, "v1alpha2", "InClusterIPPool")


def measure(bench: Bench, in_use: Sequence[int] = IN_USE) -> list[Table]:
    """
    Measures the claim throughput of one controller, with one pool for each entry of `in_use`.

    The rounds alternate between the pools, so that noise affects all of them equally.

    Raises:
        FileNotFoundError: the Kubernetes binaries are not installed.
    """
    folder = bench.directory / "kubernetes"
    folder.mkdir()
    with ApiServer(folder) as server, single_daemon(bench.directory) as daemon:
        start(daemon)
        medians = asyncio.run(_measure(bench, server.kubeconfig, str(daemon.socket), in_use))
    rows = [
        Row(
            text="claims served",
            unit="/s",
            values=[COUNT / seconds for seconds in medians],
            more_is_better=True,
        ),
        Row(
            text=f"time, beside {in_use[0]:,}",
            unit="x",
            values=[seconds / medians[0] for seconds in medians],
            bar=SLOWDOWN_MAX,
        ),
    ]
    text = (
        f"Each round creates {COUNT} IPAddressClaims concurrently, and lasts until all of them have an"
        " address. The values are medians. Each column has its own pool. The API server shares the CPUs"
        " with the controller."
    )
    return [Table(title="Claims", text=text, columns=[*in_use], rows=rows, across="addresses in use")]


async def _measure(bench: Bench, kubeconfig: Path, socket: str, in_use: Sequence[int]) -> list[float]:
    """Returns the median duration of a round in seconds, for each entry of `in_use`."""
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(Client(from_kubeconfig([kubeconfig])))
        await define(client, *definitions("v1beta2"))
        await apply(client, MANIFEST)
        for pool, count in enumerate(in_use, 64):
            bench.progress(f"creating {count:,} addresses")
            spec = {"addresses": [NETWORKS.format(pool)], "prefix": 16}
            base = {"apiVersion": POOLS.api_version, "kind": POOLS.name, "metadata": {"name": f"p{pool}"}}
            await client.create(POOLS, {**base, "spec": spec}, CLAIM_NAMESPACE)
            await for_each(range(count), partial(_reserve_address, client, pool))
        log = Log(lambda report: bench.progress(f"{report.event} {dict(report.fields)}"))
        await run_controllers(stack, controller.register, client, socket, log)
        await _time_round(client, 64, 1)  # wait until the controller is ready
        bench.progress("creating claims")
        durations: list[list[float]] = [[] for _ in in_use]
        for _ in range(bench.scaled(ROUNDS)):
            for pool, times in enumerate(durations, 64):
                times.append(await _time_round(client, pool, COUNT))
        return [median(times) for times in durations]


async def run_controllers(
    stack: AsyncExitStack, register: Callable[[Manager], None], client: Client, socket: str, log: Log
) -> None:
    """Runs the controllers that `register` adds in this process, until `stack` is closed."""
    daemon, clock = await stack.enter_async_context(aclosing(InternalClient(socket))), Clock()
    recorder = EventRecorder(client, NAMESPACE, "bench", log, clock)
    manager = Manager(
        client=client, daemon=daemon, namespace=NAMESPACE, recorder=recorder, log=log, clock=clock
    )
    register(manager)
    await stack.enter_async_context(in_background(manager.run()))


async def for_each(numbers: Iterable[int], work: Callable[[int], Awaitable[object]]) -> None:
    """Awaits `work` for each number, with up to `CONCURRENCY` calls in progress concurrently."""
    remaining = iter(numbers)

    async def worker() -> None:
        for number in remaining:
            await work(number)

    async with asyncio.TaskGroup() as group:
        for _ in range(CONCURRENCY):
            group.create_task(worker())


def _pool_reference(pool: int) -> dict[str, str]:
    return {"apiGroup": GROUP, "kind": POOLS.name, "name": f"p{pool}"}


async def _reserve_address(client: Client, pool: int, number: int) -> None:
    """Creates an IPAddress object without a claim, as an operator does to reserve an address."""
    family, first, _ = parse_cidr(NETWORKS.format(pool))
    name, address = f"kept-{pool}-{number}", format_address(family, first.start + 1 + number)
    spec = {"claimRef": {"name": name}, "poolRef": _pool_reference(pool), "address": address, "prefix": 16}
    base = {"apiVersion": ADDRESSES.api_version, "kind": ADDRESSES.name, "metadata": {"name": name}}
    await client.create(ADDRESSES, {**base, "spec": spec}, CLAIM_NAMESPACE)


async def _time_round(client: Client, pool: int, count: int) -> float:
    """Creates `count` claims, and returns the seconds until all have addresses. Deletes them afterwards."""
    base = {"apiVersion": CLAIMS.api_version, "kind": CLAIMS.name, "spec": {"poolRef": _pool_reference(pool)}}
    began = time.perf_counter()
    await for_each(
        range(count),
        lambda number: client.create(CLAIMS, {**base, "metadata": {"name": f"m{number}"}}, CLAIM_NAMESPACE),
    )
    served: set[str] = set()
    async for changes in follow(client, CLAIMS, CLAIM_NAMESPACE):
        served |= {
            item["metadata"]["name"] for item in changes.items if "addressRef" in item.get("status", {})
        }
        if len(served) == count:
            break
    took = time.perf_counter() - began
    await for_each(range(count), lambda number: client.delete(CLAIMS, f"m{number}", CLAIM_NAMESPACE))
    while (await client.listing(CLAIMS, CLAIM_NAMESPACE)).items:  # noqa: ASYNC110 - there is no asyncio event to wait for
        await asyncio.sleep(0.1)
    return took
