"""
Measures how long a container runtime waits for CNI ADD and DEL, with weaveipam and with host-local.

The plugins are called sequentially and concurrently, with more and more addresses already in use. Two
baselines show the fixed costs: weaveipam's plugin with a stub server, and a binary that exits immediately.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from statistics import median
from typing import TypeAlias

from simulations.bench.bench import Bench
from simulations.bench.callers import CallSeries
from simulations.bench.plugins import ECHO, HOST_LOCAL, NOTHING, OURS, Plugins, prepare_plugins, version
from simulations.bench.results import Row, Table
from simulations.bench.timing import percentile

IN_USE = (0, 1_000, 10_000, 50_000)
"""The numbers of addresses that are already in use during the measurements."""
SPEEDUP_MIN = {0: 4.0, 1_000: 15.0, 10_000: 100.0}
"""The minimum speedup of ADD over host-local, keyed by the number of addresses in use."""
CONCURRENCY_LEVELS = (8, 32, 100)
"""The numbers of concurrent callers."""
VERBS = ("ADD", "DEL")

ROUNDS = 12
CALLS: Mapping[str, Mapping[int, int]] = {
    OURS: dict.fromkeys(IN_USE, 40),
    HOST_LOCAL: {0: 40, 1_000: 20, 10_000: 4, 50_000: 2},
    ECHO: {0: 40},
    NOTHING: {0: 40},
}
"""
The number of calls per verb and round, keyed by plugin and then by the number of addresses in use.

host-local gets fewer calls as the pool fills, because each call reads one file per address in use.
"""
BURST_ROUNDS = 3
BURST_CALLS = {0: 400, 1_000: 100}
"""The number of calls per verb and round with concurrent callers, keyed by the number of addresses in use."""

TARGET_CONCURRENCY = 32
"""The number of concurrent callers at which the throughput and latency targets are checked."""

Load: TypeAlias = tuple[str, int, int]
"""One measured case: the plugin's name, the number of addresses in use, and the number of callers."""


class Timings:
    """Calls the plugins, and collects the timings by verb and load."""

    def __init__(self, plugins: Plugins) -> None:
        self._plugins = plugins
        self._series: dict[tuple[str, Load], list[CallSeries]] = {}

    def record(self, load: Load, count: int) -> None:
        """Times ADD for `count` containers, and then DEL for the same containers."""
        name, in_use, concurrency = load
        for verb in VERBS:
            series = self._plugins[name, in_use].call(verb, 0, count, concurrency)
            self._series.setdefault((verb, load), []).append(series)

    def median_s(self, verb: str, load: Load) -> float:
        """Returns the median duration of a call, in seconds."""
        return median(self._seconds(verb, load))

    def p99_s(self, verb: str, load: Load) -> float:
        """Returns the 99th percentile of the duration of a call, in seconds."""
        return percentile(self._seconds(verb, load), 0.99)

    def calls_per_s(self, verb: str, load: Load) -> float:
        """Returns the median throughput of the rounds, in calls per second."""
        return median(len(series.seconds) / series.wall_s for series in self._series[verb, load])

    def _seconds(self, verb: str, load: Load) -> list[float]:
        return [took for series in self._series[verb, load] for took in series.seconds]


def measure(bench: Bench, columns: Sequence[int] = IN_USE) -> list[Table]:
    """Measures sequential and concurrent calls, for each number of addresses in use in `columns`."""
    with prepare_plugins(bench, columns) as programs:
        timings = Timings(programs)
        for number in range(rounds := bench.scaled(ROUNDS)):
            bench.progress(f"one caller, round {number + 1} of {rounds}")
            for name, calls in CALLS.items():
                for in_use in (column for column in columns if column in calls):
                    timings.record((name, in_use, 1), calls[in_use])
        bursts = {in_use: count for in_use, count in BURST_CALLS.items() if in_use in columns}
        for in_use, count in bursts.items():
            bench.progress(f"many callers, {in_use:,} addresses in use")
            for _ in range(BURST_ROUNDS):
                for concurrency in CONCURRENCY_LEVELS:
                    for name in (OURS, HOST_LOCAL):
                        timings.record((name, in_use, concurrency), max(concurrency, bench.scaled(count)))
        host_local_version = f"{HOST_LOCAL} {version(programs[HOST_LOCAL, 0].path)}"
    return [
        _one_caller_table(timings, columns, host_local_version),
        *(_many_callers_table(timings, in_use) for in_use in bursts),
    ]


