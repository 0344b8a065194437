"""
Measures how long it takes to allocate every address of a pool.

The benchmark starts as many pods as there are addresses, spread over a cluster of real daemons. Every pod
must get an address without retrying.
"""

from __future__ import annotations

from contextlib import ExitStack

from ring.address import Family, format_address, parse_address
from simulations.bench.bench import Bench
from simulations.bench.daemons import cluster_daemons, start_all
from simulations.bench.pod_burst import run_burst
from simulations.bench.results import Row, Table

DAEMONS = 10
ADDRESSES = 1000
FIRST_ADDRESS = "10.0.0.1"
"""The first address of the pool."""
STRAGGLERS = 10
"""The number of stragglers. The table also shows the time until all other pods have their addresses."""


def measure(bench: Bench, daemons_count: int = DAEMONS) -> list[Table]:
    """Allocates all addresses twice: first from an unused pool, and again right after releasing them."""
    count = max(STRAGGLERS, daemons_count, bench.scaled(ADDRESSES))
    _, first = parse_address(FIRST_ADDRESS)
    with ExitStack() as stack:
        daemons = cluster_daemons(
            bench.directory, daemons_count, f"{FIRST_ADDRESS}-{format_address(Family.V4, first + count - 1)}"
        )
        for daemon in daemons:
            stack.enter_context(daemon)
        start_all(daemons)
        fresh = run_burst(daemons, "ADD", count)
        run_burst(daemons, "DEL", count)
        reused = run_burst(daemons, "ADD", count, "other")
    bursts = {"fresh": fresh, "just given back": reused}
    rows = [
        Row(text="pods refused", unit="", values=[len(burst.refused) for burst in bursts.values()], bar=0),
        Row(
            text="half are served", unit="s", values=[burst.served_s(count // 2) for burst in bursts.values()]
        ),
        Row(
            text=f"all but {STRAGGLERS}",
            unit="s",
            values=[burst.served_s(count - STRAGGLERS) for burst in bursts.values()],
        ),
        Row(text="all", unit="s", values=[burst.served_s(count) for burst in bursts.values()]),
    ]
    text = (
        f"{count:,} pods start on {daemons_count} real daemons, whose pool has {count:,} addresses. Up to"
        " 100 requests are in progress concurrently, and none is retried."
    )
    return [Table(title="The last address", text=text, columns=[*bursts], rows=rows)]
