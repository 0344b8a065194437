"""
Measures how long ordinary allocations stall while the daemons perform an expensive operation.

Each daemon has a client that keeps allocating and releasing an address. Meanwhile the benchmark runs an
operation, such as adding a member or listing all allocations, and records the clients' longest wait.

A *name* here is a sticky name, which keeps its addresses across the whole cluster after a release. Each name
is hashed to an internal address (`name_address`), and the daemon that owns that address handles requests for
the name. The *electors* are the members that vote on cluster-wide decisions. They also store a copy of all
names, so replacing an elector is expensive if there are many.
"""

from __future__ import annotations

import itertools
import multiprocessing
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path

from ring.address import Family, Range, format_address
from ring.ring import Peer, Run
from simulations.bench.bench import Bench
from simulations.bench.pool_costs import PAUSE_S_MAX, restart_with_many_pools, running_cluster
from simulations.bench.results import Row, Table
from simulations.testbeds.hosts.place import Place
from simulations.testbeds.hosts.processes import Daemon, DaemonError, http_request
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Identity, Leased, Owned, Record
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.state.sticky_names import name_address
from weaveipam.daemon.storage.store import STORE_NAME, Store

NAMES, ALLOCATIONS, RANGES = 10_000, 100_000, 10_000
INTERVAL_S = 0.01
"""Seconds that each client waits between allocations."""
AFTER_S = 1.5
"""Seconds for which the clients continue after the operation, because other daemons finish it later."""
TIMEOUT_S = 600.0
LOSS_PAUSE_S_MAX = 0.25
"""The longest acceptable stall, in seconds, when a daemon with many names is lost."""
IDLE_CPU_MAX = 0.1
"""The CPU usage of all daemons, as a fraction of one core, below which their startup counts as finished."""


def measure(bench: Bench) -> list[Table]:
    """Measures three clusters: one with many names, one with many pools, and one with many allocations."""
    # `published` reuses the first number of this text.
    text = (
        "Each of three daemons has a client that allocates and releases an address every"
        f" {INTERVAL_S * 1000:g} ms. *Busy* is the most CPU time that a daemon used during one such request."
        " Unlike the latency, it barely depends on other processes."
    )
    rows = [*measure_with_names(bench), *measure_with_pools(bench), *measure_with_allocations(bench)]
    return [Table(title="Meanwhile", text=text, columns=("longest wait", "busy", "it takes"), rows=rows)]


def measure_with_names(bench: Bench) -> Iterator[Row]:
    """
    Yields the rows for a cluster with many names.

    A member joins and replaces an elector. Then another elector, which holds all the names, is killed and
    removed.
    """
    count = bench.scaled(NAMES)
    bench.progress(f"{count:,} names")
    with running_cluster(bench.directory / "names", 3) as daemons, _newcomer(daemons[0]) as newcomer:
        first, failing, replaced = daemons
        _restart_with_allocations([failing, first, replaced], partial(_named_allocations, max(0, count - 3)))

        def replace_elector() -> None:
            first.ask("POST", "/v1/electors/replace", {"names": [replaced.name]})
            first.wait(lambda: not _is_elector(first, replaced), "with other electors", TIMEOUT_S)
            _allocate_name(first, "last")

        def serve_names() -> None:
            failing.kill()
            _allocate_name(first, "later")

        def remove() -> None:
            ask = partial(first.ask, "POST", f"/v1/peers/{failing.name}/remove")
            first.wait(lambda: bool(ask()["removed"]), f"without {failing.name}", TIMEOUT_S)

        yield _measure_stall(f"a member joins, with {count:,} names", daemons, partial(_join, newcomer))
        yield _measure_stall(
            "an elector is replaced, and a new name is served", [*daemons, newcomer], replace_elector
        )
        others = [first, replaced, newcomer]
        for text, work in (
            ("the daemon with all these names is off, and a new name is served", serve_names),
            ("it is removed, and the others keep its names", remove),
        ):
            yield replace(_measure_stall(text, others, work), bar=[LOSS_PAUSE_S_MAX, LOSS_PAUSE_S_MAX, None])


