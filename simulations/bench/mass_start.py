"""Measures how long pods wait for their addresses when many of them start at the same time."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack

from simulations.bench.bench import Bench
from simulations.bench.daemons import RANGE, cluster_daemons, start_all
from simulations.bench.pod_burst import run_burst
from simulations.bench.results import Row, Table
from simulations.testbeds.hosts.processes import Daemon

DAEMONS = 10
SINGLE_NODE_PODS = 100
"""The number of pods in the burst on a single node."""
CLUSTER_PODS = 1000
"""The number of pods in the burst across all nodes."""


def measure(bench: Bench, daemons_count: int = DAEMONS) -> list[Table]:
    """Measures a burst on one daemon, a burst on all daemons, and a repeat after all daemons were killed."""
    on_one, on_all = bench.scaled(SINGLE_NODE_PODS), max(daemons_count, bench.scaled(CLUSTER_PODS))
    with ExitStack() as stack:
        daemons = cluster_daemons(bench.directory, daemons_count, RANGE)
        for daemon in daemons:
            stack.enter_context(daemon)
        formed_s = start_all(daemons)
        single = run_burst(daemons[-1:], "ADD", on_one)
        run_burst(daemons[-1:], "DEL", on_one)
        spread = run_burst(daemons, "ADD", on_all)
        before_kill = _allocations(daemons)
        for daemon in daemons:
            daemon.kill()
        restarted_s = start_all(daemons)
        lost_count = len(before_kill - _allocations(daemons))
        repeated = run_burst(daemons, "ADD", on_all)
        moved_count = len(_allocations(daemons) - before_kill)
    sizes, bursts = (on_one, on_all, on_all), (single, spread, repeated)
    rows = [
        Row(text="all daemons ready", unit="s", values=[None, formed_s, restarted_s]),
        Row(text="pods refused", unit="", values=[len(burst.refused) for burst in bursts], bar=0),
        Row(
            text="half have their address",
            unit="s",
            # `-(-size // 2)` is half of the pods, rounded up.
            values=[burst.served_s(-(-size // 2)) for burst, size in zip(bursts, sizes, strict=True)],
        ),
        Row(
            text="all have",
            unit="s",
            values=[burst.served_s(size) for burst, size in zip(bursts, sizes, strict=True)],
        ),
        Row(text="allocations lost", unit="", values=[None, None, lost_count], bar=0),
        Row(text="pods with another address", unit="", values=[None, None, moved_count], bar=0),
    ]
    columns = [f"{on_one:,} on one", f"{on_all:,} over all", "these, after kill -9 of all daemons"]
    # `published` reuses the two numbers of this text by position.
    text = (
        f"Pods start on {daemons_count} real daemons, with up to 100 concurrent requests. All daemons start"
        " at the same time, and share the CPUs of one machine."
    )
    return [Table(title="Pods at once", text=text, columns=columns, rows=rows)]


def _allocations(daemons: Sequence[Daemon]) -> set[tuple[str, str]]:
    """Returns the key and the addresses of every allocation on these daemons."""
    return {
        (allocation["key"], str(allocation["addresses"]))
        for daemon in daemons
        for allocation in daemon.ask("GET", "/v1/allocations")
    }
