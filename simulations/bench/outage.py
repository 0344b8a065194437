"""
Measures which allocations survive when all hosts lose power, and how soon the daemons are ready again.

The benchmark runs in the simulator, whose disks lose unsynced data. Killing real processes would not have
that effect, because the kernel's page cache survives.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from simulations.bench.bench import Bench
from simulations.bench.results import Row, Table
from simulations.simulator.world.machine import Machine, RequestResult
from simulations.simulator.world.world import Layout, World
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Allocations, GetAllocations
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import Allocation

DAEMONS = 10
ALLOCATIONS = 1000
SETTLE_S = 10.0
"""The virtual seconds in which the cluster forms, before the first request."""
WITHIN_S = 2.0
"""Seconds over which the requests arrive. The power fails as soon as the last one has its response."""
STEP_S = 0.001
"""The virtual seconds between two checks of a condition."""
READY_S_MAX = 60.0


def measure(bench: Bench) -> list[Table]:
    """Compares durable allocations, which must survive, with pod allocations, which need not."""
    count = bench.scaled(ALLOCATIONS)
    outcomes = [simulate_outage(count, durable=True), simulate_outage(count, durable=False)]
    rows = [
        Row(text="answered before", unit="", values=[count, count]),
        Row(text="lost", unit="", values=[lost_count for lost_count, _ in outcomes], bar=[0, None]),
        Row(text="all daemons ready", unit="s", values=[ready_s for _, ready_s in outcomes]),
    ]
    text = (
        f"{DAEMONS} simulated hosts lose power right after the last allocation, and then restart. Their"
        " disks lose some of the unsynced writes. Pod allocations are not synced, because pods do not"
        " survive a power failure either. Times are virtual."
    )
    return [Table(title="All hosts lose their power", text=text, columns=["durable", "pods'"], rows=rows)]


def simulate_outage(count: int, *, durable: bool) -> tuple[int, float]:
    """
    Makes `count` allocations, and then power-cycles all hosts.

    Returns:
        The number of lost allocations, and the seconds until all daemons could allocate again.
    """
    layout = Layout(pools=(parse_pool({"name": "pods", "ranges": ["10.0.0.0/16"]}),), preset="lan")
    world = World("outage", layout, lambda _fact: None)
    machines = world.add_founders([f"n{number}" for number in range(1, DAEMONS + 1)])
    for machine in machines:
        machine.start()
    world.timeline.run(SETTLE_S)
    allocated = _allocate(world, machines, count, durable=durable)
    for machine in machines:
        machine.lose_power()
    began = world.now
    for machine in machines:
        machine.start()
    while not all(map(_is_ready, machines)) and world.now < began + READY_S_MAX:
        world.timeline.run(world.now + STEP_S)
    ready_s = world.now - began
    recovered = {
        allocation.key: allocation for machine in machines for allocation in _allocations_of(machine)
    }
    return sum(recovered.get(allocation.key) != allocation for allocation in allocated), ready_s


def _allocate(world: World, machines: Sequence[Machine], count: int, *, durable: bool) -> list[Allocation]:
    """Spreads `count` requests over the machines, and returns the allocations once all have been made."""
    allocated: list[Allocation] = []

    def on_response(result: RequestResult | None) -> None:
        assert result is not None
        assert isinstance(result.response, Allocated), result.response
        allocated.append(result.response.allocation)

    rng = Random("clients")
    for number in range(count):
        request = Allocate(f"pod-{number}", durable=durable)
        machine = machines[number % len(machines)]
        world.timeline.after(
            rng.uniform(0, WITHIN_S), machine.ask, world.next_request(), request, on_response
        )
    while len(allocated) < count:
        world.timeline.run(world.now + STEP_S)
    return allocated


def _is_ready(machine: Machine) -> bool:
    if not machine.idle:
        return False
    response = machine.show(GetStatus())
    return isinstance(response, Status) and response.ready


def _allocations_of(machine: Machine) -> Sequence[Allocation]:
    response = machine.show(GetAllocations())
    assert isinstance(response, Allocations)
    return response.allocations
