"""
All seeds are reinstalled at the same moment, with their original settings, while the other members run.

No seed remembers the cluster, so they would form a second one and assign its addresses again. They must
instead join the members that contact them, also if they were removed before they were reinstalled.

This scenario tests *durable records*: keys and sticky names whose addresses must survive the loss of any one
disk. The `records` checker verifies every response, and checks all records again at the end.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from simulations.simulator.expected_addresses import try_allocate

if TYPE_CHECKING:
    from simulations.simulator.simulated_stage import SimulatedStage

NODES = 7
"""The default number of daemons at the start. A quorum survives the loss of the three seeds."""
MINUTES = 1.0
"""The nominal duration. The actual one depends only on the steps in `play`."""
POOL = "10.32.0.0/26"
"""The address range of the pool."""
PRESET = "lan"
"""The preset for the daemons' timeouts and intervals."""
RECORDS = True
"""Declares that `play` uses `stage.records`, which is available only in virtual time."""


def play(stage: SimulatedStage) -> None:
    """Reinstalls the seeds twice: once while they are members, and once after their removal."""
    records = stage.records
    seeds = [name for name, machine in stage.world.machines.items() if machine.settings.seeds]
    stage.fault_state.wait_for_members()
    records.allocate("vm", "ordinary", stage.names[-1])
    records.recover()
    for is_removed in (False, True):
        for name in seeds:
            records.lose_host(name)
        if is_removed:
            records.recover()
        else:
            stage.run(20.0)  # the members stop probing the seeds
        records.reinstall(*seeds)
        stage.run(10.0)
        records.recover()
        stage.claim("the reinstalled seeds allocate", try_allocate(stage, seeds))
        records.repeat_all()