def measure_with_pools(bench: Bench) -> Iterator[Row]:
    """Yields the rows for a cluster with many pools, in which each daemon owns a part of each pool."""
    bench.progress("many pools")
    with running_cluster(bench.directory / "pools", 3) as daemons, _newcomer(daemons[0]) as newcomer:
        restart_with_many_pools(daemons, min(bench.share, 1))
        get = partial(_get, daemons[0])
        pools = f"{round(len(daemons[0].ask('GET', '/v1/pools')), -2):,} pools"
        _wait_until_idle(daemons)
        yield _measure_stall(
            f"the controller counts the addresses of {pools}", daemons, get("/v1/cluster/pools")
        )
        yield _measure_stall(f"the controller reads {pools}", daemons, get("/v1/changes/pools?after=0"))
        yield _measure_stall(f"a scrape of the metrics, with {pools}", daemons, get("/metrics"))
        yield _measure_stall(f"`check --all`, with {pools}", daemons, get("/v1/cluster/check"))
        yield _measure_stall(f"a member joins, with {pools}", daemons, partial(_join, newcomer))


def measure_with_allocations(bench: Bench) -> Iterator[Row]:
    """Yields the rows for a cluster in which one daemon has many allocations, and for a large new pool."""
    count = bench.scaled(ALLOCATIONS)
    bench.progress(label := f"{count:,} allocations")
    with running_cluster(bench.directory / "held", 3) as daemons, _newcomer(daemons[0]) as newcomer:
        first, second, _ = daemons
        _restart_with_allocations(
            daemons,
            lambda me, runs, template: _pod_allocations(count * (me.name == first.name), runs, template),
        )
        yield _measure_stall(f"a list of {label}", daemons, _get(first, "/v1/allocations"))
        yield _measure_stall("the same at another daemon", daemons, _get(second, "/v1/cluster/allocations"))
        yield _measure_stall(f"`check --all`, with {label}", daemons, _get(second, "/v1/cluster/check"))
        yield _measure_stall(f"a member joins, with {label}", daemons, partial(_join, newcomer))
        starts = (0x2000_0000 + 512 * number for number in range(bench.scaled(RANGES)))
        ranges = [f"{format_address(Family.V4, start)}/24" for start in starts]
        body = {"name": "wide", "ranges": ranges}
        create = partial(http_request, first.socket, "POST", "/v1/pools?wait=60", body, TIMEOUT_S)
        yield replace(
            _measure_stall(f"a pool of {len(ranges):,} ranges is created", daemons, create), bar=None
        )


# The expensive operations


def _get(daemon: Daemon, target: str) -> Callable[[], None]:
    """Returns a function that sends a GET request to the daemon, and fails if any member did not respond."""

    def get() -> None:
        response = http_request(daemon.socket, "GET", target, timeout_s=TIMEOUT_S)
        if isinstance(response, dict) and response.get("unanswered"):
            raise DaemonError(f"members did not respond to {target}: {response['unanswered']}")

    return get


def _newcomer(member: Daemon) -> Daemon:
    """Returns a fourth daemon that will join the cluster of `member`, without starting it."""
    plan = member.plan
    endpoint = f"127.0.1.4:{plan.place.bind.rpartition(':')[2]}"
    place, directory = Place(endpoint, endpoint, None), plan.directory.with_name("n4")
    return Daemon(replace(plan, name="n4", directory=directory, place=place, seeds=(), pools=()))


def _join(newcomer: Daemon) -> None:
    newcomer.start()
    newcomer.wait_ready(TIMEOUT_S)


def _is_elector(daemon: Daemon, member: Daemon) -> bool:
    return any(elector["name"] == member.name for elector in daemon.ask("GET", "/v1/decisions")["electors"])


def _allocate_name(daemon: Daemon, name: str) -> None:
    body = {"key": name, "pool": "pods", "sticky": True, "durable": False}
    daemon.wait(lambda: bool(daemon.ask("POST", "/v1/allocations", body)), f"serving {name}", TIMEOUT_S)


# Preparing the daemons' state


def _restart_with_allocations(
    daemons: Sequence[Daemon], generate: Callable[[Peer, Sequence[Run], Allocation], Iterator[Allocation]]
) -> None:
    """
    Stops the daemons, writes additional allocations into their stores, and restarts them.

    Args:
        daemons: The members of the cluster.
        generate: Generates one member's allocations. It receives the member's identity, the ranges that the
            member owns, and a sticky allocation to use as a template.
    """
    # Allocating the first name makes `daemons[0]` the owner of the internal addresses of all names.
    _allocate_name(daemons[0], "first")
    for daemon in daemons:
        daemon.terminate()
    opened = [Store.open(daemon.plan.directory / "data" / STORE_NAME) for daemon in daemons]
    template = next(record.allocation for record in opened[0].records if isinstance(record, Leased))
    for database in opened:
        me = next(record.peer for record in database.records if isinstance(record, Identity))
        runs = [
            record.run for record in database.records if isinstance(record, Owned) and record.run.owner == me
        ]
        put: tuple[Record, ...] = tuple(map(Leased, generate(me, sorted(runs), template)))
        database.store.write([Persist(put, (), Durability.HOST)])
        database.store.close()
    for daemon in daemons:
        daemon.start()
    for daemon in daemons:
        daemon.wait_ready(TIMEOUT_S)
    _wait_until_idle(daemons)


