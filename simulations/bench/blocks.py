"""How many ranges and routes a busy pool is divided into, with and without `block_size`, in virtual time."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count
from random import Random
from statistics import mean

from ring.address import Family
from simulations.bench.bench import Bench
from simulations.bench.results import Row, Table
from simulations.simulator.machine import Answered, Machine
from simulations.simulator.pools import size_of
from simulations.simulator.run import pools_of
from simulations.simulator.world import Layout, World
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release
from weaveipam.core.protocol.requests.status import GetRing, RingView
from weaveipam.core.protocol.values import RingId
from weaveipam.routing.prefixes import Stretch, aggregated, joined

NODES = 8
POOL = "10.32.0.0/22"
BLOCK_SIZE = "/26"
USED = (0.5, 0.8)
"""Shares of the pool that pods use, on average."""
HOLD_S = 100.0
"""How long a pod lives, on average."""
COOLDOWN_S = 2
"""Short, as pods live shorter here than in reality."""
SHIFT_S = 200.0
"""How long a node is as busy as before."""
BUSY = (0.3, 1.0, 1.0, 2.5)
"""How many pods a node gets, relative to others."""
SECONDS = 600
FORMED_S = 10.0
LOOK_S = 20.0


@dataclass(slots=True)
class _Pods:
    """Pods that start and end, on some nodes more often than on others."""

    world: World
    starts_per_s: float
    rng: Random = field(default_factory=lambda: Random("pods"))
    numbers: count[int] = field(default_factory=lambda: count(1))
    busy: list[float] = field(default_factory=list)

    def shift(self) -> None:
        """Let other nodes be busy, now and from time to time."""
        self.busy = [self.rng.choice(BUSY) for _ in self.world.machines]
        self.world.timeline.after(SHIFT_S, self.shift)

    def start(self) -> None:
        """Start a pod now, and others later."""
        (machine,) = self.rng.choices([*self.world.machines.values()], self.busy)
        key = f"pod-{next(self.numbers)}"
        machine.ask(next(self.numbers), Allocate(key), partial(self._answered, machine, key))
        self.world.timeline.after(self.rng.expovariate(self.starts_per_s), self.start)

    def _answered(self, machine: Machine, key: str, answered: Answered | None) -> None:
        if answered is not None and isinstance(answered.response, Allocated):
            self.world.timeline.after(self.rng.expovariate(1 / HOLD_S), self._end, machine, key)

    def _end(self, machine: Machine, key: str) -> None:
        machine.ask(next(self.numbers), Release(key=key), lambda _: None)


def measure(bench: Bench) -> list[Table]:
    """Count the ranges with different owners, and the fewest routes that lead to them."""
    seconds = bench.rounds(SECONDS)
    runs = [_divided(block_size, used, seconds) for used in USED for block_size in ("", BLOCK_SIZE)]
    rows = [
        Row(text="ranges", unit="", values=[ranges for ranges, _ in runs]),
        Row(text="routes", unit="", values=[routes for _, routes in runs]),
    ]
    text = (
        f"{NODES} nodes share {POOL} in virtual time. Pods live for {HOLD_S:g} s on average, and every"
        f" {SHIFT_S:g} s other nodes are busy. These are averages over the last two thirds of {seconds:,} s,"
        f" without and with `block_size = {BLOCK_SIZE}`."
    )
    columns = [f"{used:.0%} used{blocks}" for used in USED for blocks in ("", ", blocks")]
    return [Table(title="Ranges of a busy pool", text=text, columns=columns, rows=rows)]


def _divided(block_size: str, used: float, seconds: float) -> tuple[float, float]:
    """The average numbers of ranges and of routes."""
    pools = pools_of([("default", POOL)], block_size=block_size)
    pools = tuple(replace(pool, cooldown_s=COOLDOWN_S) for pool in pools)
    world = World("dividing", Layout(pools=pools, preset="lan"), lambda _: None)
    machines = world.found([f"n{number + 1}" for number in range(NODES)])
    for machine in machines:
        machine.start()
    world.timeline.run(FORMED_S)
    pods = _Pods(world, used * size_of(pools) / HOLD_S)
    pods.shift()
    pods.start()
    world.timeline.run(FORMED_S + seconds / 3)
    looks: list[tuple[int, int]] = []
    while not looks or world.now < FORMED_S + seconds:
        world.timeline.run(world.now + LOOK_S)
        looks.append(_look(world, machines[0]))
    return mean(ranges for ranges, _ in looks), mean(routes for _, routes in looks)


def _look(world: World, machine: Machine) -> tuple[int, int]:
    """The present numbers, as one daemon knows them."""
    while not machine.idle:
        world.timeline.run(world.now + 0.001)
    ring = machine.show(GetRing(RingId("default", Family.V4)))
    assert isinstance(ring, RingView)
    owned = joined(Stretch(run.start, run.stop, run.owner.name) for run in ring.runs)
    return len(owned), len([*aggregated(owned, sorted({part.hop for part in owned}))])
