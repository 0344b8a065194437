"""
The `upgrade` fault: daemons are restarted with a different release.

The fault switches daemons at random between the two simulated releases in `releases`, which differ in their
wire format. A cluster must keep working with any mixture of the two.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from simulations.simulator.faults.host_faults import FaultState
from simulations.simulator.releases import RELEASES
from simulations.simulator.world.machine import Machine
from weaveipam.core.protocol.codec import Wire


def change_releases(state: FaultState, rng: Random) -> str:
    """Starts the `upgrade` fault, which also downgrades, and returns a description of its intensity."""
    mean_s, world = rng.choice((3.0, 10.0)), state.world
    older, newer = RELEASES["older"], RELEASES["newer"]
    world.layout = replace(world.layout, wire=rng.choice((older, newer)))  # takes effect at the next start
    for machine in world.machines.values():
        machine.settings = replace(machine.settings, wire=world.layout.wire)
    targets = rng.choice(((older, newer), (older, newer, newer, newer)))

    def change(machine: Machine) -> None:
        wire = rng.choice(targets)
        others = [other for other in world.running() if other.settings.wire is not wire]
        upgrades_all = wire is newer and rng.random() < 1 / 2
        machines = others if upgrades_all else [machine]
        for changed in machines:
            install(state, changed, wire)

    state.every_on_random_machine(mean_s, rng, change)
    return f"or downgrade, every {mean_s:g} s, with the next release"


def install(state: FaultState, machine: Machine, wire: Wire) -> None:
    """Stops a daemon, and installs the release that it will use at its next start."""
    text = f"{machine.name} gets the release with wire version {wire.current.version}"
    state.observer.mark("stop", text, [machine.name])
    machine.stop()
    machine.settings = replace(machine.settings, wire=wire)
