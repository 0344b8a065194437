"""
Faults in which a node or a whole zone is down for a while, and then comes back with its disks.

A node that returns has missed changes, and must not undo them with its outdated records. To provoke that, the
`names`, `away` and `return` faults also run simulated StatefulSets. Their pods have *sticky names*, which
keep their addresses from one pod to the next, and which are created, moved and released during the outage.

Each public function starts one fault, and returns a description of its intensity. A node is *lost* if it is
powered off with no plan to boot it again.
"""

from __future__ import annotations

from random import Random

from simulations.simulator.faults.absence import SURVIVORS_MIN
from simulations.simulator.faults.host_faults import FaultState
from simulations.simulator.workloads.clients import RETRY_S
from simulations.simulator.world.machine import Machine
from weaveipam.core.protocol.requests import Response
from weaveipam.core.protocol.requests.allocation import Release, Released

ZONES = ("a", "b", "c")
"""The names of the availability zones."""
LABEL_S = 0.5
"""The mean time between two scans for nodes that have no zone yet."""


def churn_names(state: FaultState, rng: Random) -> str:
    """Starts the `names` fault. In some runs, a node is lost right after it serves or transfers a name."""
    state.stateful.start(Random(rng.random()), state.until)
    is_fatal = rng.random() < 1 / 2

    def lose(machine: Machine) -> None:
        if (
            not state.is_over
            and "lost-with-name" not in state.counts
            and _lose_and_remove(state, machine, rng)
        ):
            state.count("lost-with-name")

    def on_name_served(machine: Machine) -> None:
        if rng.random() < 1 / 8:
            state.world.timeline.after(rng.choice((0.0, 0.001, 0.05)), lose, machine)

    def on_name_granted(machine: Machine) -> None:
        if rng.random() < 1 / 8:
            state.world.timeline.after(rng.choice((0.0, 0.0003, 0.002)), lose, machine)

    if is_fatal:
        state.world.on_name_allocated, state.world.on_name_granted = on_name_served, on_name_granted
    return "are created, moved and released" + (", and a node is lost meanwhile" if is_fatal else "")


def long_absence(state: FaultState, rng: Random) -> str:
    """Starts the `away` fault: a node is down for a long time. Another may be lost after its return."""
    state.stateful.start(Random(rng.random()), state.until)
    down_s = state.until * rng.choice((0.2, 0.4))

    def power_off(machine: Machine) -> None:
        if not state.is_formed or state.powered_off_until:
            return
        state.observer.mark("power-cut", f"{machine.name} is down", [machine.name], down_s)
        state.count("away")
        state.keep_off([machine], down_s)
        state.world.timeline.after(down_s + rng.choice((0.5, 2.0)), lose_another, machine)

    def lose_another(returned: Machine) -> None:
        others = [machine for machine in state.world.running() if machine is not returned]
        if others and not state.is_over:
            _lose_and_remove(state, rng.choice(others), rng)

    state.every_on_random_machine(down_s / 2, rng, power_off)
    return f"for {down_s:.1f} s, while names are released and created"


def late_return(state: FaultState, rng: Random) -> str:
    """Starts the `return` fault: a removed node comes back, and its old pods are deleted only then."""
    state.stateful.start(Random(rng.random()), state.until)
    world, delay_s = state.world, rng.choice((0.5, 3.0))

    def lose(machine: Machine) -> None:
        keys = state.stateful.pods_at(machine)
        if keys and not state.gone - state.never_removed and _lose_and_remove(state, machine, rng):
            state.clients.other_keys += keys
            state.schedule_return(machine, rng)
            for key in keys:
                delete(machine, key)

    def delete(machine: Machine, key: str) -> None:
        def on_response(response: Response | None) -> None:
            if isinstance(response, Released):
                state.count("released-after-return")
            else:
                delete(machine, key)

        def ask() -> None:
            if machine.running:
                world.ask(machine, Release(key), on_response)
            elif not state.is_over or machine.name not in state.gone:
                delete(machine, key)

        world.timeline.after(RETRY_S if state.is_over else rng.expovariate(1 / delay_s), ask)

    state.every_on_random_machine(2.0, rng, lose)
    return f"after a removal, and pods are deleted {delay_s:g} s later"


def _lose_and_remove(state: FaultState, machine: Machine, rng: Random) -> bool:
    """Loses a machine and starts its removal, unless the cluster needs it. Returns whether it was lost."""
    survivors = [name for name in state.world.machines if name not in {*state.gone, machine.name}]
    is_needed = machine.name in state.seeds[:1] or len(survivors) < SURVIVORS_MIN
    if not state.is_formed or is_needed or machine.name in state.gone:
        return False
    state.observer.mark("crash", f"{machine.name} is lost", [machine.name])
    state.count("lost")
    state.lose([machine])
    state.remove([machine.name], rng.choice(survivors), rng)
    return True


def fail_zones(state: FaultState, rng: Random) -> str:
    """Starts the `zones` fault. Consecutive nodes share a zone, as if they were named by rack."""
    world, outage_s = state.world, rng.choice((2.0, 8.0))
    initial = list(world.machines)
    zones = {name: ZONES[len(ZONES) * index // len(initial)] for index, name in enumerate(initial)}

    def label() -> None:
        for machine in [machine for name, machine in world.machines.items() if name not in world.zones]:
            emptiest = min(ZONES, key=list(world.zones.values()).count)
            world.set_zone(machine, zones.get(machine.name, emptiest))

    def fail() -> None:
        zone = rng.choice(ZONES)
        inside = [name for name in world.machines if world.zones.get(name) == zone and name not in state.gone]
        if (
            not inside
            or state.powered_off_until
            or world.network.is_cut
            or world.now < state.no_partition_until
        ):
            return
        state.count("zone-failed")
        if rng.random() < 1 / 2:
            state.observer.mark("power-cut", f"zone {zone} has no power", inside, outage_s)
            state.keep_off([world.machines[name] for name in inside], outage_s)
            return
        outside = [name for name in world.machines if name not in inside]
        state.observer.mark("cut", f"zone {zone} from the others", inside, outage_s)
        world.network.cut(inside, outside)
        world.network.cut(outside, inside)
        world.timeline.after(outage_s, world.network.heal)

    state.every(LABEL_S, rng, label)
    state.every(outage_s, rng, fail)
    return f"one of {len(ZONES)} fails for {outage_s:g} s"
