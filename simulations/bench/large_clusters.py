"""
Measures the daemon, `weaveipam routes` and the controller in clusters of up to 5,000 nodes.

See `simulations.scale.large_cluster` for what is real in these clusters.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple, TypeAlias, TypeVar

from simulations.bench.bench import Bench, FailedError
from simulations.bench.results import Row, Table
from simulations.scale.cluster_objects import set_endpoints
from simulations.scale.large_cluster import LEADER, WORKER, LargeCluster, add_hosts
from simulations.testbeds.hosts.namespaces import Lab, why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.processes import cpu_s, memory_bytes

T = TypeVar("T")


class Size(NamedTuple):
    """The size of a cluster."""

    nodes: int
    services: int


SIZES = (Size(50, 100), Size(100, 2_000), Size(1_000, 2_000), Size(5_000, 2_000))
TARGET_SIZE = SIZES[2]
"""The size up to which the default memory limits must be enough."""
NODES_MIN, SERVICES_MIN = 30, 2
"""The fewest nodes and Services to which `--share` reduces a cluster, so that there are enough to change."""
LIMITS_BYTES = {"daemon": 256 << 20, "routes": 128 << 20, "controller": 256 << 20}
"""The memory limit of each container in `deploy/`."""
ROUNDS = 6
"""The number of changes of each kind."""
IDLE_SAMPLES = 30
SETTLE_S_PER_NODE = 0.004
"""The pause after the controller's start, in which it queries every member, in seconds per node."""
ROUND_S, ROUND_MAX_S = 1.0, 10.0
PAUSE_FACTOR = 5
"""How many times its CPU time a round is extended, because busy processes pause before the next change."""

DAEMON, ROUTES, CONTROLLER, LEADER_DAEMON = "daemon", "routes", "controller", "the controller's daemon"

TITLE = "Large clusters"

Readings: TypeAlias = dict[tuple[str, str], float]
"""The values for one size, by row text and unit."""


def measure(bench: Bench, sizes: Sequence[Size] = SIZES) -> list[Table]:
    """Measures one cluster of each size. `bench.share` scales the sizes, the rounds and the idle time."""
    columns: dict[str, Readings] = {}
    for full in sizes:
        size = Size(max(NODES_MIN, bench.scaled(full.nodes)), max(SERVICES_MIN, bench.scaled(full.services)))
        readings = run_with_hosts(bench, partial(_measure, bench, size))
        columns[f"{size.nodes:,} nodes, {size.services:,} Services"] = readings
    return [_table(bench, columns, [size == TARGET_SIZE for size in sizes])]


def run_with_hosts(bench: Bench, work: Callable[[Path, Lab], Coroutine[None, None, T]]) -> T:
    """
    Calls `work` with a directory and the hosts for a `LargeCluster`, in the namespace of its mock members.

    Raises:
        FailedError: this process cannot create network namespaces, or Kubernetes is not installed.
    """
    if reason := why_unavailable():
        raise FailedError(reason)
    directory = Path(tempfile.mkdtemp(prefix="", dir=bench.directory))
    with Lab() as lab:
        return within(add_hosts(lab), lambda: asyncio.run(work(directory, lab)))


def _table(bench: Bench, columns: Mapping[str, Readings], has_target: Sequence[bool]) -> Table:
    limits = {f"{name}: peak memory": limit for name, limit in LIMITS_BYTES.items()}
    rows = [
        Row(
            text=text,
            unit=unit,
            values=[readings[text, unit] for readings in columns.values()],
            bar=[limits.get(text) if applies else None for applies in has_target[-len(columns) :]],
        )
        for text, unit in next(iter(columns.values()))
    ]
    # `published` reuses the number in this text.
    description = f"Idle CPU usage is averaged over {bench.scaled(IDLE_SAMPLES)} s."
    return Table(title=TITLE, text=description, columns=[*columns], rows=rows)


