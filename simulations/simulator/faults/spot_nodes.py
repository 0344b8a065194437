"""
The `parked` fault: one node is isolated for a long time, while spot nodes join, vanish and are removed.

The isolated node is called *parked*. It keeps running, but takes no part in the removals of the spot nodes.
Those removals must not reclaim an address that the parked node has received.
"""

from __future__ import annotations

from random import Random

from simulations.simulator.faults.host_faults import FaultState
from simulations.simulator.world.machine import Machine

OTHERS_MIN = 2
"""The minimum number of machines besides the parked one, so that they can form a quorum."""
SPOTS_MAX = 8
"""The most spot nodes that join in one run."""


def park_node(state: FaultState, rng: Random) -> str:
    """Starts the `parked` fault, and returns a description of its intensity."""
    parking = _Parking(state, rng)
    state.every_on_random_machine(1.0, rng, parking.park)
    state.every(2 * parking.lifetime_s, rng, parking.add_spot)
    reach = "cannot" if parking.is_hidden else "can"
    return f"for {parking.isolation_s:g} s, with spot nodes of {parking.lifetime_s:g} s that {reach} reach it"


class _Parking:
    """The state of the `parked` fault: the isolated node, and the spot nodes that come and go meanwhile."""

    def __init__(self, state: FaultState, rng: Random) -> None:
        self._state, self._world, self._rng = state, state.world, rng
        self.isolation_s, self.lifetime_s = rng.choice((8.0, 30.0)), rng.choice((1.0, 4.0))
        self.is_hidden = rng.random() < 1 / 2
        """
        Whether the spot nodes are isolated from the parked node too.

        If they are not, they can transfer addresses to it without the rest of the cluster knowing.
        """
        self._parked: list[str] = []
        """The name of the isolated node, as a list that is empty while no node is isolated."""

    def park(self, machine: Machine) -> None:
        """Isolates a machine, unless a partition is in progress or the cluster cannot spare the machine."""
        state, world = self._state, self._world
        others = [name for name in world.machines if name not in {*state.gone, machine.name}]
        if (
            self._parked
            or world.network.is_cut
            or world.now < state.no_partition_until
            or not state.is_formed
        ):
            return
        if machine.name == state.seeds[0] or len(others) < OTHERS_MIN:
            return
        self._parked = [machine.name]
        state.observer.mark("cut", f"{machine.name} is parked", [machine.name], self.isolation_s)
        self._isolate_from(others)
        world.timeline.after(self.isolation_s, self._unpark)

    def add_spot(self) -> None:
        """Adds a spot node if a node is parked, and schedules the spot node's loss."""
        state = self._state
        if not self._parked or not self._world.network.is_cut or state.counts.get("spot", 0) >= SPOTS_MAX:
            return
        state.count("spot")
        spot = state.join()
        if self.is_hidden:
            self._isolate_from([spot.name])
        self._world.timeline.after(self.lifetime_s * self._rng.uniform(0.5, 1.5), self._lose_spot, spot)

    def _isolate_from(self, names: list[str]) -> None:
        self._world.network.cut(self._parked, names)
        self._world.network.cut(names, self._parked)

    def _unpark(self) -> None:
        self._parked = []
        self._world.network.heal()

    def _lose_spot(self, spot: Machine) -> None:
        state, at = self._state, self._state.seeds[0]
        if state.is_over or spot.name in {*state.gone, at}:
            return
        state.observer.mark("crash", f"{spot.name} is lost", [spot.name])
        state.lose([spot])
        state.remove([spot.name], at, self._rng, force=True)
