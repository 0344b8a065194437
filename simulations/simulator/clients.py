"""
Simulated clients: they request addresses, hold them and release them.

They also repeat requests, disconnect, release too early, and retry. A client stands for a pod and its
container runtime. Whatever happens to a request, the runtime finally releases what the pod may hold, and
after a reboot of the host it reports which pods are left.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import count
from random import Random

from ring.address import Family, Range
from simulations.simulator.machine import Machine
from simulations.simulator.policies import RequestOptions, drawn_wish, kind_for, told_by
from simulations.simulator.world import World
from weaveipam.core.protocol.name_pools import is_for_names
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
"""Exponent of two: size of the largest blocks that clients request; the smallest have two addresses."""
HANDED = "handed"
"""Tag of a client that was told that another daemon has its key."""
RETRY_S = 0.5
"""Seconds until a runtime retries a request that got no answer."""
NAMES_COUNT = 5
"""Number of names that clients with sticky addresses use."""
RENEWALS = 3
"""How often a client renews a temporary allocation within its TTL."""
OVER = 1.1
"""In TTLs: after this, an allocation that was not renewed has expired by any clock that does not jump."""
OVER_REASONS = {Reason.CONFLICT, Reason.EXHAUSTED, Reason.IN_USE, Reason.NO_SUCH_POOL}
"""Why a daemon may refuse to renew an expired allocation, as after a clock jump; its pool may be disabled."""
LOST = 3.0
"""In TTLs: after this, clients stop looking for a transferred allocation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Habits:
    """How clients behave; chances are per client."""

    adds_per_s: float = 0.0
    """New clients per second in the whole cluster; arrivals are independent (Poisson)."""
    hold_s: float = 10.0
    """Mean time for which clients hold an address; exponential."""
    repeat: float = 0.0
    """Sends its request twice, at once or later."""
    vanish: float = 0.0
    """Disconnects without waiting for the answer."""
    cross: float = 0.0
    """Releases before it has received the answer to its request."""
    durable: float = 0.0
    """Requests an allocation that survives a reboot of the host."""
    block: float = 0.0
    """Requests an aligned block of random size."""
    pair: float = 0.0
    """Requests an address of every pool, all or nothing."""
    wait_s: float = 8.0
    """How long requests may wait at the daemon."""
    ttl: float = 0.0
    """Requests a temporary allocation, and renews it."""
    ttl_s: int = 6
    """The TTL of temporary allocations."""
    lapse: float = 0.5
    """Share of these clients that stop renewing in the end, and release nothing."""
    choosy: float = 0.0
    """Requests what `policies.drawn_wish` returns, instead of any address of one pool."""
    sticky: float = 0.0
    """Uses one of a few names, and requests the address that the name had before."""


@dataclass(slots=True, eq=False)
class Client:
    """One pod and what it may hold."""

    machine: Machine
    key: str
    durable: bool
    pool: str
    network: str
    life: object = None
    """Identity of the daemon that allocated something to it."""
    size: int = 0
    """Number of addresses that it holds."""
    leaving: bool = False
    ttl_s: int | None = None
    """TTL of its requests; None: no limit."""
    lapses: bool = False
    """Whether it stops renewing in the end, instead of releasing."""
    heard_at: float = 0.0
    """When it last got an allocation, in virtual seconds."""
    tags: set[str] = field(default_factory=set)


