"""
Waits for a cluster to adapt to the members that are down, and reports the result to the checkers.

A cluster adapts in two ways. It replaces the electors (voting members) that are down, and it marks all
members that are down as absent, so that later decisions do not wait for them. This module describes the
result in a `ClusterAdapted` fact, which the `resilience` checker evaluates.
"""

from __future__ import annotations

from simulations.checkers.resilience import weaknesses
from simulations.simulator.facts import ClusterAdapted
from simulations.simulator.faults.absence import has_majority
from simulations.simulator.faults.host_faults import FaultState
from simulations.simulator.simulated_stage import SimulatedStage
from weaveipam.core.decisions.electors import next_electors
from weaveipam.core.protocol.messages.voting import Candidacy
from weaveipam.core.protocol.records import ConfigRecord, RosterEntry

ADAPTATION_CHECKS = 16
"""The time allowed for noticing an absence and making the decisions, in units of `member_check_s`."""


def wait_for_adaptation(stage: SimulatedStage) -> None:
    """Waits until the cluster has adapted or the deadline has passed. Call it after all faults have ended."""
    if stage.checkers.violations:
        return
    world, state = stage.world, stage.fault_state

    def is_adapted() -> bool:
        cluster = _describe_cluster(state)
        return cluster is None or not any(weaknesses(cluster))

    check_s = world.allocation.member_check_s
    stage.wait(is_adapted, ADAPTATION_CHECKS * check_s, check_s)
    if (cluster := _describe_cluster(state)) is not None:
        world.emit(cluster)


def _describe_cluster(state: FaultState) -> ClusterAdapted | None:
    """Describes the cluster according to the daemons' disks, or returns None if it has no quorum."""
    world = state.world
    if not has_majority(world):
        return None
    running = world.running()
    records = [record for machine in running for record in machine.disk.read()]
    configs = (record.config for record in records if isinstance(record, ConfigRecord))
    config = max(configs, key=lambda config: config.number)
    live = frozenset(machine.identity for machine in running)
    staying = {
        machine.identity: Candidacy(zone=world.zones.get(machine.name, ""))
        for machine in running
        if machine.name not in state.cordons
    }
    # Each elector stores a roster of the members. Count only the members that all running electors know.
    running_electors = (machine for machine in running if machine.identity in config.electors)
    rosters = [
        {record.peer for record in machine.disk.read() if isinstance(record, RosterEntry)}
        for machine in running_electors
    ]
    members = set.intersection(*rosters).union(config.electors)
    return ClusterAdapted(
        when=world.now,
        electors=config.electors,
        live=live,
        new_electors=len(next_electors(frozenset(), frozenset(staying), staying)) if staying else 0,
        unmarked=frozenset(members - live - config.former_peers - config.absent_since.keys()),
    )
