"""
Measures the latency of CNI ADD while a process outside the cluster floods the daemon with datagrams.

A real single-node daemon receives datagrams from another address, as fast as one process can send them. ADDs
go directly to the daemon's socket, so that the startup time of the CNI plugin does not hide the difference.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from statistics import mean, median
from time import perf_counter
from typing import get_args

from simulations.bench.bench import Bench
from simulations.bench.daemons import call, single_daemon, start
from simulations.bench.results import Row, Table
from simulations.bench.timing import percentile
from simulations.testbeds.hosts.flood import Flood, Kind
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.ports import free_port

FLOOD_SOURCE = "127.0.0.2"
ROUNDS = 5
CALLS = 200
"""The number of ADDs per round, for each kind of flood."""
LABELS: dict[Kind | None, str] = {None: "quiet", "noise": "random bytes", "foreign": "another cluster's"}
"""The column heading for each kind of flood."""


@dataclass(frozen=True, slots=True)
class FloodResult:
    """One kind of flood, and the measurements that were taken during it."""

    target: str
    """The destination of the flood, as `HOST:PORT`."""
    kind: Kind | None = None
    """The kind of datagram to send, or None for no flood."""
    seconds: list[float] = field(default_factory=list)
    """The duration of each ADD."""
    shares: list[float] = field(default_factory=list)
    """The fraction of one CPU that the daemon used in each round."""
    rates: list[float] = field(default_factory=list)
    """The datagrams sent per second in each round."""

    @contextmanager
    def flooding(self) -> Iterator[None]:
        """Runs the flood for the duration of the `with` block, and records its rate."""
        with ExitStack() as stack:
            flood = (
                None
                if self.kind is None
                else stack.enter_context(Flood(FLOOD_SOURCE, self.target, self.kind))
            )
            began = perf_counter()
            yield
        self.rates.append(0.0 if flood is None else flood.sent_count / (perf_counter() - began))

    def measure_round(self, daemon: Daemon, calls: int) -> None:
        """Times `calls` ADDs during the flood, and then releases their addresses."""
        with self.flooding():
            began, used_s = perf_counter(), daemon.cpu_s
            self.seconds.extend(call(daemon, "ADD", f"pod-{number}") for number in range(calls))
            self.shares.append((daemon.cpu_s - used_s) / (perf_counter() - began))
        for number in range(calls):
            call(daemon, "DEL", f"pod-{number}")


def measure(bench: Bench) -> list[Table]:
    """Measures ADDs under each kind of flood, alternating between the kinds."""
    with single_daemon(bench.directory) as daemon:
        start(daemon)
        target = daemon.plan.place.bind
        floods = {
            "quiet": FloodResult(target),
            # This flood targets an unused port, to show how much the sender alone slows the machine down.
            "sent elsewhere": FloodResult(f"127.0.0.1:{free_port()}", "noise"),
            **{LABELS[kind]: FloodResult(target, kind) for kind in get_args(Kind)},
        }
        for _ in range(bench.scaled(ROUNDS)):
            for sample in floods.values():
                sample.measure_round(daemon, CALLS)
    medians = [median(sample.seconds) for sample in floods.values()]
    rows = [
        Row(text="ADD", unit="s", values=medians),
        Row(text="beside a quiet one", unit="x", values=[seconds / medians[0] for seconds in medians]),
        Row(
            text="ADD, p99",
            unit="s",
            values=[percentile(sample.seconds, 0.99) for sample in floods.values()],
        ),
        Row(
            text="the daemon's share of a processor",
            unit="%",
            values=[mean(sample.shares) for sample in floods.values()],
        ),
        Row(
            text="datagrams",
            unit="/s",
            values=[mean(sample.rates) for sample in floods.values()],
            more_is_better=True,
        ),
    ]
    text = (
        "Median latency of ADD while one process on this machine sends datagrams as fast as it can. The"
        " column `sent elsewhere` shows how much the sender alone slows the machine down."
    )
    return [Table(title="ADD during a flood", text=text, columns=[*floods], rows=rows)]
