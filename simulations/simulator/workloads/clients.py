"""
Simulated clients that request addresses, hold them for a while, and release them.

A client represents a pod and its container runtime, and identifies its allocation by a *key*. Clients also
misbehave: they send duplicate requests, disconnect, and release addresses before they have received them.
Whatever happens to a request, the runtime eventually releases the pod's key, and after a reboot it tells the
daemon which pods still exist.

Some clients request special kinds of allocation:

- A *durable* allocation outlives its host. It moves to another daemon when its own daemon leaves or is
  removed. The client then *follows* it: it finds the daemon that has its key, and sends all further requests
  there.
- A *temporary* allocation has a TTL, and expires unless the client renews it.
- A *sticky name* keeps its addresses between clients, even while no client uses it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import count
from random import Random

from ring.address import Family, Range
from simulations.simulator.workloads.gateways import gateways_of
from simulations.simulator.workloads.policies import (
    RequestOptions,
    kind_for,
    landmarks_of_response,
    random_request,
)
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.world import World
from weaveipam.core.protocol.name_pools import is_name_pool
from weaveipam.core.protocol.requests import Reason, Refusal, Response
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocated,
    Allocations,
    Collect,
    GetAllocations,
    Release,
    Released,
    Want,
)
from weaveipam.core.protocol.values import DEFAULT_NETWORK, KEPT_FROM_LABEL, Pool

BLOCK_BITS_MAX = 6
"""
The base-2 logarithm of the largest block size that clients request. The smallest block has two addresses.
"""
TRANSFERRED = "handed"
"""The tag of a client whose allocation appears to have been transferred to another daemon."""
FOLLOWED = "followed"
"""The tag of a client that has moved to another daemon. Its allocation returns if the transfer is undone."""
RETRY_S = 0.5
"""Seconds until a runtime retries a failed request."""
NAMES_COUNT = 5
"""The number of distinct sticky names that clients use."""
RENEWALS = 3
"""The number of times per TTL that a client renews a temporary allocation."""
EXPIRED_TTLS = 1.1
"""The number of TTLs after which an unrenewed allocation has certainly expired, unless a clock has jumped."""
EXPIRED_REASONS = {Reason.CONFLICT, Reason.EXHAUSTED, Reason.IN_USE, Reason.NO_SUCH_POOL}
"""
The reasons for which a daemon may reject the renewal of an allocation that has already expired.

An allocation can expire early after a clock jump, and its pool may have been disabled in the meantime.
"""
GIVE_UP_TTLS = 3.0
"""The number of TTLs after which a client stops searching for its transferred allocation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientBehaviour:
    """The behaviour of a population of clients. Probabilities apply to each client independently."""

    adds_per_s: float = 0.0
    """The rate at which clients arrive in the whole cluster, as a Poisson process."""
    hold_s: float = 10.0
    """The mean time for which a client holds its addresses. It is exponentially distributed."""
    repeat: float = 0.0
    """The probability of sending the request twice, either immediately or after a delay."""
    vanish: float = 0.0
    """The probability of disconnecting without waiting for the response."""
    cross: float = 0.0
    """The probability of sending a release before the response to the allocation has arrived."""
    durable: float = 0.0
    """The probability of requesting a durable allocation, which survives a reboot of the host."""
    block: float = 0.0
    """The probability of requesting an aligned block of random size."""
    pair: float = 0.0
    """The probability of requesting one address from every pool of a network, all or nothing."""
    wait_s: float = 8.0
    """Seconds for which a request may wait at the daemon."""
    ttl: float = 0.0
    """The probability of requesting a temporary allocation, which the client renews periodically."""
    ttl_s: int = 6
    """The TTL of temporary allocations."""
    lapse: float = 0.5
    """The probability that a client lets its temporary allocation expire instead of releasing it."""
    random_options: float = 0.0
    """The probability of sending a request from `policies.random_request` instead of a plain one."""
    sticky: float = 0.0
    """The probability of using one of a few sticky names, which keep their addresses between clients."""
    gateway: float = 0.0
    """The probability of specifying a gateway, which the daemon must reserve."""


