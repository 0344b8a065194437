"""
Measures costs inside a daemon: request handling, group commit, and stalls of the event loop.

The daemon's driver, state machine, store and gossip transport run in this process, so requests need no
socket. For comparison, the benchmark also sends requests to a real daemon over its CNI and HTTP sockets.
Finally, it measures how long a joining node is busy merging the state of a large cluster.
"""

from __future__ import annotations

import asyncio
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from random import Random
from statistics import median
from typing import ClassVar

import uvloop

from ring.ring import Peer
from simulations.bench.allocation_cost import ME, pool, settings
from simulations.bench.bench import Bench
from simulations.bench.daemons import RANGE, call, single_daemon, start
from simulations.bench.results import Row, Table
from simulations.bench.timing import run_interleaved, time_call
from simulations.scale.fleet import Fleet, Shape
from simulations.scale.policies import POLICIES
from weaveipam.core.node.node import Node
from weaveipam.core.protocol.effects import Effect
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Released
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.daemon.driver import Driver
from weaveipam.daemon.lazy_imports import long_lived_objects
from weaveipam.daemon.storage.store import Store
from weaveipam.daemon.transport.inbox import Inbox
from weaveipam.daemon.transport.transport import Transport

CONCURRENCY_LEVELS = (1, 8, 32, 100)
"""The numbers of concurrent clients."""
REQUESTS = 20_000
"""The total number of requests for each number of clients. Half are allocations, and half are releases."""
ROUNDS = 1_000
"""The number of allocate-and-release pairs per socket, and of allocations with cold CPU caches."""
TICK_S = 0.001
"""Seconds between two measurements of the event loop's lag."""
NODES = (100, 1_000)
"""The sizes of the clusters that a new node joins. The ring has one range per member."""
MERGED_WITHIN_S = 20.0
"""The most virtual seconds to wait until a joining node knows all members and owners."""


@dataclass(frozen=True, slots=True)
class ServingCost:
    """The cost of serving a group of concurrent clients."""

    request_s: float
    """The elapsed seconds, divided by the number of requests from all clients."""
    writing_s: float
    """Seconds spent in the store, per request."""
    commits: float
    """The number of commits per request."""
    stall_s: float
    """The longest time for which the event loop was blocked, in seconds."""


def measure(bench: Bench) -> list[Table]:
    """Measures requests without a socket, requests through each socket, and joins of large clusters."""
    costs, cold_s = uvloop.run(_serve(bench.directory, bench.scaled(REQUESTS), bench.scaled(ROUNDS)))
    return [_requests_table(costs, cold_s), _sockets_table(bench, 2 * costs[0].request_s), _merges_table()]


def _requests_table(costs: Sequence[ServingCost], cold_s: float) -> Table:
    rows = [
        Row(text="a request", unit="s", values=[cost.request_s for cost in costs]),
        Row(text="of that in the store", unit="s", values=[cost.writing_s for cost in costs]),
        Row(text="commits for each request", unit="", values=[cost.commits for cost in costs]),
        Row(text="longest stall of the event loop", unit="s", values=[cost.stall_s for cost in costs]),
        Row(
            text="an allocation after another program has run",
            unit="s",
            values=[cold_s, *[None] * (len(costs) - 1)],
        ),
    ]
    text = (
        "Allocations and releases inside the daemon's process. Each client waits for its response, and"
        " requests that arrive together share a commit. In practice, a plugin process starts before each"
        " CNI request and evicts the CPU caches. The last row shows that effect."
    )
    return Table(
        title="Requests without a socket", text=text, columns=CONCURRENCY_LEVELS, across="clients", rows=rows
    )


def _sockets_table(bench: Bench, baseline_s: float) -> Table:
    """Times an allocation and its release through each socket. `baseline_s` is their time without one."""
    with single_daemon(bench.directory) as daemon:
        start(daemon)

        def by_http() -> object:
            daemon.ask("POST", "/v1/allocations", {"key": "http", "durable": False})
            return daemon.ask("DELETE", "/v1/allocations/http")

        jobs: Mapping[str, Callable[[], float]] = {
            "CNI socket": lambda: call(daemon, "ADD", "pod") + call(daemon, "DEL", "pod"),
            "HTTP": partial(time_call, by_http),
        }
        medians = {
            name: median(samples) for name, samples in run_interleaved(jobs, bench.scaled(ROUNDS)).items()
        }
    row = Row(text="an allocation and its release", unit="s", values=[baseline_s, *medians.values()])
    text = "Median time for one client that opens a new connection for each request."
    return Table(title="The CNI socket and HTTP", text=text, columns=["none", *medians], rows=[row])


