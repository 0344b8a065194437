"""
Simulated clients of cluster-wide keys and shared addresses, which any daemon can serve.

A *cluster-wide key* has the same addresses at every daemon. Controllers request such a key from any daemon,
sometimes from two concurrently, and release it through any daemon. A *shared address* is used by all
containers of a virtual machine, which can run on several hosts.

A daemon that responds from outdated state is hard to detect as long as no other client wants the address.
Ordinary clients therefore request exactly the addresses that the keys last had, so that such a response soon
causes a duplicate IP.

The requests go to a few keys at a time. Each of the `KEYS_COUNT` *slots* holds one key, which is occasionally
replaced with a new key.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import count
from random import Random

from simulations.simulator.facts import NameRequested, NameResult
from simulations.simulator.workloads.clients import RETRY_S, Clients
from simulations.simulator.workloads.policies import RequestOptions, kind_for
from simulations.simulator.world.machine import Machine, RequestResult
from simulations.simulator.world.views import addresses_of
from weaveipam.core.protocol.keys import idle_name_key
from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocated,
    Allocations,
    GetAllocations,
    Release,
    Released,
    Want,
)
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponses
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Allocation
from weaveipam.core.state.sticky_names import sticky_name_of

KEYS_COUNT = 3
"""The number of cluster-wide keys that are in active use at any time."""
VIRTUAL_MACHINES = ("vm-a", "vm-b")
"""The sticky names of the virtual machines whose containers share addresses."""
ACTIONS_PER_S = 8.0
"""The mean rate of the clients' random actions."""
WAITS_S = (0.05, 1.0, 8.0)
"""The possible timeouts of a request. The shortest often expires before another member has replied."""
HOLD_S = 3.0
"""The mean time for which containers, and clients that request a specific address, hold their addresses."""
SUSPEND_S = 6.0
"""The mean time for which `_suspend_key` leaves a key without requests."""
DURABLE_CHANCE = 1 / 2
"""The probability that a request for a key is durable."""
RETIRE_CHANCE = 0.2
"""The probability that a released key is never used again."""


