"""In a two-node cluster, records are released while the standby is down, and then the elector is lost."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from simulations.simulator.simulated_stage import SimulatedStage

NODES = 2
MINUTES = 1.0
POOL = "10.32.0.0/24"
PRESET = "lan"
RECORDS = True


def play(stage: SimulatedStage) -> None:
    """
    Releases more records than the standby can check in the background before the elector is lost.

    The *standby* is the second member, which stores the only elector's records but has no vote.
    """
    records, elector, standby = stage.records, stage.names[0], stage.names[-1]
    for number in range(20):
        records.allocate(f"vm{number}", "ordinary", elector)
        records.allocate(f"db{number}", "sticky", elector)
    records.recover()
    stage.stop(standby)
    stage.run(20.0)
    for key in records.clients.by_key:
        records.release(key, elector)
    stage.run(5.0)
    records.recover()
    records.lose_host(elector)
    records.remove_host(elector)
    records.replace_disk(elector)
