"""
Measures how fragmented a busy pool becomes, with and without `block_size`.

Pods start and exit on a simulated cluster in virtual time, and the load keeps shifting between the nodes, so
that addresses are transferred. The benchmark counts the resulting ranges, and the routes that they need.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count
from random import Random
from statistics import mean

from ring.address import Family
from simulations.bench.bench import Bench
from simulations.bench.results import Row, Table
from simulations.simulator.pools import size_of
from simulations.simulator.run import pools_of
from simulations.simulator.world.machine import Machine, RequestResult
from simulations.simulator.world.world import Layout, World
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release
from weaveipam.core.protocol.requests.status import GetRing, RingView
from weaveipam.core.protocol.values import RingId
from weaveipam.routing.pods.prefixes import Stretch, aggregate, merge_adjacent

NODES = 8
POOL = "10.32.0.0/22"
BLOCK_SIZE = "/26"
UTILIZATIONS = (0.5, 0.8)
"""The average fractions of the pool that pods use. Each is measured separately."""
LIFETIME_S = 100.0
"""The average lifetime of a pod, in seconds."""
COOLDOWN_S = 2
"""The pool's cooldown in seconds. It is short because the simulated pods are shorter-lived than real ones."""
SHIFT_S = 200.0
"""Seconds between changes in the distribution of pods over the nodes."""
NODE_WEIGHTS = (0.3, 1.0, 1.0, 2.5)
"""The weights from which each node draws its relative share of new pods."""
SECONDS = 600
"""The virtual seconds for which pods are simulated."""
FORMATION_S = 10.0
"""The virtual seconds in which the cluster forms, before the first pod starts."""
SAMPLE_S = 20.0
"""The virtual seconds between two counts of the ranges and routes."""


@dataclass(slots=True)
class _Pods:
    """A workload of pods that start and exit, more often on some nodes than on others."""

    world: World
    starts_per_s: float
    rng: Random = field(default_factory=lambda: Random("pods"))
    numbers: count[int] = field(default_factory=lambda: count(1))
    weights: list[float] = field(default_factory=list)
    """Each node's current weight, in the order of `World.machines`."""

    def shift(self) -> None:
        """Gives each node a new random weight, and schedules the next shift."""
        self.weights = [self.rng.choice(NODE_WEIGHTS) for _ in self.world.machines]
        self.world.timeline.after(SHIFT_S, self.shift)

    def start(self) -> None:
        """Starts a pod on a random node, and schedules the next pod."""
        (machine,) = self.rng.choices([*self.world.machines.values()], self.weights)
        key = f"pod-{next(self.numbers)}"
        machine.ask(
            next(self.numbers), Allocate(key, boot=machine.boot), partial(self._on_response, machine, key)
        )
        self.world.timeline.after(self.rng.expovariate(self.starts_per_s), self.start)

    def _on_response(self, machine: Machine, key: str, result: RequestResult | None) -> None:
        if result is not None and isinstance(result.response, Allocated):
            self.world.timeline.after(self.rng.expovariate(1 / LIFETIME_S), self._release, machine, key)

    def _release(self, machine: Machine, key: str) -> None:
        machine.ask(next(self.numbers), Release(key=key), lambda _: None)


def measure(bench: Bench) -> list[Table]:
    """Counts the contiguous ranges in the ring, and the minimum number of routes that cover them."""
    seconds = bench.scaled(SECONDS)
    runs = [_simulate(block_size, used, seconds) for used in UTILIZATIONS for block_size in ("", BLOCK_SIZE)]
    rows = [
        Row(text="ranges", unit="", values=[ranges for ranges, _ in runs]),
        Row(text="routes", unit="", values=[routes for _, routes in runs]),
    ]
    text = (
        f"{NODES} nodes share {POOL} in virtual time. Pods live for {LIFETIME_S:g} s on average, and the"
        f" load shifts between the nodes every {SHIFT_S:g} s. The values are averages over the last two"
        f" thirds of {seconds:,} s, without and with `block_size = {BLOCK_SIZE}`."
    )
    columns = [f"{used:.0%} used{blocks}" for used in UTILIZATIONS for blocks in ("", ", blocks")]
    return [Table(title="Ranges of a busy pool", text=text, columns=columns, rows=rows)]


def _simulate(block_size: str, used: float, seconds: float) -> tuple[float, float]:
    """Simulates one pool, and returns the average number of ranges and the average number of routes."""
    pools = pools_of([("default", POOL)], block_size=block_size)
    pools = tuple(replace(pool, cooldown_s=COOLDOWN_S) for pool in pools)
    world = World("dividing", Layout(pools=pools, preset="lan"), lambda _: None)
    machines = world.add_founders([f"n{number + 1}" for number in range(NODES)])
    for machine in machines:
        machine.start()
    world.timeline.run(FORMATION_S)
    # By Little's law, this arrival rate keeps the fraction `used` of the pool in use on average.
    pods = _Pods(world, used * size_of(pools) / LIFETIME_S)
    pods.shift()
    pods.start()
    # Skip the first third of the run, during which the pool is still filling.
    world.timeline.run(FORMATION_S + seconds / 3)
    samples: list[tuple[int, int]] = []
    while not samples or world.now < FORMATION_S + seconds:
        world.timeline.run(world.now + SAMPLE_S)
        samples.append(_count_ranges_and_routes(world, machines[0]))
    return mean(ranges for ranges, _ in samples), mean(routes for _, routes in samples)


def _count_ranges_and_routes(world: World, machine: Machine) -> tuple[int, int]:
    """Returns the current numbers of ranges and routes, according to one daemon's copy of the ring."""
    while not machine.idle:
        world.timeline.run(world.now + 0.001)
    ring = machine.show(GetRing(RingId("default", Family.V4)))
    assert isinstance(ring, RingView)
    owned = merge_adjacent(Stretch(run.start, run.stop, run.owner.name) for run in ring.runs)
    return len(owned), len([*aggregate(owned, sorted({part.hop for part in owned}))])