def _pod_allocations(count: int, runs: Sequence[Run], template: Allocation) -> Iterator[Allocation]:
    """Yields `count` allocations without names, using consecutive addresses from the first of `runs`."""
    first_address = template.addresses[0]
    free = (address for address in itertools.count(runs[0].start + 2) if address not in first_address.range)
    for address in itertools.islice(free, count):
        assigned = first_address._replace(range=Range(address, address + 1))
        yield template._replace(key=f"held/{address:064x}/eth0", addresses=(assigned,), name="")


def _named_allocations(
    count: int, _me: Peer, runs: Sequence[Run], template: Allocation
) -> Iterator[Allocation]:
    """
    Yields a sticky allocation for each of `count` names whose `name_address` is in one of `runs`.

    The daemon reports these names to the electors when it starts.
    """
    pods = _pod_allocations(count, runs, template)
    for name in (f"production/database-{number}" for number in range(count)):
        address = name_address(name)
        if any(run.range.covers(address) for run in runs):
            pod, name_entry = next(pods), template.addresses[-1]._replace(range=address)
            yield pod._replace(name=name, addresses=(*pod.addresses, name_entry))


def _wait_until_idle(daemons: Sequence[Daemon]) -> None:
    """Waits until the daemons together use less CPU than `IDLE_CPU_MAX`."""

    def is_idle() -> bool:
        before_s = sum(daemon.cpu_s for daemon in daemons)
        time.sleep(2)
        return sum(daemon.cpu_s for daemon in daemons) - before_s < 2 * IDLE_CPU_MAX

    daemons[0].wait(is_idle, "idle", TIMEOUT_S)


# The clients that measure the stalls


def _measure_stall(text: str, daemons: Sequence[Daemon], work: Callable[[], object]) -> Row:
    """
    Calls `work` while clients allocate from the daemons, and returns a row with the longest stall.

    The clients run in a separate process, so that parsing a large response in this process does not delay
    them.
    """
    context = multiprocessing.get_context("spawn")
    connection, child_connection = context.Pipe()
    clients = context.Process(
        target=_run_clients, args=(child_connection, [(daemon.socket, daemon.pid) for daemon in daemons])
    )
    clients.start()
    child_connection.close()
    try:
        connection.recv()
        began = time.perf_counter()
        work()
        took_s = time.perf_counter() - began
        time.sleep(AFTER_S)
        connection.send("stop")
        return Row(
            text=text, unit="s", values=[*connection.recv(), took_s], bar=[PAUSE_S_MAX, PAUSE_S_MAX, None]
        )
    finally:
        clients.kill()
        clients.join()
        connection.close()


def _run_clients(parent: Connection, daemons: Sequence[tuple[Path, int]]) -> None:
    """
    Allocates from every daemon until the parent sends a message.

    It then replies with the longest latency, and the most CPU time that a daemon used during one request.
    """

    def allocate_until_stopped(daemon: tuple[Path, int]) -> list[tuple[float, float]]:
        samples = []
        while not parent.poll(INTERVAL_S):
            samples += _allocate_and_release(*daemon)
        return samples

    for daemon in daemons:
        _allocate_and_release(*daemon)
    parent.send("ready")
    with ThreadPoolExecutor(len(daemons)) as threads:
        # Combine the samples from all daemons, and take the maximum of each of their two fields.
        parent.send(
            [*map(max, zip(*itertools.chain(*threads.map(allocate_until_stopped, daemons)), strict=True))]
        )


def _allocate_and_release(socket: Path, pid: int) -> list[tuple[float, float]]:
    """Returns the latency and the daemon's CPU time, in seconds, for one allocation and for its release."""
    samples, clock = [], ~pid << 3 | 2  # the daemon's CPU clock, as in clock_getcpuclockid(3)
    for method, target, body in (
        ("POST", "/v1/allocations", {"key": "steady", "pool": "pods", "durable": False}),
        ("DELETE", "/v1/allocations/steady", None),
    ):
        began, busy_s = time.perf_counter(), time.clock_gettime(clock)
        http_request(socket, method, target, body, TIMEOUT_S)
        samples.append((time.perf_counter() - began, time.clock_gettime(clock) - busy_s))
    return samples
