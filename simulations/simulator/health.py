"""
Detects when a cluster has been healthy for long enough to have replicated its durable records.

A cluster is healthy if at least two daemons are serving, all members are running and connected, none is
leaving or stalled, and every lost identity has been removed. The monitor tells the checkers about such
periods with `Replicated` facts.
"""

from __future__ import annotations

import math
from itertools import permutations

from ring.ring import Peer
from simulations.simulator.facts import Holding, Replicated
from simulations.simulator.faults.host_faults import FaultState
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.network import Quality
from simulations.simulator.world.views import addresses_of, progress_of
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.core.protocol.requests.conflicts import Check, GetCheck
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import UNCONFIRMED

CHECK_S = 0.5
"""Seconds between two checks."""
STALL_S = 1.0
"""
The duration from which a commit counts as a fault. It exceeds `CHECK_S`, so that a check sees the commit.

The durations of fsync have a long tail, so even a disk that is not slow stalls its daemon now and then.
"""
REPLICATION_REPEATS = 40
"""The time allowed for replication, in units of `repeat_s`. The longest backoff is 16 of these units."""


class HealthMonitor:
    """Reports `Replicated` facts while the cluster is healthy, without affecting the run."""

    def __init__(self, state: FaultState) -> None:
        self.replicated_until = -math.inf
        """The time up to which all changes must have been replicated, as of the latest `Replicated` fact."""
        self.replication_s = REPLICATION_REPEATS * state.world.allocation.repeat_s
        """Seconds for which the cluster must be healthy before a change counts as replicated."""
        self.problem = "it has not been checked"
        """Why the cluster was unhealthy at the latest check, or empty if it was healthy."""
        self.is_disturbed = False
        """Set by the caller while it injects random faults, which could start and end between two checks."""
        self._state = state
        self._world = state.world
        self._healthy_since = self._calm_since = math.inf
        self._starts: tuple[int, ...] = ()
        """Each machine's `starts_count` at the latest check, which reveals a restart between two checks."""
        self._members: set[Peer] = set()
        """Every identity that has ever been ready."""

    def start(self) -> None:
        """Checks the cluster now, and then every `CHECK_S`."""
        world = self._world
        self._members.update(host.identity for host in world.running() if host.idle and _status(host).ready)
        fault = self._find_fault()
        self._calm_since = math.inf if fault else min(self._calm_since, world.now)
        self.problem = fault or self._find_unsettled()
        self._starts = self._count_starts()
        self._healthy_since = math.inf if self.problem else min(self._healthy_since, world.now)
        if self.is_healthy and all(machine.idle for machine in world.running()):
            self.replicated_until = world.now - self.replication_s
            self._state.count("replicated")
            holdings = tuple(holding for machine in world.running() for holding in holdings_of(machine))
            world.emit(Replicated(world.now, self.replicated_until, holdings))
        world.timeline.after(CHECK_S, self.start)

    @property
    def is_healthy(self) -> bool:
        """Whether the cluster is healthy now, and has been for `replication_s`."""
        return self._world.now >= self._healthy_since + self.replication_s and not self._find_fault()

    @property
    def is_calm(self) -> bool:
        """Whether no host or link has failed for `replication_s`. A lost identity may remain."""
        return self._world.now >= self._calm_since + self.replication_s and not self._find_fault()

    def unremoved(self) -> list[Peer]:
        """
        Returns the lost identities that at least one running daemon does not list as removed, sorted.

        One that has left counts too, because restarted electors store no records while they wait for it.
        """
        world = self._world
        current = {host.identity for name, host in world.machines.items() if name not in self._state.gone}
        lost = self._members - current
        if not lost:
            return []
        names = sorted({peer.name for peer in lost})
        progresses = [progress_of(machine, names) for machine in world.running() if machine.idle]
        removed = [
            set(progress.removed) - set(progress.closed) for progress in progresses if progress is not None
        ]
        return sorted(peer for peer in lost if not all(peer in peers for peers in removed))

    def _count_starts(self) -> tuple[int, ...]:
        return tuple(machine.starts_count for machine in self._world.machines.values())

    def _expected_machines(self) -> list[Machine]:
        excluded = self._state.gone | self._state.retired
        return [machine for name, machine in self._world.machines.items() if name not in excluded]

    def _find_fault(self) -> str:
        """Returns a description of a current host or network fault, or an empty string if there is none."""
        network, machines = self._world.network, self._expected_machines()
        if self.is_disturbed:
            return "faults are being injected"
        if len(machines) <= 1:
            return "there is no second disk"
        if self._starts != self._count_starts():
            return "a daemon has started or exited"
        if any(machine.name in self._state.retired for machine in self._world.running()):
            return "a daemon is leaving"
        for machine in machines:
            if not machine.running or machine.paused:
                return f"{machine.name} is down or paused"
            if machine.disk.slowness > 1 or machine.processor.slowness > 1:
                return f"{machine.name} is slow"
            if machine.disk.current_commit_s >= STALL_S:
                return f"{machine.name} is waiting for its disk"
        links = (network.quality_between(one.name, other.name) for one, other in permutations(machines, 2))
        if network.is_cut or any(quality != Quality() for quality in links):
            return "the network is impaired"
        return ""

    def _find_unsettled(self) -> str:
        """Returns what the daemons still have to recover from, or an empty string if they have recovered."""
        machines = self._expected_machines()
        for machine in (machine for machine in machines if machine.idle):
            status = _status(machine)
            if not status.ready:
                return f"{machine.name} is not ready: {status.why_not_ready}"
            if status.members_alive != len(machines):
                return f"{machine.name} sees {status.members_alive} of {len(machines)} members"
        if lost := self.unremoved():
            return f"{', '.join(map(str, lost))} is not removed"
        return ""


def _status(machine: Machine) -> Status:
    status = machine.show(GetStatus())
    assert isinstance(status, Status)
    return status


def _reports_unconfirmed(machine: Machine) -> bool:
    check = machine.show(GetCheck())
    assert isinstance(check, Check)
    return any(problem.kind == "allocation-unconfirmed" for problem in check.problems)


def holdings_of(machine: Machine) -> list[Holding]:
    """Returns the durable allocations and sticky names of a daemon, which must be `idle`."""
    listing = machine.show(GetAllocations())
    return [
        Holding(
            machine.name,
            allocation.key if allocation.cluster_wide else allocation.name or allocation.key,
            addresses_of(allocation),
            allocation.ttl_s,
            UNCONFIRMED in allocation.labels and _reports_unconfirmed(machine),
        )
        for allocation in (listing.allocations if isinstance(listing, Allocations) else ())
        if allocation.durable or allocation.name
    ]
