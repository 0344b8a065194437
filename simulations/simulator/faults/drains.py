"""
The `drain` fault: nodes are cordoned and drained, and are then uncordoned, or deleted and replaced.

Before its drain, a node starts DaemonSet pods between short jobs, which scatters the pods over its addresses.
These pods survive the drain, so the cordoned daemon can hand over only the addresses around them.
"""

from __future__ import annotations

from random import Random

from simulations.simulator.faults.absence import SURVIVORS_MIN
from simulations.simulator.faults.host_faults import FaultState
from simulations.simulator.workloads.clients import Client, ClientBehaviour
from simulations.simulator.world.machine import Machine

DAEMON_SET_PODS = 2
"""The number of DaemonSet pods on a node that is drained."""
JOBS_MAX = 6
"""The most short jobs that start before each DaemonSet pod, and on another node during the eviction."""
JOB_S = 0.2
"""The mean lifetime of a short job."""
STEP_S = 1.0
"""The mean time from the start of the DaemonSet pods to the cordon, and from the cordon to the eviction."""
DELETIONS_MAX = 2
"""The most drained nodes that are deleted in one run."""


def drain_nodes(state: FaultState, rng: Random) -> str:
    """Starts the `drain` fault, and returns a description of its intensity."""
    mean_s, drains = rng.choice((3.0, 8.0)), _Drains(state, rng)
    state.every_on_random_machine(mean_s, rng, drains.begin)
    return f"for {drains.drained_s:g} s, every {mean_s:g} s; {drains.delete_chance:.0%} are deleted"


class _Drains:
    """The steps of the drains. They stop when fault injection ends, which uncordons all nodes."""

    def __init__(self, state: FaultState, rng: Random) -> None:
        self._state, self._world, self._clients, self._rng = state, state.world, state.clients, rng
        self.drained_s, self.delete_chance = rng.choice((2.0, 8.0)), rng.choice((0.0, 0.5))
        self._pods: dict[str, list[Client]] = {}
        """The DaemonSet pods of the nodes whose drain is in progress, by node name."""

    def begin(self, machine: Machine) -> None:
        """Starts the DaemonSet pods of a node and schedules its cordon, unless it is the last usable one."""
        schedulable = self._schedulable()
        is_ready = self._state.is_formed and self._clients.client_pools()
        if not is_ready or machine not in schedulable or len(schedulable) == 1:
            return
        pods = self._pods[machine.name] = []
        for _ in range(DAEMON_SET_PODS):
            self._run_jobs(machine)
            pods.append(self._clients.add_daemon_set_pod(machine))
        self._world.timeline.after(self._rng.expovariate(1 / STEP_S), self._cordon, machine)

    def _cordon(self, machine: Machine) -> None:
        if self._is_cancelled(machine):
            return
        self._state.observer.mark("phase", f"{machine.name} is cordoned for a drain", [machine.name])
        self._clients.cordoned.add(machine.name)
        self._state.cordon(machine, may_stay=self._rng.random() < 1 / 2)
        self._world.timeline.after(self._rng.expovariate(1 / STEP_S), self._evict, machine)

    def _evict(self, machine: Machine) -> None:
        if self._is_cancelled(machine):
            return
        self._clients.drain(machine)
        if any(pod.size and not pod.leaving for pod in self._pods[machine.name]):
            self._state.count("drained")
        if (others := self._schedulable()) and self._clients.client_pools():
            self._run_jobs(self._rng.choice(others))
        self._world.timeline.after(self._rng.expovariate(1 / self.drained_s), self._finish, machine)

    def _finish(self, machine: Machine) -> None:
        if self._is_cancelled(machine):
            return
        pods = self._pods.pop(machine.name)
        if self._rng.random() < self.delete_chance and self._may_delete(machine):
            self._replace(machine)
            return
        self._state.observer.mark("phase", f"{machine.name} is uncordoned", [machine.name])
        self._state.uncordon(machine)
        self._clients.cordoned.discard(machine.name)
        for pod in pods:  # they would otherwise fill a small pool
            self._clients.hold(pod, self._rng.expovariate(1 / self.drained_s))

    def _may_delete(self, machine: Machine) -> bool:
        state = self._state
        return (
            machine.name != state.seeds[0]
            and len(self._world.machines.keys() - state.gone) > SURVIVORS_MIN
            and state.counts.get("drained-and-deleted", 0) < DELETIONS_MAX
        )

    def _replace(self, machine: Machine) -> None:
        state = self._state
        state.observer.mark("crash", f"{machine.name} is deleted", [machine.name])
        state.count("drained-and-deleted")
        state.lose([machine])
        state.remove([machine.name], state.seeds[0], self._rng)
        state.join()

    def _is_cancelled(self, machine: Machine) -> bool:
        return self._state.is_over or machine.name in self._state.gone

    def _schedulable(self) -> list[Machine]:
        unavailable = {*self._clients.cordoned, *self._pods}
        return [machine for machine in self._world.running() if machine.name not in unavailable]

    def _run_jobs(self, machine: Machine) -> None:
        for _ in range(self._rng.randint(0, JOBS_MAX)):
            job = self._clients.add(machine, ClientBehaviour())
            self._clients.hold(job, self._rng.expovariate(1 / JOB_S))
