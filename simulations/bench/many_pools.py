"""
Measures how the controller scales with the number of pools and network instances.

The module contains three benchmarks:

- `new_leader` measures how soon a newly elected controller serves claims when many objects already exist.
- `more_instances` compares the CPU cost of creating a NetworkInstance when few exist and when many exist.
- `more_pools` makes the same comparison for WeavePools.

Each benchmark starts a real API server, and runs the controller and its daemon as separate processes so that
their CPU time can be measured. A claim is *served* once its status shows that it has an address.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing, asynccontextmanager, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import median

from simulations.bench.bench import Bench
from simulations.bench.claims import CLAIM_NAMESPACE, MANIFEST, for_each
from simulations.bench.claims import POOLS as MACHINE_POOLS
from simulations.bench.daemons import single_daemon, start
from simulations.bench.results import Row, Table
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.cluster_api import definitions
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import MANIFESTS, NAMESPACE, apply, define
from simulations.testbeds.waiting import async_wait_until
from weaveipam.client import internal_client
from weaveipam.controller.machine_claims import cluster_api
from weaveipam.controller.network_instances.objects import CLAIMS, INSTANCES
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client, Kind, Object
from weaveipam.kube.objects import condition_of
from weaveipam.kube.watch import follow

INSTANCES_MANIFEST = Path("deploy/nephio/network-instances.yaml")
SERVED_S_MAX = 5.0
"""The most seconds that a new leader may take to serve a pending claim."""
GROWTH_MAX = 2.0
"""The maximum CPU time for creating the last pool or instance, as a multiple of the time for the first."""
POOLS_MAX, INSTANCES_MAX = 10_000, 1_000
ROUNDS = 15
"""The number of objects that are measured at the start, and again at the end."""
PAUSE_S = 0.5
"""Seconds to wait after each new object. The controller then reads the pools, which is part of the cost."""
TIMEOUT_S = 900.0
_CLAIM_KINDS = (CLAIMS, cluster_api.CLAIMS)
"""The kinds of claim that are pending when a new leader starts: Nephio IPClaims and Cluster API claims."""


@dataclass(frozen=True, slots=True)
class Sizes:
    """The numbers of NetworkInstances and of InClusterIPPools that exist when a new leader starts."""

    leader_instances: int = 100
    leader_pools: int = 250


def new_leader(bench: Bench, sizes: Sizes | None = None) -> list[Table]:
    """Measures how soon a newly elected controller serves pending claims."""
    return _run_with_server(bench, lambda testbed: testbed.new_leader(sizes or Sizes()))


def more_instances(bench: Bench, count: int = INSTANCES_MAX) -> list[Table]:
    """Compares the CPU cost of creating the first and the last of `count` NetworkInstances."""
    return _run_with_server(bench, lambda testbed: testbed.more_instances(count))


def more_pools(bench: Bench, count: int = POOLS_MAX) -> list[Table]:
    """Compares the CPU cost of creating the first and the last of `count` WeavePools."""
    return _run_with_server(bench, lambda testbed: testbed.more_pools(count))


def _run_with_server(bench: Bench, benchmark: Callable[[_Testbed], Awaitable[Table]]) -> list[Table]:
    """
    Starts an API server, runs one benchmark against it, and returns the resulting table in a list.

    Raises:
        FileNotFoundError: the Kubernetes binaries are not installed.
    """
    (bench.directory / "kubernetes").mkdir()
    with ApiServer(bench.directory / "kubernetes") as server:
        return [asyncio.run(_measure(bench, server.kubeconfig, benchmark))]


async def _measure(
    bench: Bench, kubeconfig: Path, benchmark: Callable[[_Testbed], Awaitable[Table]]
) -> Table:
    """Installs the CRDs and the controller's manifests, and then runs the benchmark."""
    async with Client(from_kubeconfig([kubeconfig])) as client:
        await define(client, *definitions("v1beta2"))
        await apply(client, MANIFESTS / "objects.yaml", MANIFESTS / "controller.yaml")
        await apply(client, MANIFEST, INSTANCES_MANIFEST)
        return await benchmark(_Testbed(bench, client, kubeconfig))