class Clients:
    """All clients of a world."""

    def __init__(self, world: World, rng: Random) -> None:
        self.world = world
        self.counters: Counter[str] = Counter()
        """What clients did: `repeated`, `vanished`, `crossed`, `retried`, `renewed`, `lapsed`."""
        self.here: dict[str, Client] = {}
        """Clients that hold something, or may, by key; in order of arrival."""
        self.ttl_s_max = 0
        """The longest TTL that any client has requested; allocations without a limit do not count."""
        self.cordoned: set[str] = set()
        """Machines that get no new clients."""
        self.other_keys: list[str] = []
        """Keys that belong to no pod of these clients. Runtimes do not collect them."""
        self._rng = rng
        self._habits = Habits()
        self._at: tuple[str, ...] = ()
        self._generation = 0
        self._staying = False
        self._numbers = count(1)

    def load(self, habits: Habits, at: Sequence[str] = ()) -> None:
        """Let new clients arrive with these habits, at these machines or at any; a rate of 0 stops them."""
        self._habits, self._at = habits, tuple(at)
        self._generation += 1
        if habits.adds_per_s > 0:
            self._next(self._generation)

    def add(self, machine: Machine, habits: Habits, pool: str = "") -> Client:
        """Add a client at a machine whose daemon runs; it stays until it is told to leave."""
        rng = self._rng
        key = f"k{next(self._numbers)}"
        durable = rng.random() < habits.durable
        pools = {pool.name: pool for pool in self.open_pools()}
        pool = pool or rng.choice(list(pools))
        network = pools[pool].network if pool in pools else DEFAULT_NETWORK
        client = Client(machine, key, durable, pool, network)
        self.here[key] = client
        wants: tuple[Want, ...] = (Want(pools=(client.pool,), kind=kind_for(pools.get(pool))),)
        if rng.random() < habits.block:
            family = self._family(client.pool)
            length = family.bits - rng.randint(1, BLOCK_BITS_MAX)
            wants = (Want(family=family, pools=(client.pool,), prefix_length=length),)
        elif rng.random() < habits.pair:
            mine = [candidate for candidate in pools.values() if candidate.network == network]
            wants = tuple(Want(pools=(candidate.name,), kind=kind_for(candidate)) for candidate in mine)
        if self.world.layout.subnet_length:
            wants = (self._in_subnet(machine, pools[pool]),)
        wish = RequestOptions(network, wants)
        if habits.choosy and rng.random() < habits.choosy:
            wish = drawn_wish(tuple(pools.values()), rng)
        if habits.sticky and rng.random() < habits.sticky:
            wish = self._in_a_name(rng.randrange(NAMES_COUNT))
        if habits.ttl and rng.random() < habits.ttl:
            client.ttl_s, client.lapses = habits.ttl_s, rng.random() < habits.lapse
            self.ttl_s_max = max(self.ttl_s_max, habits.ttl_s)
        return self._first(client, wish, habits)

    def _in_subnet(self, machine: Machine, pool: Pool) -> Want:
        """Any address of a machine's own subnet; the first machine has the last subnet of the pool."""
        one = pool.ranges[0]
        size = 1 << (one.family.bits - self.world.layout.subnet_length)
        stop = one.range.stop - size * list(self.world.machines).index(machine.name)
        return Want(one.family, (pool.name,), within=(Range(stop - size, stop),))

    def _in_a_name(self, number: int) -> RequestOptions:
        """The request of a client that returns again and again; always the same for one number."""
        pools = self.open_pools()
        pool = pools[number % len(pools)]
        wants = (Want(pools=(pool.name,), kind=kind_for(pool)),)
        return RequestOptions(pool.network, wants, f"s{number}", sticky=True)

    def open_pools(self) -> list[Pool]:
        """Pools from which clients request addresses."""
        return [pool for pool in self.world.pools if not is_for_names(pool)]

    def forget_names(self) -> None:
        """Let an operator release the unused addresses that are kept for names."""
        for machine in self.world.running():
            shown = machine.show(GetAllocations())
            for allocation in shown.allocations if isinstance(shown, Allocations) else ():
                if allocation.waits:
                    self.counters["name-forgotten"] += 1
                    self.world.ask(
                        machine, Release(allocation.key, network=allocation.network), lambda _answer: None
                    )

    def release_inherited(self) -> bool:
        """
        Release the inherited allocations that no client has followed. Returns whether there were any.

        This hides nothing, because the checker `records` reports a release that finds a key which its client
        had released before.
        """
        self.follow()
        before = self.counters["inherited-released"]
        for machine in self.world.running():
            shown = machine.show(GetAllocations())
            for allocation in shown.allocations if isinstance(shown, Allocations) else ():
                client = self.here.get(allocation.key)
                is_used = allocation.cluster_wide or (client is not None and client.machine is machine)
                if KEPT_FROM_LABEL in dict(allocation.labels) and not is_used and machine.running:
                    self.counters["inherited-released"] += 1
                    release = Release(allocation.key, network=allocation.network)
                    self.world.ask(machine, release, lambda _answer: None)
        return self.counters["inherited-released"] > before

    def wish(self, machine: Machine, wish: RequestOptions) -> Client:
        """Add a client, as `add` does, with exactly this request."""
        client = Client(machine, f"k{next(self._numbers)}", durable=False, pool="", network=wish.network)
        self.here[client.key] = client
        return self._first(client, wish, Habits())

    def _first(self, client: Client, wish: RequestOptions, habits: Habits) -> Client:
        client.network = wish.network
        request = Allocate(
            client.key,
            wish.network,
            wish.wants,
            client.durable,
            wait_s=habits.wait_s,
            ttl_s=client.ttl_s,
            name=wish.name,
            sticky=wish.sticky,
            subject=wish.subject,
            routed=wish.routed,
            at=1 + int(self.world.timeline.now),
        )
        self._ask(client, request, habits)
        return client

    def stay(self) -> None:
        """Stop arrivals; clients that hold something keep it until they are told to leave."""
        self.load(Habits())
        self._staying = True

    def hold(self, client: Client, seconds: float) -> None:
        """Let a client leave after some time, unless all clients are to `stay` by then."""
        self.world.timeline.after(seconds, self._expire, client)

    def _expire(self, client: Client) -> None:
        if self._staying and client.size:
            return
        if client.ttl_s and client.size and client.lapses:
            self._lapse(client, client.ttl_s)
        else:
            self.leave(client)

    def follow(self) -> None:
        """Move every client to the daemon that has its key, as far as that can be seen now."""
        for client in self.here.values():
            is_missing = (client.size or client.durable) and not self._shows(client.machine, client.key)
            if is_missing and not self._may_have_expired(client):
                client.tags.add(HANDED)
            self._follow(client)

    def _may_have_expired(self, client: Client) -> bool:
        """Whether only an expiry explains a missing key, as after a clock jump. Its client renews it."""
        reports = client.machine.reports
        return bool(client.ttl_s and reports["lease-expired"] and not reports["space-bequeathed"])

    def _shows(self, machine: Machine, key: str) -> bool:
        """Whether a daemon shows an allocation for a key."""
        if machine.paused or not self.world.serving(machine):
            return False
        shown = machine.show(GetAllocations())
        return isinstance(shown, Allocations) and any(
            allocation.key == key for allocation in shown.allocations
        )

    def _lapse(self, client: Client, ttl_s: int) -> None:
        """Stop renewing the client's allocation, and forget the client once the allocation has expired."""
        if not client.leaving:
            client.leaving = True
            self.counters["lapsed"] += 1
            self.world.timeline.after(OVER * ttl_s, self._forget, client)

    def _forget(self, client: Client) -> None:
        self.here.pop(client.key, None)

    def leave(self, client: Client) -> None:
        """Release what the client may hold, and retry until that succeeds."""
        if client.leaving:
            return
        client.leaving = True
        self._release(client)

    def emptied(self, machine: Machine, *, for_good: bool = False) -> None:
        """The host lost power: its pods end; durable allocations end only if the host is lost for good."""
        for client in [client for client in self.here.values() if client.machine is machine]:
            handed = client.durable and HANDED in client.tags  # so it is at another machine now
            if not handed and (for_good or not client.durable):
                client.leaving = True
                del self.here[client.key]

    def rebooted(self, machine: Machine) -> None:
        """The host is up again and its daemon runs: the runtime reports which pods are left."""
        if not machine.running:
            self.world.timeline.after(RETRY_S, self.rebooted, machine)
            return
        for network in sorted({ring.network for ring in self.world.rings}):
            self._collect(machine, network)

    def _collect(self, machine: Machine, network: str) -> None:
        if not machine.running:
            self.world.timeline.after(RETRY_S, self._collect, machine, network)
            return
        # A runtime collects the allocations of its own pods. Durable ones are claims, and may have been
        # transferred.
        pods = (client.key for client in self.here.values() if client.machine is machine or client.durable)
        keep = (*pods, *self.other_keys)
        number = self.world.next_request()

        def heard(answered: object) -> None:
            refused = isinstance(getattr(answered, "response", None), Refusal)
            if answered is None or refused:
                self.world.timeline.after(RETRY_S, self._collect, machine, network)

        machine.ask(number, Collect("", keep, network), heard)

    # Arrivals

    def _next(self, generation: int) -> None:
        delay_s = self._rng.expovariate(self._habits.adds_per_s)
        self.world.timeline.after(delay_s, self._come, generation)

    def _come(self, generation: int) -> None:
        if generation != self._generation:
            return
        up = [host for host in self.world.running() if not self._at or host.name in self._at]
        up = [host for host in up if host.name not in self.cordoned]
        if up and self.open_pools():
            client = self.add(self._rng.choice(up), self._habits)
            self.hold(client, self._rng.expovariate(1 / self._habits.hold_s))
        self._next(generation)

    def _family(self, pool: str) -> Family:
        ranges = next(candidate.ranges for candidate in self.world.pools if candidate.name == pool)
        return ranges[0].family

    def _ask(self, client: Client, request: Allocate, habits: Habits) -> None:
        rng, timeline = self._rng, self.world.timeline
        number = self._put(client, request)
        if rng.random() < habits.repeat:
            self.counters["repeated"] += 1
            timeline.after(rng.choice((0.0, 0.001, 1.0)), self._again, client, request)
        if rng.random() < habits.vanish:
            timeline.after(rng.choice((0.0, 0.01, 0.3)), self._vanish, client, number)
        elif rng.random() < habits.cross:
            timeline.after(rng.choice((0.0, 0.001, 0.1)), self._cross, client)

    def _put(self, client: Client, request: Allocate) -> int:
        return self.world.ask(
            client.machine, request, lambda response: self._answered(client, request, response)
        )

    def _again(self, client: Client, request: Allocate) -> None:
        if not client.leaving and self._follow(client) and client.machine.running:
            self._put(client, request)

    def _vanish(self, client: Client, number: int) -> None:
        """The runtime kills its plugin; later it releases whatever the pod may hold."""
        if client.leaving or client.size or not client.machine.running:
            return
        self.counters["vanished"] += 1
        self.world.cancel(client.machine, number)
        self.world.timeline.after(self._rng.uniform(0.0, 2.0), self.leave, client)

    def _cross(self, client: Client) -> None:
        if not client.size and not client.leaving:
            self.counters["crossed"] += 1
            self.leave(client)

    def _answered(self, client: Client, request: Allocate, response: Response | None) -> None:
        self.counters.update(told_by(request, response, self.world.pools))
        if isinstance(response, Allocated):
            if client.ttl_s and not client.size:
                self.world.timeline.after(client.ttl_s / RENEWALS, self._renew, client, request, client.ttl_s)
            client.heard_at = self.world.now
            client.size = sum(assigned.range.size for assigned in response.allocation.given)
            client.life = client.machine.life
            if client.key not in self.here:  # the client had left, but gets an allocation all the same
                self.here[client.key] = client
                self._release(client)
        elif client.leaving or client.size:
            self._answered_late(client, response)
        elif response is None or self._worth_another(response):
            self.counters["retried"] += 1
            self.world.timeline.after(RETRY_S, self._retry, client, request)
        else:
            self.leave(client)

    def _answered_late(self, client: Client, response: Response | None) -> None:
        """A client that renews may learn that its allocation was transferred, or that none is left for it."""
        if client.leaving or client.ttl_s is None or not isinstance(response, Refusal):
            return
        if response.reason is Reason.NOT_OWNER:
            client.tags.add(HANDED)
        elif response.reason in OVER_REASONS:  # also the expired allocation of a name
            self.leave(client)

    def _worth_another(self, response: Response) -> bool:
        return isinstance(response, Refusal) and response.reason is Reason.NOT_READY

    def _retry(self, client: Client, request: Allocate) -> None:
        if client.leaving:
            return
        if self._follow(client) and client.machine.running:
            self._put(client, request)
        else:
            self.world.timeline.after(RETRY_S, self._retry, client, request)

    def _renew(self, client: Client, request: Allocate, ttl_s: int) -> None:
        """Renew in time; a client that cannot find its transferred allocation gives up."""
        if client.leaving or client.key not in self.here:
            return
        if self._follow(client) and client.machine.running:
            self.counters["renewed"] += 1
            self._put(client, request)
        elif self._is_lost(client):
            client.leaving = True
            self._forget(client)
            return
        self.world.timeline.after(ttl_s / RENEWALS, self._renew, client, request, ttl_s)

    def _is_lost(self, client: Client) -> bool:
        """Whether the client's temporary allocation has expired, wherever it was."""
        return client.ttl_s is not None and self.world.now > client.heard_at + LOST * client.ttl_s

    # Departures

    def _release(self, client: Client) -> None:
        if client.key not in self.here:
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
            lambda response: self._released(client, response),
        )

    def _released(self, client: Client, response: Response | None) -> None:
        if isinstance(response, Released):
            self.here.pop(client.key, None)
            client.size = 0
        else:
            if isinstance(response, Refusal) and response.reason is Reason.NOT_OWNER:
                client.tags.add(HANDED)
            self.world.timeline.after(RETRY_S, self._release, client)

    # Transferred allocations

    def drain(self, machine: Machine) -> None:
        """Remove the pods of a machine, and send no new ones there."""
        self.cordoned.add(machine.name)
        for client in [
            client for client in self.here.values() if client.machine is machine and not client.durable
        ]:
            self.leave(client)

    def _follow(self, client: Client) -> bool:
        """Whether the client is at the machine with its key; moves it there after a transfer, once it can."""
        departed = self.world.departed
        handed = client.life in departed or HANDED in client.tags
        if client.life is None:
            handed = any(peer.name == client.machine.name for peer in departed)
        # The daemon may have lost its disk, and its identity, during the transfer.
        ended = client.life is not None and client.life != client.machine.life
        if not client.durable or not (handed or ended):
            return True
        for machine in self.world.running():
            if self._shows(machine, client.key):  # perhaps the same one, with a new identity
                self.counters["followed"] += 1
                self.world.moved(client.machine, client.key, machine)
                client.machine, client.life = machine, machine.life
                client.tags.discard(HANDED)
                return True
        return client.life is None or not handed