class NameClients:
    """The clients of cluster-wide keys and shared addresses in one world."""

    def __init__(self, clients: Clients, rng: Random) -> None:
        self._clients = clients
        self._world = clients.world
        self._rng = rng
        self._numbers = count(1)
        self._keys = [self._new_key() for _ in range(KEYS_COUNT)]
        self._last_allocations: dict[str, Allocation] = {}
        """The latest allocation that each key received."""
        self._stopped = False
        self.released_count = 0
        """How many names of `use_new_name` have been released."""

    def start(self) -> None:
        """Sends random requests until `stop` is called."""
        actions = (
            self._request_key,
            self._request_key_twice,
            self._release,
            self._suspend_key,
            self._start_container,
        )

        def act() -> None:
            if self._stopped:
                return
            if self._world.running() and self._wants(0):
                (action,) = self._rng.choices(actions, (4, 1, 2, 1, 1))
                action(self._rng.randrange(KEYS_COUNT))
            self._world.timeline.after(self._rng.expovariate(ACTIONS_PER_S), act)

        act()

    def stop(self) -> None:
        """Stops the requests, and keeps releasing all cluster-wide keys and shared addresses."""
        self._stopped = True
        for machine in self._world.running():
            listing = machine.show(GetAllocations()) if self._world.serving(machine) else None
            if not isinstance(listing, Allocations):
                continue
            for allocation in listing.allocations:
                if machine.running and (allocation.cluster_wide or allocation.name in VIRTUAL_MACHINES):
                    self._world.emit(NameRequested(self._world.now, 0, machine.name, allocation.name, None))
                    self._send(machine, Release(allocation.key), lambda _response: None)
        self._world.timeline.after(RETRY_S, self.stop)

    # Cluster-wide keys

    def request_volatile_key(self, key: str, machine: Machine) -> None:
        """Requests a key that is not durable, and therefore disappears when its daemon is removed."""
        self._clients.other_keys.append(key)
        self._allocate(machine, Allocate(key, wants=self._wants(0), cluster_wide=True))

    def request_durable_key(self, key: str, machine: Machine, pool: str) -> Callable[[], bool]:
        """Requests a durable key, and returns a function that tells whether the key has got its address."""
        self._clients.other_keys.append(key)
        self._allocate(machine, Allocate(key, wants=(Want(pools=(pool,)),), durable=True, cluster_wide=True))
        return lambda: key in self._last_allocations

    def _new_key(self) -> str:
        key = f"c{next(self._numbers)}"
        self._clients.other_keys.append(key)
        return key

    def _wants(self, number: int) -> tuple[Want, ...]:
        """Returns a `Want` for the pool that `number` selects, or nothing if there are no pools."""
        pools = [pool for pool in self._clients.client_pools() if pool.network == DEFAULT_NETWORK]
        chosen = [pools[number % len(pools)]] if pools else []
        return tuple(Want(pools=(pool.name,), kind=kind_for(pool)) for pool in chosen)

    def _request_key(self, slot: int, key: str = "") -> None:
        """Requests `key`, or else the slot's current key, from a random daemon."""
        durable, wait_s = self._rng.random() < DURABLE_CHANCE, self._rng.choice(WAITS_S)
        key, wants = key or self._keys[slot], self._wants(slot)
        if wants and self._world.running() and not self._stopped:
            request = Allocate(key, wants=wants, durable=durable, wait_s=wait_s, cluster_wide=True)
            self._allocate(self._any_machine(), request)

    def _request_key_twice(self, slot: int, key: str = "") -> None:
        self._request_key(slot, key)
        self._request_key(slot, key)

    def _suspend_key(self, slot: int) -> None:
        """
        Leaves a slot's key unused for a while, and then requests it again and releases it.

        In the meantime, the key's daemon may be lost, and other clients try to get its address.
        """
        key, idle_s = self._keys[slot], self._rng.expovariate(1 / SUSPEND_S)
        self._keys[slot] = self._new_key()
        for second in range(1, int(idle_s) + 1):
            self._world.timeline.after(second, self._request_old_address, key)
        self._world.timeline.after(idle_s, self._request_key_twice, slot, key)
        self._world.timeline.after(idle_s + HOLD_S, self._release, slot, key)

    def _release(self, slot: int, key: str = "") -> None:
        """Releases a key on all members through a random daemon. Another client then requests its address."""
        if self._stopped or not self._world.running():
            return
        key, machine = key or self._keys[slot], self._any_machine()
        name = sticky_name_of(Allocate(key, cluster_wide=True))
        number = self._world.next_request()
        self._world.emit(NameRequested(self._world.now, number, machine.name, name, key, remote=True))

        def on_response(response: Response | None) -> None:
            complete = isinstance(response, MemberResponses) and not response.silent
            if complete:
                self._clients.counters["released-elsewhere"] += 1
                self._world.emit(NameResult(self._world.now, number))
                self._world.timeline.after(0.0, self._request_old_address, key)
            # Retire the key if a member has not responded, as the release could still reach it at any time.
            if self._keys[slot] == key and (not complete or self._rng.random() < RETIRE_CHANCE):
                self._keys[slot] = self._new_key()

        self._send(machine, AskMembers(Release(key)), on_response)

    def _request_old_address(self, key: str) -> None:
        """Adds an ordinary client that requests exactly the address that a key last had."""
        previous = self._last_allocations.get(key)
        pools = {pool.name: pool for pool in self._clients.client_pools()}
        machines = [host for host in self._world.running() if host.name not in self._clients.cordoned]
        if self._stopped or previous is None or not machines:
            return
        assigned = previous.client_addresses[0]
        want = Want(
            assigned.family, (assigned.pool,), (assigned.range,), kind=kind_for(pools.get(assigned.pool))
        )
        client = self._clients.add_with_options(self._rng.choice(machines), RequestOptions(wants=(want,)))
        self._clients.hold(client, self._rng.expovariate(1 / HOLD_S))

    # Shared addresses

    def _start_container(self, number: int) -> None:
        """Starts a container of a virtual machine, and deletes the container later."""
        machine, name = self._any_machine(), VIRTUAL_MACHINES[number % len(VIRTUAL_MACHINES)]
        wants = self._wants(VIRTUAL_MACHINES.index(name))
        request = Allocate(f"s{next(self._numbers)}", wants=wants, sticky=True, sticky_name=name, shared=True)
        self._allocate(machine, request)
        self._world.timeline.after(
            self._rng.expovariate(1 / HOLD_S), self._delete_container, machine, request
        )

    def _delete_container(self, machine: Machine, request: Allocate) -> None:
        if self._stopped:
            return
        retry = partial(self._world.timeline.after, RETRY_S, self._delete_container, machine, request)
        self._world.emit(NameRequested(self._world.now, 0, machine.name, request.sticky_name, request.key))
        if machine.running:
            self._send(
                machine, Release(request.key), lambda response: isinstance(response, Released) or retry()
            )
        else:
            retry()

    # Names that are used only once

    def use_new_name(self, hold_s: float, *, moves: bool) -> None:
        """
        Requests a new cluster-wide key or sticky name, and releases it `hold_s` after the response.

        If `moves` is set, it is a sticky name that is first used on another node, as by a rescheduled pod.
        """
        *earlier, last = self._rng.sample(self._world.running(), 1 + moves)
        key = self._new_key()
        if moves or self._rng.getrandbits(1):
            request = Allocate(key, wants=self._wants(0), sticky=True, sticky_name=key, shared=not moves)
            keys = [key, idle_name_key(key)]
        else:
            durable = self._rng.random() < DURABLE_CHANCE
            request, keys = Allocate(key, wants=self._wants(0), durable=durable, cluster_wide=True), [key]
        self._use_in_turn([*((machine, [key]) for machine in earlier), (last, keys)], request, hold_s)

    def _use_in_turn(self, uses: list[tuple[Machine, list[str]]], request: Allocate, hold_s: float) -> None:
        """Sends a request to each machine in turn, and releases that machine's keys after `hold_s`."""
        if not uses:
            self.released_count += 1
            return
        (machine, keys), *later = uses

        def release() -> None:
            self._world.emit(NameRequested(self._world.now, 0, machine.name, sticky_name_of(request), None))
            self._send(machine, Release(keys[0]), on_release)

        def on_release(response: Response | None) -> None:
            if isinstance(response, Released):
                del keys[0]
            if keys:
                self._world.timeline.after(RETRY_S, release)
            else:
                self._use_in_turn(later, request, hold_s)

        self._allocate(machine, request, partial(self._world.timeline.after, hold_s, release))

    # Requests

    def _any_machine(self) -> Machine:
        return self._rng.choice(self._world.running())

    def _allocate(
        self, machine: Machine, request: Allocate, on_success: Callable[[], object] = lambda: None
    ) -> None:
        world, number = self._world, self._world.next_request()
        world.emit(
            NameRequested(world.now, number, machine.name, sticky_name_of(request), request.key, request)
        )

        def on_response(response: Response | None) -> None:
            if not isinstance(response, Allocated):
                world.emit(NameResult(world.now, number))
                return
            allocation = self._last_allocations[request.key] = response.allocation
            self._clients.counters["key-elsewhere"] += response.node is not None
            self._clients.counters["address-shared"] += request.shared
            world.emit(NameResult(world.now, number, addresses_of(allocation), allocation.durable))
            on_success()

        self._send(machine, request, on_response)

    def _send(
        self, machine: Machine, request: Request, callback: Callable[[Response | None], object]
    ) -> None:
        def on_result(result: RequestResult | None) -> None:
            callback(None if result is None else result.response)

        machine.ask(self._world.next_request(), request, on_result)