@dataclass(frozen=True, slots=True)
class _Leader:
    """A controller process that holds the leader Lease, and the daemon that it uses."""

    pid: int
    daemon: Daemon

    def cpu_s(self) -> tuple[float, float]:
        """Returns the seconds of CPU time that the controller and the daemon have each used so far."""
        # These are the IDs of the processes' CPU clocks on Linux, as in clock_getcpuclockid(3). The clocks
        # are more precise than /proc, which counts hundredths of a second.
        controller, daemon = ((~pid << 3) | 2 for pid in (self.pid, self.daemon.pid or 0))
        return time.clock_gettime(controller), time.clock_gettime(daemon)


class _Testbed:
    """An API server on which the benchmarks run their controllers, one at a time."""

    def __init__(self, bench: Bench, client: Client, kubeconfig: Path) -> None:
        self._bench = bench
        self._client = client
        self._kubeconfig = kubeconfig
        self._numbers = itertools.count()

    @contextmanager
    def _run_daemon(self, pools: int = 0) -> Iterator[Daemon]:
        """Runs a new single-node daemon with `pools` additional pools besides its default pool."""
        plan = single_daemon(self._bench.directory, f"n{next(self._numbers)}").plan
        extra_pools = (f"p{number}={_pool_range(number)}" for number in range(pools))
        with Daemon(replace(plan, pools=(*plan.pools, *extra_pools))) as daemon:
            start(daemon)
            yield daemon

    @contextmanager
    def _run_controller(self, daemon: Daemon, *flags: str) -> Iterator[_Leader]:
        """Runs a controller process for the daemon, and yields once it has acquired the leader Lease."""
        command = [sys.executable, "-m", "weaveipam", "controller", f"--socket={daemon.socket}", *flags]
        log = daemon.plan.directory / "controller.log"
        with log.open("wb") as file:
            process = subprocess.Popen(
                [*command, f"--namespace={NAMESPACE}", "--log-format=json"],
                env={**os.environ, "KUBECONFIG": str(self._kubeconfig)},
                stderr=file,
            )
        try:
            while '"leading"' not in (text := log.read_text()):
                if process.poll() is not None:
                    raise ChildProcessError(f"the controller has exited:\n{text}")
                time.sleep(0.01)
            yield _Leader(process.pid, daemon)
        finally:
            process.terminate()
            process.wait()

    async def new_leader(self, sizes: Sizes) -> Table:
        """
        Measures two leader changes: one where the daemon has old data, and one where it is empty.

        The first controller only reconciles the initial objects. The second controller reuses the first one's
        daemon, which already has their allocations. The third controller gets a new daemon, in which it must
        recreate every allocation.
        """
        self._bench.progress("the first leader")
        count = sizes.leader_instances
        await for_each(range(count), self._create_instance)
        await for_each(range(count), lambda number: self._create_claim(f"c{number}", number))
        await for_each(range(sizes.leader_pools), self._create_machine_pool)
        with self._run_daemon() as daemon:
            with self._run_controller(daemon, "--only-claims"):
                await self._wait_for(CLAIMS, count)
                await self._wait_for(MACHINE_POOLS, sizes.leader_pools)
            self._bench.progress("new leaders")
            async with self._take_over(daemon, "second", sizes) as (_, _, with_old_data_s):
                pass
        with self._run_daemon() as daemon:
            async with self._take_over(daemon, "third", sizes) as (leader, began, with_empty_daemon_s):
                # Besides the initial claims, each of the two takeovers has added two.
                await _wait_for_allocations(daemon, count + 4)
                restored_s, (controller_s, daemon_s) = time.perf_counter() - began, leader.cpu_s()
        rows = [
            Row(text=f"a new {kind.name} is served after", unit="s", values=served_s, bar=SERVED_S_MAX)
            for kind, *served_s in zip(_CLAIM_KINDS, with_empty_daemon_s, with_old_data_s, strict=True)
        ]
        rows += [
            Row(text="the daemon has all claims again after", unit="s", values=[restored_s, None]),
            Row(text="processor time of the controller until then", unit="s", values=[controller_s, None]),
            Row(text="processor time of the daemon until then", unit="s", values=[daemon_s, None]),
        ]
        text = (
            "A controller that is configured as in `deploy/management` acquires the Lease. There are"
            f" {count:,} network instances with one claim each, and {sizes.leader_pools:,} InClusterIPPools."
            " Two new claims are pending, for the last instance and for the last pool. CPU times include"
            " the startup of the process."
        )
        columns = ["its daemon is empty", "its daemon has old data"]
        return Table(title="A new leader", text=text, columns=columns, rows=rows)

    @asynccontextmanager
    async def _take_over(
        self, daemon: Daemon, name: str, sizes: Sizes
    ) -> AsyncIterator[tuple[_Leader, float, list[float]]]:
        """
        Creates one pending claim of each kind, and then starts a controller that serves them.

        The claims are called `name`, and refer to the last network instance and the last InClusterIPPool.

        Yields:
            The leader, the `perf_counter` time at which it acquired the Lease, and the seconds from then
            until each of the two claims was served.
        """
        await self._create_claim(name, sizes.leader_instances - 1)
        pool = {"apiGroup": MACHINE_POOLS.group, "kind": MACHINE_POOLS.name}
        await self._create_object(
            cluster_api.CLAIMS, name, poolRef={**pool, "name": f"m{sizes.leader_pools - 1:05}"}
        )
        with self._run_controller(daemon, "--only-claims") as leader:
            began = time.perf_counter()

            async def time_until_served(kind: Kind) -> float:
                await self._wait_for(kind, name=name)
                return time.perf_counter() - began

            yield leader, began, await asyncio.gather(*map(time_until_served, _CLAIM_KINDS))

    async def more_instances(self, count: int) -> Table:
        """Measures the first few instances, creates most of the others in bulk, and measures the last few."""
        rounds = self._bench.scaled(ROUNDS)

        async def create_and_wait(number: int) -> None:
            await self._create_instance(number)
            await self._wait_for(INSTANCES, name=f"i{number:05}")

        with self._run_daemon() as daemon, self._run_controller(daemon) as leader:
            await create_and_wait(0)  # wait until the controller is ready
            first_s = await _cpu_per_object(leader, create_and_wait, range(1, rounds + 1))
            self._bench.progress(f"creating {count:,} instances")
            await for_each(range(rounds + 1, count - rounds), self._create_instance)
            await self._wait_for(INSTANCES, count - rounds)
            last_s = await _cpu_per_object(leader, create_and_wait, range(count - rounds, count))
        return _growth_table("network instance", "A NetworkInstance with one prefix", count, first_s, last_s)

    async def more_pools(self, count: int) -> Table:
        """
        Measures the first few pools on a new daemon, and the last few on a daemon that has all others.

        The second daemon gets those other pools from its configuration, and the controller creates their
        WeavePool objects before the measurement starts.
        """
        rounds = self._bench.scaled(ROUNDS)

        def create(number: int) -> Awaitable[None]:
            return self._create_object(POOLS, f"p{number}", ranges=[_pool_range(number)])

        async def create_and_wait(number: int) -> None:
            await create(number)
            await self._wait_for(POOLS, name=f"p{number}")

        with self._run_daemon() as daemon, self._run_controller(daemon) as leader:
            # Wait until the controller has created the WeavePool for the daemon's default pool.
            await self._wait_for(POOLS, 1)
            first_s = await _cpu_per_object(leader, create_and_wait, range(rounds))
        self._bench.progress(f"creating {count:,} pools")
        await self._reset()
        existing = count - rounds - 1  # the daemon's default pool also counts
        with self._run_daemon(existing) as daemon, self._run_controller(daemon) as leader:
            await self._wait_for(POOLS, existing + 1, lambda item: "used" in item.get("status", ()))
            last_s = await _cpu_per_object(leader, create_and_wait, range(existing, existing + rounds))
        return _growth_table("pool", "A WeavePool", count, first_s, last_s)

    async def _create_object(self, kind: Kind, name: str, /, **spec: object) -> None:
        manifest = {
            "apiVersion": kind.api_version,
            "kind": kind.name,
            "metadata": {"name": name},
            "spec": spec,
        }
        await self._client.create(kind, manifest, None if kind is POOLS else CLAIM_NAMESPACE)

    async def _create_instance(self, number: int) -> None:
        await self._create_object(INSTANCES, f"i{number:05}", prefixes=[{"prefix": "10.0.0.0/8"}])

    async def _create_claim(self, name: str, instance: int) -> None:
        await self._create_object(CLAIMS, name, kind="loopback", networkInstance={"name": f"i{instance:05}"})

    async def _create_machine_pool(self, number: int) -> None:
        await self._create_object(MACHINE_POOLS, f"m{number:05}", addresses=[_pool_range(number)], prefix=26)

    async def _wait_for(
        self, kind: Kind, count: int = 1, predicate: Callable[[Object], bool] | None = None, name: str = ""
    ) -> None:
        """
        Waits until `count` objects of this kind satisfy `predicate`, which by default tests for readiness.

        If `name` is given, only the object with that name is watched.
        """
        ready: set[str] = set()
        watch = follow(self._client, kind, fields=f"metadata.name={name}" if name else "")
        async with asyncio.timeout(TIMEOUT_S), aclosing(watch):
            async for changes in watch:
                ready.update(
                    item["metadata"]["name"] for item in filter(predicate or _is_ready, changes.items)
                )
                if len(ready) >= count:
                    return

    async def _reset(self) -> None:
        """
        Deletes all WeavePools, and resets the state that the controller has stored about its cluster.

        No controller may be running.
        """
        # Applying the manifest again recreates the controller's Lease and ConfigMap.
        await apply(self._client, MANIFESTS / "controller.yaml")
        for item in (await self._client.listing(POOLS)).items:
            await self._client.delete(POOLS, item["metadata"]["name"])


