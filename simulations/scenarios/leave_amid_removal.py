"""
A daemon finishes its leave while the removal of a dead member assigns addresses to it.

The daemon has promised in the removal's ballot, so the decision counts it as a remaining member. It exits
before it hears of the proposal. The cluster must reclaim its new addresses without an operator.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from weaveipam.core.protocol.records import Promised

if TYPE_CHECKING:
    from simulations.simulator.simulated_stage import SimulatedStage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
PRESET = "lan"
"""The default timings, with which the ballot fits into the last pause of the leave."""
VIRTUAL = True
"""Declares that `play` watches a daemon's disk, which is possible only in virtual time."""
STEP_S = 0.0005
"""The interval at which that disk is checked. It is shorter than a commit."""


def play(stage: SimulatedStage) -> None:
    """Cuts the links to a leaving daemon after its last promise, and then allocates the whole pool."""
    victim, leaver, *staying = stage.names
    machine = stage.world.machines[leaver]
    stage.expect_healthy_disks()
    stage.burst(stage.pool_size, [victim])  # only a large range is divided among all members
    stage.run(20.0)  # all members become electors
    stage.lose(victim)
    stage.run(15.0)
    stage.fault_state.retired.add(leaver)
    stage.fault_state.tell_to_leave(machine)
    stage.run(1.0)
    stage.remove([victim], staying[0], 0.0)
    has_promised = stage.wait(lambda: any(map(_is_last_promise, machine.disk.read())), 1.0, STEP_S)
    stage.cut(staying, [leaver])
    has_left = stage.wait(lambda: not machine.running, 5.0)
    stage.claim("the daemon leaves during the removal's ballot", has_promised and has_left)
    stage.heal()
    stage.run(max(stage.seconds, 45.0))
    allocated = stage.burst(stage.pool_size, staying)
    stage.claim("the remaining daemons can allocate the whole pool", allocated == stage.pool_size)
    stage.release()


def _is_last_promise(record: object) -> bool:
    """Returns whether a record is the promise in a removal's last round, which lists the names in use."""
    return isinstance(record, Promised) and bool(record.fenced) and record.names
