"""
Measures whether a query about one thing costs more among many keys or many pools.

`bulk_operations` adds the commands that handle all keys.
"""

from __future__ import annotations

import io
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, redirect_stdout, suppress
from dataclasses import replace
from functools import partial
from statistics import median
from typing import NamedTuple, TypeAlias

import click

from ring.address import Family, Range, parse_address
from simulations.bench import bulk_operations
from simulations.bench.bench import Bench, FailedError
from simulations.bench.daemons import single_daemon, start
from simulations.bench.results import Row, Table
from simulations.bench.timing import run_interleaved
from simulations.testbeds.hosts.processes import Daemon, memory_bytes
from weaveipam import Client
from weaveipam.cli.completion import complete_key
from weaveipam.cli.flags import SOCKET
from weaveipam.cli.program import program
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Leased
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.daemon.storage.store import STORE_NAME, Store

Query: TypeAlias = Callable[[Daemon], object]

KEYS_FEW, KEYS_MANY = 100, 100_000
POOLS_FEW, POOLS_MANY = 10, 1000
ROUNDS = 3
GROWTH_MAX = 2.0
"""The most by which the cost of a query about one thing may grow."""
SEARCH_S_MAX = 0.5
LISTING_BYTES_MAX = 64 << 20
_SHOP_PODS = 5
"""The number of pods that the queries are about. They have their own namespace and pool."""


class Size(NamedTuple):
    """The contents of a daemon."""

    keys: int
    pools: int


def _command(line: str, daemon: Daemon) -> None:
    with redirect_stdout(io.StringIO()):
        program.main(["--socket", str(daemon.socket), *line.split()], standalone_mode=False)


def _get(target: str, daemon: Daemon) -> object:
    return daemon.ask("GET", target)


def _complete_key(daemon: Daemon) -> None:
    context = click.Context(program)
    context.meta[SOCKET] = str(daemon.socket)
    if not complete_key(context, click.Argument(["key"]), "cni/shop/"):
        raise FailedError("no key was completed")


def _read_pool(daemon: Daemon) -> None:
    with Client(daemon.socket) as client:
        client.pool("p1")


def _allocate_and_release(daemon: Daemon) -> None:
    daemon.ask("POST", "/v1/allocations", {"key": "new", "pool": "bench", "durable": False})
    daemon.ask("DELETE", "/v1/allocations/new")


_COMMANDS = (
    *("lookup 10.1.1.2", "lookup 10.1.1.200", "lookup shop/web-1", "history 10.1.1.2", "history shop/web-1"),
    *("describe 10.1.1.2", "describe pod shop/web-1", "describe web-1", "describe pool p1"),
    *("describe node bench", "pool show p1", "allocations --pool p1", "allocations --namespace shop"),
    *("allocations --all --namespace shop", "status"),
)
_LIST_EVERY_POOL = {"`describe node bench`", "`status`"}
"""The queries whose result has an entry for each pool, so that they have no target among many pools."""
_ROUTES = ("/v1/lookup/10.1.1.2", "/v1/cluster/allocations?range=10.1.1.0/24", "/readyz")
QUERIES: Mapping[str, Query] = {
    **{f"`{line}`": partial(_command, line) for line in _COMMANDS},
    **{f"`GET {target}`": partial(_get, target) for target in _ROUTES},
    "completion of a key": _complete_key,
    "`Client.pool`": _read_pool,
    "allocation and release": _allocate_and_release,
}
SEARCHES: Mapping[str, Query] = {
    "`GET /v1/cluster/allocations?search=shop/web`": partial(_get, "/v1/cluster/allocations?search=shop/web"),
    "`GET /v1/cluster/allocations?search=10.1.1.`": partial(_get, "/v1/cluster/allocations?search=10.1.1."),
    "`describe web-`": partial(_command, "describe web-"),
}