@dataclass(slots=True, eq=False)
class Client:
    """One pod, and the state of its allocation."""

    machine: Machine
    key: str
    durable: bool
    pool: str
    network: str
    identity: object = None
    """The identity of the daemon that has its allocation, or None if it has not received one."""
    size: int = 0
    """The number of addresses that it holds."""
    leaving: bool = False
    """Whether it has started to release its key, or to let its allocation expire."""
    ttl_s: int | None = None
    """The TTL that it requests, or None for an allocation that does not expire."""
    lapses: bool = False
    """Whether it will let its allocation expire instead of releasing it."""
    is_daemon_set: bool = False
    """Whether it is a DaemonSet pod, which a drain does not evict."""
    allocated_at: float = 0.0
    """The virtual time of its latest successful allocation or renewal."""
    tags: set[str] = field(default_factory=set)
    """The client's flags. They are `TRANSFERRED` and `FOLLOWED`."""


class Clients:
    """Creates and drives all the clients of a world."""

    def __init__(self, world: World, rng: Random) -> None:
        self.world = world
        self.counters: Counter[str] = Counter()
        """The counts of client events, such as `repeated`, `vanished`, `crossed`, `retried` and `renewed`."""
        self.active: dict[str, Client] = {}
        """The clients that hold or may hold an allocation, by key, in order of arrival."""
        self.ttl_s_max = 0
        """The longest TTL that any client has requested, or 0 if none has requested a TTL."""
        self.cordoned: set[str] = set()
        """The names of the machines that get no new clients."""
        self.other_keys: list[str] = []
        """The keys that belong to other kinds of clients, which garbage collection must keep."""
        self._abandoned: set[str] = set()
        """The keys of the clients that have followed a transfer, and then ended without a release."""
        self._rng = rng
        self._behaviour = ClientBehaviour()
        self._machine_names: tuple[str, ...] = ()
        self._generation = 0
        """Incremented by each call to `load`, which invalidates the arrival that was already scheduled."""
        self._staying = False
        """
        Whether clients keep their allocations beyond their hold time, as they do during the final checks.
        """
        self._numbers = count(1)

    def load(self, behaviour: ClientBehaviour, at: Sequence[str] = ()) -> None:
        """Starts a stream of new clients on the machines in `at`, or on all. A rate of 0 stops arrivals."""
        self._behaviour, self._machine_names = behaviour, tuple(at)
        self._generation += 1
        if behaviour.adds_per_s > 0:
            self._schedule_arrival(self._generation)

    def add(self, machine: Machine, behaviour: ClientBehaviour, pool: str = "") -> Client:
        """Adds a client on a machine with a running daemon. The client stays until `leave` is called."""
        rng = self._rng
        key = f"k{next(self._numbers)}"
        durable = rng.random() < behaviour.durable
        pools = {pool.name: pool for pool in self.client_pools()}
        pool = pool or rng.choice(list(pools))
        network = pools[pool].network if pool in pools else DEFAULT_NETWORK
        client = Client(machine, key, durable, pool, network)
        self.active[key] = client
        wants: tuple[Want, ...] = (Want(pools=(client.pool,), kind=kind_for(pools.get(pool))),)
        if rng.random() < behaviour.block:
            family = self._family(client.pool)
            length = family.bits - rng.randint(1, BLOCK_BITS_MAX)
            wants = (Want(family=family, pools=(client.pool,), prefix_length=length),)
        elif rng.random() < behaviour.pair:
            in_network = [candidate for candidate in pools.values() if candidate.network == network]
            wants = tuple(Want(pools=(candidate.name,), kind=kind_for(candidate)) for candidate in in_network)
        if self.world.layout.subnet_length:
            wants = (self._subnet_want(machine, pools[pool]),)
        options = RequestOptions(network, wants)
        if behaviour.random_options and rng.random() < behaviour.random_options:
            options = random_request(tuple(pools.values()), rng)
        if behaviour.sticky and rng.random() < behaviour.sticky:
            options = self._sticky_request(rng.randrange(NAMES_COUNT))
        if behaviour.gateway and pool in pools and rng.random() < behaviour.gateway:
            options = options._replace(gateways=gateways_of(pools[pool]))
        if behaviour.ttl and rng.random() < behaviour.ttl:
            client.ttl_s, client.lapses = behaviour.ttl_s, rng.random() < behaviour.lapse
            self.ttl_s_max = max(self.ttl_s_max, behaviour.ttl_s)
        return self._send_first_request(client, options, behaviour)

    def add_daemon_set_pod(self, machine: Machine) -> Client:
        """Adds a client like `add`, with a plain request. It survives a drain of its machine."""
        client = self.add(machine, ClientBehaviour())
        client.is_daemon_set = True
        return client

    def _subnet_want(self, machine: Machine, pool: Pool) -> Want:
        """Returns a `Want` for a machine's own subnet. Subnets are assigned downwards from the pool's end."""
        first_range = pool.ranges[0]
        size = 1 << (first_range.family.bits - self.world.layout.subnet_length)
        stop = first_range.range.stop - size * list(self.world.machines).index(machine.name)
        return Want(first_range.family, (pool.name,), within=(Range(stop - size, stop),))

    def _sticky_request(self, number: int) -> RequestOptions:
        """Returns the request for a sticky name. The same number always gives the same name."""
        pools = self.client_pools()
        pool = pools[number % len(pools)]
        wants = (Want(pools=(pool.name,), kind=kind_for(pool)),)
        return RequestOptions(pool.network, wants, f"s{number}", sticky=True)

    def client_pools(self) -> list[Pool]:
        """Returns the pools that serve clients, which excludes the internal pools that index sticky names."""
        return [pool for pool in self.world.pools if not is_name_pool(pool)]

    def forget_names(self) -> None:
        """Releases all sticky names that no client is using, as an operator would."""
        for machine in self.world.running():
            listing = machine.show(GetAllocations())
            if not isinstance(listing, Allocations):
                continue
            for allocation in listing.allocations:
                if allocation.is_idle:
                    self.counters["name-forgotten"] += 1
                    self.world.ask(
                        machine, Release(allocation.key, network=allocation.network), lambda _response: None
                    )

    def release_inherited(self) -> bool:
        """
        Releases the inherited allocations that no client has followed, and returns whether there were any.

        An allocation is *inherited* if another daemon took it over when its own daemon was removed. Releasing
        it cannot hide a bug, because the `records` checker reports a release that finds a key which its
        client had already released. The keys of clients that followed a transfer and ended are released too.
        """
        self.follow()
        before = self.counters["inherited-released"]
        for machine in self.world.running():
            listing = machine.show(GetAllocations())
            if not isinstance(listing, Allocations):
                continue
            for allocation in listing.allocations:
                client = self.active.get(allocation.key)
                is_used = allocation.cluster_wide or (client is not None and client.machine is machine)
                is_left = KEPT_FROM_LABEL in dict(allocation.labels) or allocation.key in self._abandoned
                if is_left and not is_used and machine.running:
                    self.counters["inherited-released"] += 1
                    release = Release(allocation.key, network=allocation.network)
                    self.world.ask(machine, release, lambda _response: None)
        return self.counters["inherited-released"] > before

    def add_with_options(self, machine: Machine, options: RequestOptions) -> Client:
        """Adds a client like `add`, but with the given request instead of a random one."""
        client = Client(machine, f"k{next(self._numbers)}", durable=False, pool="", network=options.network)
        self.active[client.key] = client
        return self._send_first_request(client, options, ClientBehaviour())

    def add_pod(self, node: str, pod: str, done: Callable[[bool], None]) -> None:
        """Sends one request for a member of `Pods`, which does its own retries. See `pods.Runtime`."""
        machine, pool = self.world.machines[node], self.client_pools()[0]
        client = self.active[pod] = Client(machine, pod, durable=False, pool=pool.name, network=pool.network)
        wants = (Want(pools=(pool.name,)),)
        request = Allocate(pod, wants=wants, boot=machine.boot, at=1 + int(self.world.now))

        def on_response(response: Response | None) -> None:
            if isinstance(response, Allocated):
                self._handle_response(client, request, response)
            done(isinstance(response, Allocated))

        self.world.ask(machine, request, on_response)

    def delete_pod(self, pod: str) -> None:
        """Releases the address of a member of `Pods`, unless the pod has ended with its host."""
        if pod in self.active:
            self.leave(self.active[pod])

    def _send_first_request(
        self, client: Client, options: RequestOptions, behaviour: ClientBehaviour
    ) -> Client:
        client.network = options.network
        is_pod = not (client.durable or client.ttl_s)  # the others use HTTP, so pools mix both orders
        request = Allocate(
            client.key,
            options.network,
            options.wants,
            client.durable,
            wait_s=behaviour.wait_s,
            ttl_s=client.ttl_s,
            name=options.name,
            sticky=options.sticky,
            subject=options.subject,
            routed=options.routed,
            packed=is_pod,
            boot=client.machine.boot if is_pod else "",
            gateways=options.gateways,
            at=1 + int(self.world.timeline.now),
        )
        self._request(client, request, behaviour)
        return client

    def stay(self) -> None:
        """Stops arrivals, and makes clients keep their allocations until `leave` is called."""
        self.load(ClientBehaviour())
        self._staying = True

    def hold(self, client: Client, seconds: float) -> None:
        """Schedules a client to leave after a delay, unless `stay` has been called by then."""
        self.world.timeline.after(seconds, self._end_hold, client)

    def _end_hold(self, client: Client) -> None:
        if self._staying and client.size:
            return
        if client.ttl_s and client.size and client.lapses:
            self._lapse(client, client.ttl_s)
        else:
            self.leave(client)

    def follow(self) -> None:
        """Moves each client whose allocation was transferred to its new daemon, if that can be found now."""
        for client in self.active.values():
            is_missing = (client.size or client.durable) and not self._has_key(client.machine, client.key)
            if is_missing and not self._may_have_expired(client):
                client.tags.add(TRANSFERRED)
            self._follow(client)

    def _may_have_expired(self, client: Client) -> bool:
        """
        Returns whether a client's key is missing from its daemon because it expired, as after a clock jump.

        That is assumed if the daemon has expired some allocation and has never transferred any. The client
        then renews the key there, instead of searching for it elsewhere.
        """
        reports = client.machine.reports
        return bool(client.ttl_s and reports["lease-expired"] and not reports["space-bequeathed"])

    def _has_key(self, machine: Machine, key: str) -> bool:
        """Returns whether a daemon can be queried and lists an allocation for a key."""
        if machine.paused or not self.world.serving(machine):
            return False
        listing = machine.show(GetAllocations())
        return isinstance(listing, Allocations) and any(
            allocation.key == key for allocation in listing.allocations
        )

    def _lapse(self, client: Client, ttl_s: int) -> None:
        """Stops renewing a client's allocation, and forgets the client once the allocation has expired."""
        if not client.leaving:
            client.leaving = True
            self.counters["lapsed"] += 1
            self.world.timeline.after(EXPIRED_TTLS * ttl_s, self._forget, client)

    def _forget(self, client: Client) -> None:
        self.active.pop(client.key, None)

    def leave(self, client: Client) -> None:
        """Releases a client's key, and retries until the release succeeds."""
        if client.leaving:
            return
        client.leaving = True
        self._release(client)

    def forget_pods(self, machine: Machine, *, permanently: bool = False) -> None:
        """Forgets the pods of a host that lost power, and its durable clients if `permanently` is set."""
        for client in [client for client in self.active.values() if client.machine is machine]:
            # A transferred allocation is on another machine, so its client is not affected.
            transferred = client.durable and TRANSFERRED in client.tags
            if not transferred and (permanently or not client.durable):
                client.leaving = True
                del self.active[client.key]
                if FOLLOWED in client.tags:
                    self._abandoned.add(client.key)

    def collect_after_boot(self, machine: Machine) -> None:
        """Garbage-collects the allocations of vanished pods once a rebooted host's daemon is running."""
        if not machine.running:
            self.world.timeline.after(RETRY_S, self.collect_after_boot, machine)
            return
        for network in sorted({ring.network for ring in self.world.rings}):
            self._collect(machine, network)

    def _collect(self, machine: Machine, network: str) -> None:
        """Tells a daemon which keys of a network are still in use, and retries until that succeeds."""
        if not machine.running:
            self.world.timeline.after(RETRY_S, self._collect, machine, network)
            return
        # A runtime collects only the allocations of its own pods. Durable allocations are claims that may
        # have been transferred to this machine, so all of them are kept.
        pods = (client.key for client in self.active.values() if client.machine is machine or client.durable)
        keep = (*pods, *self.other_keys)
        number = self.world.next_request()

        def on_result(result: object) -> None:
            refused = isinstance(getattr(result, "response", None), Refusal)
            if result is None or refused:
                self.world.timeline.after(RETRY_S, self._collect, machine, network)

        machine.ask(number, Collect("", keep, network), on_result)

    # Arrivals

    def _schedule_arrival(self, generation: int) -> None:
        delay_s = self._rng.expovariate(self._behaviour.adds_per_s)
        self.world.timeline.after(delay_s, self._arrive, generation)

    def _arrive(self, generation: int) -> None:
        if generation != self._generation:
            return
        candidates = [
            host
            for host in self.world.running()
            if not self._machine_names or host.name in self._machine_names
        ]
        candidates = [host for host in candidates if host.name not in self.cordoned]
        if candidates and self.client_pools():
            client = self.add(self._rng.choice(candidates), self._behaviour)
            self.hold(client, self._rng.expovariate(1 / self._behaviour.hold_s))
        self._schedule_arrival(generation)

    def _family(self, pool: str) -> Family:
        ranges = next(candidate.ranges for candidate in self.world.pools if candidate.name == pool)
        return ranges[0].family

    def _request(self, client: Client, request: Allocate, behaviour: ClientBehaviour) -> None:
        """Sends a client's first request, and randomly schedules a duplicate, a disconnect or a release."""
        rng, timeline = self._rng, self.world.timeline
        number = self._send(client, request)
        if rng.random() < behaviour.repeat:
            self.counters["repeated"] += 1
            timeline.after(rng.choice((0.0, 0.001, 1.0)), self._repeat_request, client, request)
        if rng.random() < behaviour.vanish:
            timeline.after(rng.choice((0.0, 0.01, 0.3)), self._disconnect, client, number)
        elif rng.random() < behaviour.cross:
            timeline.after(rng.choice((0.0, 0.001, 0.1)), self._release_early, client)

    def _send(self, client: Client, request: Allocate) -> int:
        return self.world.ask(
            client.machine, request, lambda response: self._handle_response(client, request, response)
        )

    def _repeat_request(self, client: Client, request: Allocate) -> None:
        if not client.leaving and self._follow(client) and client.machine.running:
            self._send(client, request)

    def _disconnect(self, client: Client, number: int) -> None:
        """Simulates a runtime that kills the CNI plugin, and releases the pod's key a little later."""
        if client.leaving or client.size or not client.machine.running:
            return
        self.counters["vanished"] += 1
        self.world.cancel(client.machine, number)
        self.world.timeline.after(self._rng.uniform(0.0, 2.0), self.leave, client)

    def _release_early(self, client: Client) -> None:
        if not client.size and not client.leaving:
            self.counters["crossed"] += 1
            self.leave(client)

    def _handle_response(self, client: Client, request: Allocate, response: Response | None) -> None:
        """Records an allocation, retries after a temporary failure, or gives up after a permanent one."""
        self.counters.update(landmarks_of_response(request, response, self.world.pools))
        if isinstance(response, Allocated):
            if client.ttl_s and not client.size:
                self.world.timeline.after(client.ttl_s / RENEWALS, self._renew, client, request, client.ttl_s)
            client.allocated_at = self.world.now
            client.size = sum(assigned.range.size for assigned in response.allocation.client_addresses)
            client.identity = client.machine.identity
            if client.key not in self.active:  # the client has already left, but still got an allocation
                self.active[client.key] = client
                self._release(client)
        elif client.leaving or client.size:
            self._handle_failed_renewal(client, response)
        elif response is None or self._is_retryable(response):
            self.counters["retried"] += 1
            self.world.timeline.after(RETRY_S, self._retry, client, request)
        else:
            self.leave(client)

    def _handle_failed_renewal(self, client: Client, response: Response | None) -> None:
        """Handles a failed renewal, which can mean that the allocation was transferred or has expired."""
        if client.leaving or client.ttl_s is None or not isinstance(response, Refusal):
            return
        if response.reason is Reason.NOT_OWNER:
            client.tags.add(TRANSFERRED)
        elif response.reason in EXPIRED_REASONS:  # this includes the expired allocation of a sticky name
            self.leave(client)

    def _is_retryable(self, response: Response) -> bool:
        return isinstance(response, Refusal) and response.reason is Reason.NOT_READY

    def _retry(self, client: Client, request: Allocate) -> None:
        if client.leaving:
            return
        if self._follow(client) and client.machine.running:
            self._send(client, request)
        else:
            self.world.timeline.after(RETRY_S, self._retry, client, request)

    def _renew(self, client: Client, request: Allocate, ttl_s: int) -> None:
        """Renews an allocation periodically. The client gives up if it cannot find a transferred one."""
        if client.leaving or client.key not in self.active:
            return
        if self._follow(client) and client.machine.running:
            self.counters["renewed"] += 1
            self._send(client, request)
        elif self._is_lost(client):
            client.leaving = True
            self._forget(client)
            return
        self.world.timeline.after(ttl_s / RENEWALS, self._renew, client, request, ttl_s)

    def _is_lost(self, client: Client) -> bool:
        """Returns whether a client's temporary allocation has certainly expired, on any daemon."""
        return client.ttl_s is not None and self.world.now > client.allocated_at + GIVE_UP_TTLS * client.ttl_s

    # Departures

    def _release(self, client: Client) -> None:
        """Sends a client's release to the daemon that has its key, or retries later if that is impossible."""
        if client.key not in self.active:
            return
        if self._is_lost(client) and not self._follow(client):
            self._forget(client)
            return
        if not self._follow(client) or not client.machine.running:
            self.world.timeline.after(RETRY_S, self._release, client)
            return
        self.world.ask(
            client.machine,
            Release(key=client.key, network=client.network),
            lambda response: self._handle_release_response(client, response),
        )

    def _handle_release_response(self, client: Client, response: Response | None) -> None:
        if isinstance(response, Released):
            self.active.pop(client.key, None)
            client.size = 0
        else:
            if isinstance(response, Refusal) and response.reason is Reason.NOT_OWNER:
                client.tags.add(TRANSFERRED)
            self.world.timeline.after(RETRY_S, self._release, client)

    # Transferred allocations

    def drain(self, machine: Machine, *, evicts_daemon_sets: bool = False) -> None:
        """Evicts a machine's pods, except durable clients and DaemonSet pods, and sends no new ones there."""
        self.cordoned.add(machine.name)
        for client in [client for client in self.active.values() if client.machine is machine]:
            if not client.durable and (evicts_daemon_sets or not client.is_daemon_set):
                self.leave(client)

    def _follow(self, client: Client) -> bool:
        """
        Moves a client to the daemon that has its key, if the allocation was transferred.

        Returns False if the allocation was transferred but cannot be found yet, so that the client must wait.
        """
        departed = self.world.departed
        transferred = client.identity in departed or TRANSFERRED in client.tags
        if client.identity is None:
            transferred = any(peer.name == client.machine.name for peer in departed)
        # The daemon may have lost its disk, and its identity, during the transfer.
        identity_changed = client.identity is not None and client.identity != client.machine.identity
        if not client.durable or not (transferred or identity_changed):
            return True
        for machine in self.world.running():
            if self._has_key(machine, client.key):  # this may be the same machine with a new identity
                self.counters["followed"] += 1
                self.world.report_move(client.machine, client.key, machine)
                client.machine, client.identity = machine, machine.identity
                client.tags = client.tags - {TRANSFERRED} | {FOLLOWED}
                return True
        return client.identity is None or not transferred
