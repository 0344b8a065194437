"""
The `off` fault: machines are permanently powered off, and no operator removes their daemons.

The remaining daemons must continue to work as long as a quorum of the electors (voting members) is running.
If there is still no quorum once the faults have ended, the cluster cannot recover on its own, so a simulated
operator then removes the lost daemons.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from simulations.simulator.faults.host_faults import FaultState
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.views import progress_of
from simulations.simulator.world.world import World
from weaveipam.core.protocol.records import ConfigRecord, Voted

SURVIVORS_MIN = 2
"""The minimum number of machines that survive the faults."""
QUORUM_WAIT_S = 5
"""Seconds without a quorum, after the faults have ended, before an operator removes the lost daemons."""


def power_off_machines(state: FaultState, rng: Random) -> str:
    """Starts the `off` fault, and returns a description of its intensity."""
    mean_s, limit = rng.choice((2.0, 8.0)), rng.choice((1, 1, 2, 3))

    def lose(machine: Machine) -> None:
        survivors = state.world.machines.keys() - state.gone
        is_needed = machine.name in state.seeds[:1] or len(survivors) <= SURVIVORS_MIN
        if state.is_formed and not is_needed and len(state.never_removed) < limit:
            state.observer.mark("crash", f"{machine.name} is powered off, and is not removed", [machine.name])
            state.count("off")
            state.never_removed.add(machine.name)
            state.lose([machine])

    state.every_on_random_machine(mean_s, rng, lose)
    return f"{limit} at most, one every {mean_s:g} s"


def has_majority(world: World) -> bool:
    """
    Returns whether the cluster makes decisions by majority, and a quorum of its electors is running.

    A proposal that a daemon has accepted may already be decided, and may choose different electors. A quorum
    of those electors must therefore be running too.
    """
    running = world.running()
    disks = [machine.disk.read() for machine in running]
    configs = (record.config for disk in disks for record in disk if isinstance(record, ConfigRecord))
    config = max(configs, key=lambda config: config.number, default=None)
    if config is None or not config.by_majority:
        return False
    proposed = [
        record.vote.command.electors
        for disk in disks
        if ConfigRecord(config) in disk
        for record in disk
        if isinstance(record, Voted)
    ]
    identities = {machine.identity for machine in running}
    return all(
        2 * len(identities.intersection(electors)) > len(electors)
        for electors in (config.electors, *proposed)
    )


def has_all_electors(world: World) -> bool:
    """Returns whether the running daemons know of any electors, and all those electors are running."""
    running = world.running()
    progresses = [progress_of(machine) for machine in running if machine.idle]
    electors = {elector for progress in progresses if progress is not None for elector in progress.electors}
    return bool(electors) and electors <= {machine.identity for machine in running}


def remove_if_no_quorum(state: FaultState, remove_all: Callable[[], None], waited_s: int = 0) -> None:
    """Polls every second, and calls `remove_all` once there has been no quorum for `QUORUM_WAIT_S`."""
    if waited_s >= QUORUM_WAIT_S:
        state.never_removed.clear()
        remove_all()
    elif state.never_removed:
        waited_s = 0 if has_majority(state.world) else waited_s + 1
        state.world.timeline.after(1.0, remove_if_no_quorum, state, remove_all, waited_s)
