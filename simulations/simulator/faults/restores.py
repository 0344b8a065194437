"""
The `restore` fault: an elector is rolled back while all other daemons that know of a decision are down.

Paxos assumes that an elector (voting member) never forgets its vote, but restoring a snapshot makes it
forget. The fault sets up the worst case:

1. It takes a snapshot of one elector, and powers off all daemons except a minimal quorum with that elector.
2. That quorum decides to create a pool.
3. The elector is restored from the snapshot, the rest of the quorum is powered off, and the other daemons
boot. No running daemon now knows of the decision.
4. A daemon is asked to create an overlapping pool, which contradicts the forgotten decision.

The daemons must not end up with different configurations. They all have a long `sync_wait`, which is the time
for which a restarted daemon waits for its peers, because an elector votes once that has expired.

The elector must forget only votes. If it has allocated or transferred anything since the snapshot, it is not
restored, because it would use those addresses again, and no running daemon could stop it.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from ring.address import Range, subtract
from simulations.simulator.faults.host_faults import FaultState
from simulations.simulator.faults.pool_changes import new_pool
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.views import is_ready, owned_by, progress_of
from weaveipam.core.protocol.requests import Response
from weaveipam.core.protocol.requests.pools import PoolChanged
from weaveipam.core.protocol.values import RingId

QUIET_S = 1.5
"""Seconds without new clients before the snapshot, so that peers learn of all the elector's allocations."""
OFF_S = 6.0
"""Seconds for which the members that know of the decision stay powered off."""
ASK_S = 2.5
"""Seconds from the restore until the second decision is requested."""
CONFLICTING_POOLS = (("before-restore", "10.70.0.0/29"), ("after-restore", "10.70.0.0/28"))
"""The name and range of the pool that each decision creates. The ranges overlap."""


def restore_elector(state: FaultState, rng: Random) -> str:
    """Starts the `restore` fault, which occurs at most once, and returns its description."""
    state.wait_for_members()
    chosen: list[Machine] = []

    def choose(machine: Machine) -> None:
        if not chosen and state.is_formed and machine.name != state.seeds[0]:
            chosen.append(machine)
            state.clients.cordoned.add(machine.name)
            state.world.timeline.after(QUIET_S, begin, machine)

    def begin(machine: Machine) -> None:
        if state.is_over or not _Restore(state, machine, rng).begin():
            state.clients.cordoned.discard(machine.name)
            chosen.clear()

    state.every_on_random_machine(0.5, rng, choose)
    return "of an elector, while the others that know a decision are down"


class _Restore:
    """The steps of one restore."""

    def __init__(self, state: FaultState, elector: Machine, rng: Random) -> None:
        self._state = state
        self._world = state.world
        self._elector = elector
        self._rng = rng
        self._snapshot = state.snapshot(elector)
        self._identity = elector.identity
        self._owned = self._owned_ranges()

    def _owned_ranges(self) -> dict[RingId, list[Range]]:
        """Returns the addresses and names that the elector owns, or nothing while it is not serving."""
        runs = owned_by(self._elector, self._world.rings) if self._elector.running else None
        return {ring: [run.range for run in owned] for ring, owned in (runs or {}).items()}

    def _may_have_transferred(self) -> bool:
        """Returns whether the elector may no longer own something that it owns in the snapshot."""
        now = self._owned_ranges()
        return any(subtract(ranges, now.get(ring, ())) for ring, ranges in self._owned.items())

    def begin(self) -> bool:
        """
        Powers off all but a minimal quorum that includes the elector, and asks that quorum for a decision.

        Returns False, and does nothing, if the cluster is not in a suitable state for that.
        """
        elector, running = self._elector, self._world.running()
        progress = progress_of(elector) if elector.idle and is_ready(elector) else None
        if progress is None or elector.identity not in progress.electors or self._state.powered_off_until:
            return False
        others = [
            machine for machine in running if machine is not elector and machine.identity in progress.electors
        ]
        # A minimal quorum is the elector plus half of all electors, and some elector must remain outside it.
        if not 0 < len(progress.electors) // 2 < len(others):
            return False
        informed = self._rng.sample(others, len(progress.electors) // 2)
        survivors = [
            machine for name, machine in self._world.machines.items() if name not in self._state.gone
        ]
        uninformed = [machine for machine in survivors if machine is not elector and machine not in informed]
        self._power_off(uninformed)
        change = new_pool(self._world, *CONFLICTING_POOLS[0])
        self._state.change_pool(
            informed[0], change, lambda response: self._restore(response, informed, uninformed)
        )
        return True

    def _power_off(self, machines: Sequence[Machine]) -> None:
        self._state.observer.mark("power-cut", "power failure", [machine.name for machine in machines])
        self._state.keep_off(machines, OFF_S)

    def _restore(
        self, response: Response | None, informed: Sequence[Machine], uninformed: Sequence[Machine]
    ) -> None:
        """Rolls the elector back if the first decision was made, and boots the machines that missed it."""
        state, elector = self._state, self._elector
        state.clients.cordoned.discard(elector.name)
        is_spared = elector.name in {*state.gone, state.seeds[0]} or elector.identity != self._identity
        if (
            isinstance(response, PoolChanged)
            and not state.is_over
            and not is_spared
            and not elector.has_uncounted_allocation
            and not self._may_have_transferred()
        ):
            self._power_off([machine for machine in informed if machine.name not in state.gone])
            state.observer.mark("disk", f"{elector.name} is restored from a snapshot", [elector.name])
            state.count("elector-restored")
            state.roll_back(elector, self._snapshot)
            self._world.timeline.after(ASK_S, self._request_conflicting_pool)
        state.power_on(uninformed)

    def _request_conflicting_pool(self) -> None:
        ready = [host for host in self._world.running() if self._world.serving(host) and is_ready(host)]
        if ready and not self._state.is_over:
            self._state.change_pool(self._rng.choice(ready), new_pool(self._world, *CONFLICTING_POOLS[1]))