def _rounds(bench: Bench) -> int:
    """Returns an even number of rounds, so that an endpoint that comes and goes is there in the end."""
    return 2 * bench.scaled(ROUNDS // 2)


async def _measure(bench: Bench, size: Size, directory: Path, lab: Lab) -> Readings:
    bench.progress(f"creating {size.nodes:,} nodes")
    async with LargeCluster.open(directory, lab, size.nodes) as cluster:
        readings: Readings = {}
        pids = await _start(bench, cluster, size)
        bench.progress("idle")
        await asyncio.sleep(bench.scaled(10))
        samples = [await _sample(pids) for _ in range(bench.scaled(IDLE_SAMPLES))]
        for name, pid in pids.items():
            readings[f"{name}: memory, idle", "B"] = memory_bytes(pid, "VmRSS")
            readings[f"{name}: CPU usage, idle", "%"] = _usage(samples, name)
        samples = []
        for text, change in _changes(cluster, size).items():
            bench.progress(text)
            samples += [await _sample(pids, partial(change, number)) for number in range(_rounds(bench))]
        await _verify(cluster, _rounds(bench))
        for name, pid in pids.items():
            readings[f"{name}: CPU usage during the changes", "%"] = _usage(samples, name)
            readings[f"{name}: peak memory", "B"] = memory_bytes(pid, "VmHWM")
        return readings


async def _start(bench: Bench, cluster: LargeCluster, size: Size) -> dict[str, int]:
    """Starts the leader's node, the controller and then the worker. Returns the PIDs to measure, by name."""
    bench.progress("starting the controller's node")
    await cluster.start_node(LEADER)
    await cluster.wait(LEADER, lambda: b"links" in cluster.mocks.profile_of(LEADER), "it has a profile")
    await _publish_all(cluster)
    bench.progress("starting the controller")
    await cluster.create_services([0])
    controller = cluster.start_controller()
    await cluster.await_addresses([0])
    await asyncio.sleep(SETTLE_S_PER_NODE * size.nodes)
    bench.progress(f"creating {size.services:,} Services")
    others = range(1, size.services)
    await asyncio.gather(cluster.await_addresses(others), cluster.create_services(others))
    await _publish_all(cluster)
    bench.progress("starting another node")
    await cluster.start_node(WORKER)
    await cluster.wait(WORKER, cluster.announces_all, "it announces its Services")
    await cluster.wait(WORKER, cluster.routes_all, "it has all routes")
    found = {
        DAEMON: cluster.daemons[WORKER].pid,
        ROUTES: cluster.routes[WORKER].pid,
        CONTROLLER: controller.pid,
        LEADER_DAEMON: cluster.daemons[LEADER].pid,
    }
    pids = {name: pid for name, pid in found.items() if pid}
    for name in cluster.daemons:
        await cluster.wait(name, partial(_has_all_profiles, cluster, name), "it has all profiles", poll_s=2)
    return pids


async def _publish_all(cluster: LargeCluster) -> None:
    for name in cluster.hosts:
        cluster.publish(name, is_pushed=False)
        await asyncio.sleep(0)


def _has_all_profiles(cluster: LargeCluster, name: str) -> bool:
    members = cluster.daemons[name].ask("GET", "/v1/members")
    return sum(bool(member["interface_addresses"]) for member in members) == len(cluster.hosts) + 2


def _changes(cluster: LargeCluster, size: Size) -> dict[str, Callable[[int], Awaitable[None]]]:
    """Returns a function for each kind of change, which takes the number of the round."""
    mocks = [*cluster.hosts]

    async def change_endpoint(number: int) -> None:
        await set_endpoints(cluster.client, "web-1", mocks[: 2 - number % 2])

    async def change_own_endpoint(number: int) -> None:
        await set_endpoints(cluster.client, "web-0", [WORKER][: number % 2])

    async def transfer(number: int) -> None:
        cluster.mocks.transfer(mocks[1 + number], mocks[-1])

    async def create_service(number: int) -> None:
        service = size.nodes * size.services + 1 + number
        while cluster.node_of(service) == WORKER:
            service += ROUNDS
        await cluster.create_services([service])
        await cluster.await_addresses([service])
        cluster.publish(cluster.node_of(service))

    return {
        "an endpoint change": change_endpoint,
        "an endpoint change on this node": change_own_endpoint,
        "an address transfer": transfer,
        "a new Service": create_service,
        "a node joins": lambda number: cluster.join(mocks[1 + number]),
        "a node fails": lambda number: cluster.fail(mocks[len(mocks) // 3 + number]),
    }


async def _verify(cluster: LargeCluster, rounds: int) -> None:
    """Checks that the changes have had their effect on the worker, because ignoring them would be cheap."""

    def count_dead() -> int:
        return sum(it["state"] == "dead" for it in cluster.daemons[WORKER].ask("GET", "/v1/members"))

    await cluster.wait(WORKER, cluster.announces_all, "it announces its Services")
    await cluster.wait(WORKER, lambda: count_dead() == rounds, "only the failed nodes are dead")
    await cluster.wait(WORKER, cluster.routes_all, "it routes the transferred ranges")


class _Sample(NamedTuple):
    wall_s: float
    cpu_s: Mapping[str, float]


async def _sample(pids: Mapping[str, int], change: Callable[[], Awaitable[None]] | None = None) -> _Sample:
    """Makes a change, and measures each process until the worker has handled it. An idle round is fixed."""
    began, before = time.monotonic(), {name: cpu_s(pid) for name, pid in pids.items()}
    if change:
        await change()
    await asyncio.sleep(ROUND_S)
    while True:
        sample = _Sample(time.monotonic() - began, {name: cpu_s(pids[name]) - before[name] for name in pids})
        needed_s = min(ROUND_S + PAUSE_FACTOR * (sample.cpu_s[DAEMON] + sample.cpu_s[ROUTES]), ROUND_MAX_S)
        if not change or sample.wall_s >= needed_s:
            return sample
        await asyncio.sleep(needed_s - sample.wall_s)


def _usage(samples: Sequence[_Sample], name: str) -> float:
    return sum(sample.cpu_s[name] for sample in samples) / sum(sample.wall_s for sample in samples)