def _one_caller_table(timings: Timings, columns: Sequence[int], host_local_version: str) -> Table:
    ours, host_local = (
        [(OURS, in_use, 1) for in_use in columns],
        [(HOST_LOCAL, in_use, 1) for in_use in columns],
    )
    blanks = [None] * (len(columns) - 1)  # the baselines do not depend on the addresses in use
    add = {load: timings.median_s("ADD", load) for load in (*ours, *host_local)}
    echo_s = timings.median_s("ADD", (ECHO, 0, 1))
    return Table(
        title="One caller",
        text=(
            "Median time from the start of the plugin to its exit, by the number of addresses in use."
            f" weaveipam is compared with {host_local_version}, with its own plugin connected to an echo"
            " server instead of the daemon, and with a static binary that does nothing."
        ),
        columns=columns,
        across="addresses in use",
        rows=[
            Row(text="ADD, weaveipam", unit="s", values=[add[load] for load in ours]),
            Row(text="ADD, host-local", unit="s", values=[add[load] for load in host_local]),
            Row(
                # The duration of host-local's ADD, as a multiple of weaveipam's.
                text="host-local takes as long as",
                unit="x",
                values=[
                    add[host_local_load] / add[our_load]
                    for our_load, host_local_load in zip(ours, host_local, strict=True)
                ],
                bar=[SPEEDUP_MIN.get(in_use) for in_use in columns],
                more_is_better=True,
            ),
            Row(
                # The duration of weaveipam's ADD, relative to the first column.
                text="weaveipam, beside an empty one",
                unit="x",
                values=[add[load] / add[ours[0]] for load in ours],
                bar=1.2,
            ),
            Row(text="ADD, p99, weaveipam", unit="s", values=[timings.p99_s("ADD", load) for load in ours]),
            Row(text="DEL, weaveipam", unit="s", values=[timings.median_s("DEL", load) for load in ours]),
            Row(
                text="DEL, host-local",
                unit="s",
                values=[timings.median_s("DEL", load) for load in host_local],
            ),
            Row(text="an echo server", unit="s", values=[echo_s, *blanks]),
            # The time that the daemon adds, compared with the stub server.
            Row(text="ADD above that", unit="s", values=[add[ours[0]] - echo_s, *blanks], bar=250e-6),
            Row(
                text="a program that does nothing",
                unit="s",
                values=[timings.median_s("ADD", (NOTHING, 0, 1)), *blanks],
            ),
        ],
    )


def _many_callers_table(timings: Timings, in_use: int) -> Table:
    ours, host_local = (
        [(OURS, in_use, callers) for callers in CONCURRENCY_LEVELS],
        [(HOST_LOCAL, in_use, callers) for callers in CONCURRENCY_LEVELS],
    )
    rows: list[Row] = []
    for verb in VERBS:
        for name, loads in ((OURS, ours), (HOST_LOCAL, host_local)):
            rates = [timings.calls_per_s(verb, load) for load in loads]
            rows.append(Row(text=f"{verb}, {name}", unit="/s", values=rates, more_is_better=True))
    rates = [
        timings.calls_per_s("ADD", our_load) / timings.calls_per_s("ADD", host_local_load)
        for our_load, host_local_load in zip(ours, host_local, strict=True)
    ]
    p99_ratios = [
        timings.p99_s("ADD", host_local_load) / timings.p99_s("ADD", our_load)
        for our_load, host_local_load in zip(ours, host_local, strict=True)
    ]
    bar = [4.0 if callers == TARGET_CONCURRENCY else None for callers in CONCURRENCY_LEVELS]
    return Table(
        title=f"Many callers, {in_use:,} addresses in use" if in_use else "Many callers",
        text="Throughput and 99th percentile latency, by the number of concurrent callers.",
        columns=CONCURRENCY_LEVELS,
        across="callers at once",
        rows=[
            *rows,
            Row(text="as many ADDs as host-local", unit="x", values=rates, bar=bar, more_is_better=True),
            Row(text="ADD, p99, weaveipam", unit="s", values=[timings.p99_s("ADD", load) for load in ours]),
            Row(
                text="ADD, p99, host-local",
                unit="s",
                values=[timings.p99_s("ADD", load) for load in host_local],
            ),
            # host-local's 99th percentile, as a multiple of weaveipam's.
            Row(text="host-local's p99 is", unit="x", values=p99_ratios, bar=bar, more_is_better=True),
        ],
    )
