"""
Measures how long clients wait when their daemon has to request addresses from other daemons.

The benchmark runs the real daemon logic on a simulated network and disk. Virtual time shows exactly which
clients wait, and for how long.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from statistics import median

from simulations.bench.bench import Bench
from simulations.bench.results import Row, Table
from simulations.simulator.world.machine import Machine, RequestResult
from simulations.simulator.world.network import Quality
from simulations.simulator.world.world import Layout, World
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated

ROUND_TRIPS_S = (0.001, 0.05)
"""The round-trip times between daemons, in seconds."""
RATES = (20, 2000)
"""The average ADDs per second. The requests arrive at random times."""
ADDS = 2000
"""The number of ADDs. All go to one daemon, which needs transferred addresses for nearly all of them."""
DAEMONS = 10
RECEIVER = "n4"
"""The daemon that receives the ADDs. It is the first daemon to join after the seeds."""
RANGE = "10.0.0.0/20"
WAITING_MAX = 0.01
"""The maximum fraction of ADDs that may wait for a transfer, at the lowest rate."""
SETTLE_S = 10.0


@dataclass(slots=True)
class Clients:
    """The clients of one daemon, and statistics about their requests."""

    world: World
    machine: Machine
    refused: int = 0
    """The number of ADDs that failed."""
    immediate_count: int = 0
    """The number of ADDs that the daemon served immediately from its own addresses."""
    waited_s: list[float] = field(default_factory=list)
    """The latency in seconds of each ADD that had to wait for another daemon."""

    def add(self) -> None:
        """Sends one ADD, and records the outcome when its response arrives."""
        began, number = self.world.now, self.world.next_request()

        def on_response(result: RequestResult | None) -> None:
            if result is None or not isinstance(result.response, Allocated):
                self.refused += 1
            elif result.immediate:
                self.immediate_count += 1
            else:
                self.waited_s.append(self.world.now - began)

        self.machine.ask(number, Allocate(f"pod-{number}", boot=self.machine.boot), on_response)

    @property
    def waiting_share(self) -> float:
        """The fraction of successful ADDs that had to wait."""
        return len(self.waited_s) / max(1, self.immediate_count + len(self.waited_s))


def simulate(round_trip_s: float, rate: float, count: int, *, prefetch: bool = True) -> Clients:
    """
    Simulates `count` ADDs on one daemon, and returns their statistics.

    If `prefetch` is false, daemons request addresses only after they have run out, instead of in advance.
    """
    layout = Layout(pools=(parse_pool({"name": "pods", "ranges": [RANGE]}),), preset="lan")
    world = World("moving", layout, lambda _fact: None)
    world.network.quality = Quality(delay_s=round_trip_s / 2, jitter_s=round_trip_s / 20)
    if not prefetch:
        world.allocation = replace(world.allocation, watermark_max=0)
    for machine in world.add_founders([f"n{number}" for number in range(1, DAEMONS + 1)]):
        machine.start()
    world.timeline.run(SETTLE_S)
    clients, rng, at = Clients(world, world.machines[RECEIVER]), Random("clients"), world.now
    for _ in range(count):
        at += rng.expovariate(rate)
        world.timeline.at(at, clients.add)
    world.timeline.run(at + SETTLE_S)
    return clients


def measure(bench: Bench) -> list[Table]:
    """Measures each request rate and round-trip time, with and without requesting addresses in advance."""
    count = bench.scaled(ADDS)
    cases = [(trip_s, rate) for rate in RATES for trip_s in ROUND_TRIPS_S]
    prefetching = [simulate(trip_s, rate, count) for trip_s, rate in cases]
    on_demand = [simulate(trip_s, rate, count, prefetch=False) for trip_s, rate in cases]
    bar = [WAITING_MAX if rate == RATES[0] else None for _, rate in cases]
    rows = [
        Row(text="refused", unit="", values=[clients.refused for clients in prefetching], bar=0),
        Row(
            text="wait for another daemon",
            unit="%",
            values=[clients.waiting_share for clients in prefetching],
            bar=bar,
        ),
        Row(text="those wait, median", unit="s", values=_wait_statistic(median, prefetching)),
        Row(text="at most", unit="s", values=_wait_statistic(max, prefetching)),
        Row(
            text="without asking ahead: wait",
            unit="%",
            values=[clients.waiting_share for clients in on_demand],
        ),
        Row(text="without: median", unit="s", values=_wait_statistic(median, on_demand)),
        Row(text="without: at most", unit="s", values=_wait_statistic(max, on_demand)),
    ]
    text = (
        f"{count:,} pods start on one of {DAEMONS} daemons, which owns few addresses while the others own"
        " many. The columns give the pods per second, and the round-trip time between daemons. Daemons"
        " request addresses in advance, except in the last three rows. Times are virtual."
    )
    columns = [f"{rate:,}/s, {1000 * trip_s:g} ms" for trip_s, rate in cases]
    return [Table(title="One daemon needs what others have", text=text, columns=columns, rows=rows)]


def _wait_statistic(
    statistic: Callable[[Sequence[float]], float], simulations: Sequence[Clients]
) -> list[float | None]:
    """Returns a statistic of the waiting times for each simulation, or None where no client waited."""
    return [statistic(clients.waited_s) if clients.waited_s else None for clients in simulations]