def _pool_range(number: int) -> str:
    """Returns one of 16,384 disjoint /26 ranges, none of which overlaps the daemon's default pool."""
    return f"172.{16 + number // 1024}.{number // 4 % 256}.{number % 4 * 64}/26"


def _is_ready(item: Object) -> bool:
    """Returns whether an object has the condition `Ready`, or is a Cluster API claim with an address."""
    return condition_of(item, "Ready").get("status") == "True" or "addressRef" in item.get("status", ())


async def _wait_for_allocations(daemon: Daemon, count: int) -> None:
    """Waits until the daemon has at least `count` allocations."""
    async with aclosing(internal_client.InternalClient(str(daemon.socket))) as client:
        read = partial(client.ask, "GET", "/v1/allocations")
        await async_wait_until(
            read, accept=lambda found: len(found) >= count, timeout_s=TIMEOUT_S, pause_s=0.25
        )


async def _cpu_per_object(
    leader: _Leader, create: Callable[[int], Awaitable[None]], numbers: range
) -> list[float]:
    """
    Creates one object for each number, and measures the CPU time that each object costs.

    Returns:
        The median seconds per object for the controller, and for the daemon.
    """
    await asyncio.sleep(PAUSE_S)
    cpu_times = [leader.cpu_s()]
    for number in numbers:
        await create(number)
        await asyncio.sleep(PAUSE_S)
        cpu_times.append(leader.cpu_s())
    return [
        median(after - before for before, after in itertools.pairwise(times))
        for times in zip(*cpu_times, strict=True)
    ]


def _growth_table(
    noun: str, kind: str, count: int, first_s: Sequence[float], last_s: Sequence[float]
) -> Table:
    """Returns the table that compares the cost of the first objects with the cost of the last objects."""
    rows = []
    for process, few_s, many_s in zip(("controller", "daemon"), first_s, last_s, strict=True):
        rows += [
            Row(text=f"processor time of the {process}", unit="s", values=[few_s, many_s]),
            Row(text=f"{process}, beside the first", unit="x", values=[1, many_s / few_s], bar=GROWTH_MAX),
        ]
    text = (
        f"{kind} is created. Each process's CPU time is counted until {PAUSE_S:g} s after the object is"
        f" ready. The values are medians of the first and the last {ROUNDS} objects, so they exclude"
        " periodic work."
    )
    return Table(title=f"One more {noun}", text=text, columns=[1, count], rows=rows, across=f"{noun}s")
