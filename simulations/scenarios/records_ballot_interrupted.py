"""
All hosts lose power during a ballot, in which the electors have promised to store no records.

The proposer must finish its ballot soon after the restart. Until then no durable key is replicated, although
the cluster seems healthy, so a key would not survive the loss of its host.

This scenario tests *durable records*: keys and sticky names whose addresses must survive the loss of any one
disk. The `records` checker verifies every response, and checks all records again at the end.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from weaveipam.core.protocol.records import Promised

if TYPE_CHECKING:
    from simulations.simulator.simulated_stage import SimulatedStage
    from simulations.simulator.world.machine import Machine

NODES = 3
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The nominal duration. The actual one depends only on the steps in `play`."""
POOL = "10.32.0.0/26"
"""The address range of the pool."""
PRESET = "lan"
"""The preset for the daemons' timeouts and intervals."""
RECORDS = True
"""Declares that `play` uses `stage.records`, which is available only in virtual time."""


def play(stage: SimulatedStage) -> None:
    """Cuts the power once all records are frozen, then allocates a key and loses its host."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.recover()
    machines = stage.world.machines.values()
    records.lose_host(host)
    records.remove_host(host)
    records.replace_disk(host)
    frozen = stage.wait(lambda: all(map(_has_frozen_records, machines)), 60.0, 0.0005)
    stage.claim("a ballot freezes the records", frozen)
    stage.power_cut(*stage.names)
    stage.start(*stage.names)
    stage.run(1.0)
    records.allocate("vm", "ordinary", host)
    thawed = stage.wait(lambda: not any(map(_has_frozen_records, machines)), 5.0)
    stage.claim("the proposer finishes its ballot within seconds", thawed)
    records.recover()
    records.lose_host(host)
    records.remove_host(host)
    records.replace_disk(host)


def _has_frozen_records(machine: Machine) -> bool:
    records = machine.disk.read() if machine.running else ()
    return any(isinstance(record, Promised) and record.names for record in records)
