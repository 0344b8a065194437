"""
Simulated StatefulSets, whose sticky names are created, move between nodes, and are permanently released.

A *sticky name* keeps its addresses from one pod to the next, on any node. A new name often requests the
address of a released name, to provoke the reuse that happens naturally in a nearly full pool.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import count
from random import Random

from ring.address import Family
from simulations.simulator.workloads.clients import RETRY_S, Client, Clients
from simulations.simulator.workloads.policies import RequestOptions, kind_for
from simulations.simulator.world.machine import Machine
from weaveipam.core.protocol.keys import idle_name_key
from weaveipam.core.protocol.requests import Response
from weaveipam.core.protocol.requests.allocation import (
    Allocations,
    GetAllocations,
    Release,
    Released,
    Want,
)
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Allocation, RingId

NAMES_MAX = 6
"""The most names that are in use at one time."""
ACTIONS_PER_S = 6.0
"""The mean rate at which names are created, moved or released."""


@dataclass(slots=True)
class _Name:
    """A sticky name, and the pool that its addresses come from."""

    text: str
    pool: str
    pod: Client | None = None
    """The latest pod that requested the name."""
    is_ending: bool = False
    """Whether the name is being permanently released."""


class StatefulSets:
    """Drives the sticky names of one world. Each name has at most one pod at a time."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._world = clients.world
        self._rng = Random(0)
        self._numbers = count(1)
        self._names: list[_Name] = []
        self._freed: list[Allocation] = []
        """The allocations of released names, whose addresses new names can request."""
        self._is_started = False

    def start(self, rng: Random, until: float) -> None:
        """Creates, moves and releases names until the time `until`. Repeated calls have no effect."""
        if self._is_started:
            return
        self._is_started, self._rng = True, rng
        self._world.rings = tuple(sorted({*self._world.rings, RingId(DEFAULT_NETWORK, Family.V6)}))

        def act() -> None:
            if self._world.now >= until:
                return
            if len(self._names) < rng.randint(1, NAMES_MAX):
                self._create_name()
            elif not (name := rng.choice(self._names)).is_ending:
                (action,) = rng.choices((self._move, self._end_name), (2, 1))
                action(name)
            self._world.timeline.after(rng.expovariate(ACTIONS_PER_S), act)

        act()

    def pods_at(self, machine: Machine) -> list[str]:
        """Returns the keys of the pods on a machine."""
        pods = (name.pod for name in self._names if name.pod is not None and self._has_pod(name))
        return [pod.key for pod in pods if pod.machine is machine]

    def delete_pods(self) -> list[Client]:
        """Deletes the pod of each name, and returns the deleted pods."""
        pods = [name.pod for name in self._names if name.pod is not None and self._has_pod(name)]
        for pod in pods:
            self._clients.leave(pod)
        return pods

    def start_pods(self) -> list[Client]:
        """Starts a pod for each name that has none and is not being released, and returns the new pods."""
        idle = [name for name in self._names if not name.is_ending and not self._has_pod(name)]
        return [pod for name in idle if (pod := self._start_pod(name)) is not None]

    def _has_pod(self, name: _Name) -> bool:
        return name.pod is not None and name.pod.key in self._clients.active

    def _create_name(self) -> None:
        pools = [pool.name for pool in self._clients.client_pools() if pool.network == DEFAULT_NETWORK]
        if not pools:
            return
        name, previous = _Name(f"db-{next(self._numbers)}", self._rng.choice(pools)), None
        if self._freed and self._rng.random() < 1 / 2:
            previous = self._freed.pop(0)
            name.pool = previous.client_addresses[0].pool
        self._names.append(name)
        self._start_pod(name, previous)

    def _start_pod(self, name: _Name, previous: Allocation | None = None) -> Client | None:
        machines = [host for host in self._world.running() if host.name not in self._clients.cordoned]
        if not machines:
            return None
        kind = kind_for(next((pool for pool in self._world.pools if pool.name == name.pool), None))
        want = Want(pools=(name.pool,), kind=kind)
        if previous is not None:
            want = Want(
                previous.client_addresses[0].family,
                (name.pool,),
                (previous.client_addresses[0].range,),
                kind=kind,
            )
        name.pod = self._clients.add_with_options(
            self._rng.choice(machines), RequestOptions(wants=(want,), name=name.text, sticky=True)
        )
        return name.pod

    def _move(self, name: _Name) -> None:
        """Deletes a name's pod, or starts one on a random node if it has none. Two calls move a name."""
        if name.pod is not None and self._has_pod(name):
            self._clients.leave(name.pod)
        else:
            self._start_pod(name)

    def _end_name(self, name: _Name) -> None:
        """Deletes a name's pod, and then releases the name on the daemon that has it."""
        name.is_ending = True
        self._names.remove(name)
        if name.pod is not None:
            self._clients.leave(name.pod)
        self._world.timeline.after(RETRY_S / 10, self._release, name, 10)

    def _release(self, name: _Name, tries: int) -> None:
        """Releases a name once its pod is gone. After `tries` retries, leaves it to the final cleanup."""
        key = idle_name_key(name.text)
        machine = next((host for host in self._world.running() if self._has_key(host, key)), None)
        if machine is not None and not self._has_pod(name):
            self._world.ask(machine, Release(key), self._handle_release_response)
        elif tries:
            self._world.timeline.after(RETRY_S, self._release, name, tries - 1)

    def _has_key(self, machine: Machine, key: str) -> bool:
        listing = machine.show(GetAllocations(key=key)) if self._world.serving(machine) else None
        return isinstance(listing, Allocations) and any(
            allocation.key == key for allocation in listing.allocations
        )

    def _handle_release_response(self, response: Response | None) -> None:
        if isinstance(response, Released) and response.allocations:
            self._clients.counters["name-ended"] += 1
            self._freed += response.allocations