async def _serve(directory: Path, requests_count: int, cold_count: int) -> tuple[list[ServingCost], float]:
    """
    Runs a daemon's components in this process, and sends requests directly to its driver.

    Returns:
        The cost for each of the `CONCURRENCY_LEVELS`, and the seconds per allocation with cold CPU caches.
    """
    inbox, store = Inbox(), Store.open(directory / "store.db").store
    transport = await Transport.open(Endpoint("127.0.0.1", 0), inbox.deliver)
    node_settings = replace(settings(), pools=(pool("p", RANGE),))
    with long_lived_objects():
        node = Node(ME, node_settings, Random(1), asyncio.get_running_loop().time())
    driver = Driver(node, store, transport, lambda _report: None, inbox)
    driving = asyncio.ensure_future(driver.run())
    await _run_client(driver, 0, 1)  # wait until the node is ready
    cold_s = await _time_cold_allocations(driver, cold_count)
    costs = [await _run_clients(driver, clients, requests_count) for clients in CONCURRENCY_LEVELS]
    driver.stop()
    await driving
    await transport.close()
    store.close()
    return costs, cold_s


async def _run_clients(driver: Driver, clients: int, requests_count: int) -> ServingCost:
    """Runs concurrent clients that share `requests_count` requests, and returns the cost."""
    turns = max(1, requests_count // 2 // clients)
    count = 2 * turns * clients
    watching = asyncio.ensure_future(_record_stalls(stalls := [0.0]))
    commits, writing_s = _commit_totals(driver)
    began = time.perf_counter()
    await asyncio.gather(*(_run_client(driver, number, turns) for number in range(clients)))
    took_s = time.perf_counter() - began
    watching.cancel()
    commits, writing_s = _commit_totals(driver)[0] - commits, _commit_totals(driver)[1] - writing_s
    return ServingCost(took_s / count, writing_s / count, commits / count, max(stalls))


def _commit_totals(driver: Driver) -> tuple[int, float]:
    """Returns the number of commits so far, and the total seconds that they took."""
    counts = driver.counters
    return counts["commits.process"] + counts["commits.host"], sum(driver.commit_seconds.values())


async def _run_client(driver: Driver, number: int, turns: int) -> None:
    """Allocates and releases an address `turns` times."""
    key = f"client-{number}"
    for _ in range(turns):
        assert isinstance(await driver.ask(Allocate(key)), Allocated)
        assert isinstance(await driver.ask(Release(key)), Released)


async def _time_cold_allocations(driver: Driver, count: int) -> float:
    """Returns the median seconds of an allocation after another process has evicted the CPU caches."""
    durations = []
    for _ in range(count):
        await asyncio.to_thread(subprocess.run, ["true"], check=True)
        began = time.perf_counter()
        assert isinstance(await driver.ask(Allocate("cold")), Allocated)
        durations.append(time.perf_counter() - began)
        assert isinstance(await driver.ask(Release("cold")), Released)
    return median(durations)


async def _record_stalls(stalls: list[float]) -> None:
    """Appends the event loop's lag to `stalls` at every tick, until the task is cancelled."""
    while True:
        began = time.perf_counter()
        await asyncio.sleep(TICK_S)
        stalls.append(time.perf_counter() - began - TICK_S)


class _TimedNode(Node):
    """A node that records the CPU time that it spends on received packets."""

    busy_s: ClassVar[dict[float, float]] = {}
    """Seconds of CPU time per batch of packets, keyed by the batch's virtual time."""

    def receive(self, packet: bytes, source: Endpoint, now: float) -> tuple[Effect, ...]:
        began = time.thread_time()
        effects = super().receive(packet, source, now)
        self.busy_s[now] = self.busy_s.get(now, 0.0) + time.thread_time() - began
        return effects


def _merges_table() -> Table:
    """Measures the CPU time that a joining node spends on received packets, for each cluster size."""
    totals, longest = [], []
    for count in NODES:
        _TimedNode.busy_s.clear()
        _join(count)
        totals.append(sum(_TimedNode.busy_s.values()))
        longest.append(max(_TimedNode.busy_s.values()))
    rows = [
        # The total CPU time for all packets that the node receives.
        Row(text="all that it is told", unit="s", values=totals),
        Row(text="longest stall of the event loop", unit="s", values=longest),
    ]
    text = (
        "CPU time that a joining daemon needs to learn all members and owners, with one range per member. A"
        " daemon receives a similar amount of state when a network partition heals."
    )
    return Table(title="The state of a cluster", text=text, columns=NODES, across="members", rows=rows)


def _join(count: int) -> None:
    """
    Simulates a new node that joins a cluster of `count` members, until it knows all members and owners.

    Only one member actually runs. The others exist only in its membership table.
    """
    policy = POLICIES["ours"]
    fleet = Fleet(Shape(1, runs_count=count), policy, "inside")
    (member,) = fleet.running()
    others = [
        Rumour(Peer(f"member-{number}", 1), Endpoint(f"10.9.0.{number}", 1), MemberState.ALIVE, 0)
        for number in range(count - 1)
    ]
    member.kill()
    member.configure(policy, others)
    with long_lived_objects():
        member.start()
    newcomer = fleet.newcomer()
    newcomer.configure(replace(policy, node=_TimedNode), ())
    newcomer.start()
    has_converged = fleet.run_until(
        lambda: (
            newcomer.fingerprint == member.fingerprint and newcomer.gossip.members.alive_count >= count - 1
        ),
        MERGED_WITHIN_S,
    )
    assert has_converged, "the new node did not learn all members and owners"