def measure(bench: Bench) -> list[Table]:
    """Sends the same queries to a small daemon, to one with many keys, and to one with many pools."""
    many_keys, many_pools = max(KEYS_FEW, bench.scaled(KEYS_MANY)), max(POOLS_FEW, bench.scaled(POOLS_MANY))
    sizes = Size(KEYS_FEW, POOLS_FEW), Size(many_keys, POOLS_FEW), Size(KEYS_FEW, many_pools)
    with ExitStack() as stack:
        daemons = [stack.enter_context(_new_daemon(bench, *numbered)) for numbered in enumerate(sizes)]
        for daemon, size in zip(daemons, sizes, strict=True):
            bench.progress(f"starting a daemon with {size.keys} keys in {size.pools} pools")
            _fill(daemon, size.keys)
        costs = {text: _median_costs(query, daemons) for text, query in QUERIES.items()}
        searches = {text: _median_costs(query, daemons) for text, query in SEARCHES.items()}
        bench.progress("listing all keys")
        peaks = {name: [_listing_peak(daemon, name) for daemon in daemons[:2]] for name in ("table", "json")}
        daemon_peaks = [memory_bytes(daemon.pid or 0, "VmHWM") for daemon in daemons[:2]]
    rows = [_query_row(text, values) for text, values in costs.items()]
    rows += [Row(text=text, unit="s", values=values, bar=SEARCH_S_MAX) for text, values in searches.items()]
    rows += [
        Row(
            text=f"peak memory of `allocations -o {name}`",
            unit="B",
            values=[*it, None],
            bar=LISTING_BYTES_MAX,
        )
        for name, it in peaks.items()
    ]
    rows.append(Row(text="peak memory of the daemon", unit="B", values=[*daemon_peaks, None]))
    text = (
        "The CPU time of the client plus the daemon, without the start of Python. Each key belongs to a pod."
        " The target is twice the time in the first column, or half a second for a search for text."
    )
    columns = [f"{size.keys:,} keys, {size.pools:,} pools" for size in sizes]
    table = Table(title="Queries about one thing", text=text, columns=columns, rows=rows)
    return [table, bulk_operations.measure(bench, many_keys)]


def _query_row(text: str, costs: Sequence[float]) -> Row:
    bar = GROWTH_MAX * costs[0]
    return Row(text=text, unit="s", values=costs, bar=[None, bar, None if text in _LIST_EVERY_POOL else bar])


def _new_daemon(bench: Bench, number: int, size: Size) -> Daemon:
    plan = single_daemon(bench.directory / str(number)).plan
    others = (f"p{index}=10.{1 + index // 256}.{index % 256}.0/24" for index in range(1, size.pools))
    return Daemon(replace(plan, pools=(*plan.pools, *others)))


def _fill(daemon: Daemon, keys: int) -> None:
    """Starts a daemon with allocations that are written directly into its store."""
    start(daemon)
    daemon.terminate()
    pods = [
        *_pods("shop", "web", "p1", "10.1.1.0", _SHOP_PODS),
        *_pods("batch", "job", "bench", "10.96.0.0", keys - _SHOP_PODS),
    ]
    store = Store.open(daemon.plan.directory / "data" / STORE_NAME).store
    store.write([Persist(tuple(pods), (), Durability.HOST)])
    store.close()
    start(daemon)


def _pods(namespace: str, name: str, pool: str, network: str, count: int) -> Iterator[Leased]:
    _, first = parse_address(network)
    for index in range(1, count + 1):
        assigned = Assigned(pool, Family.V4, Range(first + index, first + index + 1), 24, None)
        labels = ("namespace", namespace), ("pod", f"{name}-{index}")
        key = f"cni/{namespace}/{index:064x}/eth0"
        yield Leased(Allocation(key, "default", (assigned,), durable=False, labels=labels))


def _median_costs(query: Query, daemons: Sequence[Daemon]) -> list[float]:
    def cost(daemon: Daemon) -> float:
        before = time.process_time() + daemon.cpu_s
        query(daemon)
        return time.process_time() + daemon.cpu_s - before

    query(daemons[0])  # imports the command
    results = run_interleaved({daemon: partial(cost, daemon) for daemon in daemons}, ROUNDS)
    return [*map(median, results.values())]


def _listing_peak(daemon: Daemon, format_name: str) -> int:
    """Returns the peak resident memory of a process that lists the daemon's allocations, in bytes."""
    command = [sys.executable, "-m", "weaveipam", "--socket", str(daemon.socket), "allocations"]
    peak = 0
    with subprocess.Popen([*command, "-o", format_name], stdout=subprocess.PIPE, bufsize=0) as process:
        assert process.stdout is not None
        while process.stdout.read(1 << 16):
            with suppress(IndexError):  # the process has exited
                peak = memory_bytes(process.pid, "VmHWM")
    if process.returncode:
        raise FailedError(f"the listing failed with status {process.returncode}")
    return peak
