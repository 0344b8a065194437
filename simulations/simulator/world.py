"""
Many machines on one network in virtual time, and their observers.

The world knows where everything is and states facts about it; it decides nothing.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Address
from itertools import count
from random import Random

from ring.address import Range
from ring.ring import Peer
from simulations.simulator.facts import (
    Asked,
    Began,
    Changed,
    Changing,
    Departed,
    Down,
    Elected,
    Fact,
    Forgot,
    Given,
    Moved,
    Owns,
    Refused,
    Taken,
    Vanished,
)
from simulations.simulator.machine import Answered, Machine
from simulations.simulator.network import Network, Quality
from simulations.simulator.pools import rings_of
from simulations.simulator.timeline import Timeline
from simulations.simulator.trace import Trace
from simulations.simulator.views import addresses_of, free_for, owned_by, progress_of
from weaveipam.core.forming.other_daemons import NOT_TO_FORM, Init
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.protocol.codec import WIRE, Wire
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.keyring import KEYS_MAX, UNSEALED, KeyRing
from weaveipam.core.protocol.requests import Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Released, Want
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged
from weaveipam.core.protocol.requests.settings import SetKeyring, SetNodeLabels
from weaveipam.core.protocol.values import Endpoint, Pool, RingId
from weaveipam.core.settings import NodeSettings
from weaveipam.core.state.settings import AllocationSettings

PORT = 6783
FIRST_HOST = int(IPv4Address("172.16.0.1"))
ZONE_LABEL = "topology.kubernetes.io/zone"
WATCH_CLOSELY_MAX = 12
"""Up to this many machines, ownership and free space are checked with every change and request."""
SMALL_PAGES = 0.4
"""The share of runs with pages of two names. No run has enough names for pages of the real size."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Layout:
    """How the cluster is set up."""

    pools: tuple[Pool, ...]
    preset: str = "test"
    """Name of the preset of gossip and allocation settings."""
    probe_interval_s: float = 0.0
    """Seconds between two rounds of probes, instead of the preset's; 0: the preset's."""
    seeds: int = 3
    """Number of daemons that form the cluster; the others join."""
    consensus: bool = False
    """Whether instead all daemons form it by agreement, and are told only how many they are."""
    wire: Wire = WIRE
    """The wire format of the first release."""
    keyring: KeyRing = UNSEALED
    """The keys with which every daemon starts."""
    node_labels: tuple[tuple[tuple[str, str], ...], ...] = ()
    """Labels of the first daemon, of the second and so on, repeated if there are more; may be empty."""
    subnet_length: int = 0
    """Prefix length of each machine's own subnet, which its clients request; 0: they request none."""
    clocks_set: bool = False
    """Whether the wall clock of each new machine is right; else it is off by up to a day."""


Heard = Callable[[Response | None], None]
"""Called once with the answer to a request; None: there will be none."""


def _block_bits(want: Want) -> int:
    """Exponent of two: size of the requested block."""
    if want.prefix_length is None or want.family is None:
        return 0
    return want.family.bits - want.prefix_length


def _only_adds(change: ChangePool) -> bool:
    """As `Changing.only_adds`."""
    base, wanted = change.base, change.wanted
    if wanted is None or wanted.kind:
        return False
    return base is None or (
        replace(wanted, ranges=base.ranges) == base and {*base.ranges} <= {*wanted.ranges}
    )


class World:
    """Everything that is simulated."""

    def __init__(self, seed: str, layout: Layout, hear: Callable[[Fact], None]) -> None:
        self.timeline = Timeline()
        self.trace = Trace(lambda: self.timeline.now)
        self.trace.keyring = layout.keyring
        self.network = Network(self.timeline, Random(f"{seed}/network"), Quality())
        self.layout = layout
        self.keyring = layout.keyring
        """The keys for new machines."""
        self.rings = rings_of(layout.pools)
        """All rings that are observed."""
        self.pools = layout.pools
        """The existing pools, as daemons showed them last."""
        self.machines: dict[str, Machine] = {}
        self.hear = hear
        self.on_end: Callable[[Machine, str], None] = lambda _machine, _how: None
        """Called when a daemon is gone, with the reason."""
        self.on_ownership: Callable[[], None] = lambda: None
        """Called when any daemon's ring may have changed."""
        self.on_name_given: Callable[[Machine], None] = lambda _machine: None
        """Called when a daemon has answered a request for a sticky name."""
        self.on_name_granted: Callable[[Machine], None] = lambda _machine: None
        """Called when a daemon has begun to transfer a sticky name."""
        self.zones: dict[str, str] = {}
        """By machine, if it has one."""
        self._longest_commit_s = math.inf
        self.forgetful = False
        """Whether a daemon has lost its records."""
        self.departed: set[Peer] = set()
        """Identities that have left the cluster."""
        self.sure_part = 1.0
        """Share of a TTL that surely passes before the allocation expires, by any clock."""
        self.given_count = 0
        self.counters: Counter[str] = Counter()
        """Results of requests: `waited`, `rested-given`."""
        self.failures: dict[str, int] = {}
        """Requests for addresses that got none, by reason."""
        self._seed = seed
        self._requests = count(1)
        self._shown: dict[str, object] = {}
        self._elected: dict[str, object] = {}
        self._released: dict[tuple[RingId, Range], float] = {}
        """When addresses were last released."""
        self.gossip = GossipSettings.preset(layout.preset)
        if layout.probe_interval_s:
            self.gossip = replace(self.gossip, probe_interval_s=layout.probe_interval_s)
        self.allocation = AllocationSettings.preset(layout.preset)
        if Random(f"{seed}/pages").random() < SMALL_PAGES:
            self.allocation = replace(self.allocation, names_per_page=2)
        hear(Began(0.0, layout.pools))

    @property
    def now(self) -> float:
        """Virtual seconds since the beginning."""
        return self.timeline.now

    def running(self) -> list[Machine]:
        """Machines whose daemon runs and is not paused, in the order in which they were added."""
        return [machine for machine in self.machines.values() if machine.running and not machine.paused]

    def serving(self, machine: Machine) -> bool:
        """Whether its daemon answers clients: it shows something, and what it shows is on its disk."""
        return machine.idle and not machine.paused

    # Machines

    def found(self, names: Sequence[str]) -> list[Machine]:
        """The machines that form the cluster according to `Layout`; none is started."""
        endpoints = {name: self._endpoint(number) for number, name in enumerate(names)}
        if self.layout.consensus:
            join, agreed = tuple(endpoints.values()), Init(consensus=len(names))
            return [self._add(name, endpoints[name], join, agreed) for name in names]
        seeds = tuple(names[: self.layout.seeds])
        join, listed = tuple(endpoints[name] for name in seeds), Init(tuple(sorted(seeds)))
        return [
            self._add(name, endpoints[name], join, listed if name in seeds else NOT_TO_FORM) for name in names
        ]

    def add(self, name: str, join: Sequence[str]) -> Machine:
        """Add a machine, without starting it, whose daemon joins by these."""
        endpoints = tuple(self.machines[name].settings.endpoint for name in join)
        return self._add(name, self._endpoint(len(self.machines)), endpoints, NOT_TO_FORM)

    def _endpoint(self, number: int) -> Endpoint:
        return Endpoint(str(IPv4Address(FIRST_HOST + number)), PORT)

    def _add(self, name: str, endpoint: Endpoint, join: tuple[Endpoint, ...], init: Init) -> Machine:
        settings = NodeSettings(
            endpoint=endpoint,
            join=tuple(peer for peer in join if peer != endpoint),
            seeds=init.seeds,
            consensus=init.consensus,
            pools=self.layout.pools if init != NOT_TO_FORM else (),
            gossip=self.gossip,
            allocation=self._allocation(len(self.machines)),
            wire=self.layout.wire,
            keyring=self.keyring,
        )
        machine = Machine(name, settings, self.timeline, self.network, self.trace, f"{self._seed}/{name}")
        if self.layout.clocks_set:
            machine.clock.set_wall(self.timeline.now - machine.clock.read())
        return self._watched(machine)

    def _allocation(self, number: int) -> AllocationSettings:
        labels = self.layout.node_labels
        return (
            replace(self.allocation, node_labels=labels[number % len(labels)]) if labels else self.allocation
        )

    def _watched(self, machine: Machine) -> Machine:
        machine.on_ownership = self._owns
        machine.on_end = self._ended
        machine.on_left = self._left
        machine.on_report = self._reported
        machine.measure = self._measure
        machine.disk.longest_s = self._longest_commit_s
        self.machines[machine.name] = machine
        return machine

    def limit_commits(self, seconds: float) -> None:
        """From now on no disk takes longer for a commit, including those of later machines."""
        self._longest_commit_s = seconds
        for machine in self.machines.values():
            machine.disk.longest_s = seconds

    def clone(self, machine: Machine, name: str) -> Machine:
        """Add a host, without starting it, with a copy of this one's disk, and so with its daemon's name."""
        endpoint = self._endpoint(len(self.machines))
        settings = replace(machine.settings, endpoint=endpoint)
        copied = self._watched(
            Machine(name, settings, self.timeline, self.network, self.trace, f"{self._seed}/{name}")
        )
        copied.disk = machine.disk.copy(Random(f"{self._seed}/{name}/disk"))
        return copied

    def set_keys(self, machine: Machine, ring: KeyRing) -> None:
        """Give a machine's daemon another key ring, now if it runs, and at later starts."""
        machine.settings = replace(machine.settings, keyring=ring)
        known = self.trace.keyring.keys
        fresh = [key for key in ring.keys if key not in known]
        self.trace.keyring = KeyRing((*fresh, *known)[:KEYS_MAX])
        if machine.running:
            machine.ask(self.next_request(), SetKeyring(ring), lambda _answered: None)

    def set_zone(self, machine: Machine, zone: str) -> None:
        """Give the Node of a machine the label of a zone. Its daemon knows it now, and at later starts."""
        self.zones[machine.name] = zone
        labels = ((ZONE_LABEL, zone),)
        allocation = replace(machine.settings.allocation, object_labels=labels)
        machine.settings = replace(machine.settings, allocation=allocation)
        if machine.running:
            machine.ask(self.next_request(), SetNodeLabels(labels), lambda _answered: None)

    def _ended(self, machine: Machine, how: str) -> None:
        self._shown.pop(machine.name, None)
        self.hear(Down(self.now, machine.name))
        self.on_end(machine, how)

    def _left(self, machine: Machine) -> None:
        if machine.life not in self.departed:
            self.departed.add(machine.life)
            self.hear(Departed(self.now, machine.name, machine.life))

    def _reported(self, machine: Machine, report: Report) -> None:
        if report.event == "next-life":  # the new identity shows nothing until it serves
            self._shown.pop(machine.name, None)
            self.hear(Owns(self.now, machine.name, machine.life, {}, 0, {}))
        if report.event == "name-moved":
            self.on_name_granted(machine)

    def _owns(self, machine: Machine) -> None:
        """State the ranges that a daemon shows as its own, and its electors, if they have changed."""
        self.on_ownership()
        if len(self.machines) > WATCH_CLOSELY_MAX or not self.serving(machine):
            return
        name, life, progress = machine.name, machine.life, progress_of(machine)
        if progress is None:
            return
        if self._elected.get(name) != (life, progress.number):
            self._elected[name] = life, progress.number
            self.hear(Elected(self.now, name, life, progress.number, progress.electors))
        runs = owned_by(machine, self.rings)
        if runs is None:
            return
        generations = {(ring, run.range): run.token.generation for ring in runs for run in runs[ring]}
        if self._shown.get(name) != (generations, progress.number):
            self._shown[name] = generations, progress.number
            ranges = {ring: tuple(run.range for run in runs[ring]) for ring in runs}
            self.hear(Owns(self.now, name, life, ranges, progress.number, generations))

    def _measure(self, machine: Machine, request: Request) -> int | None:
        if not isinstance(request, Allocate) or len(self.machines) > WATCH_CLOSELY_MAX:
            return None
        return free_for(machine, request)

    # Clients

    def ask(self, machine: Machine, request: Allocate | Release, then: Heard) -> int:
        """Send a client's request to a running daemon and state the facts of it; returns its number."""
        number = self.next_request()
        key = request.key or ""
        give = isinstance(request, Allocate)
        durable, size, wish = False, 1, None
        if isinstance(request, Allocate):
            durable, wish = request.durable, request
            size = max((1 << _block_bits(want) for want in request.wants), default=1)
        labels = machine.settings.allocation.node_labels
        asked = Asked(self.now, number, machine.name, machine.life, key, give, durable, size, wish, labels)
        self.hear(replace(asked, network=request.network))

        def heard(answered: Answered | None) -> None:
            self._answered(number, give, answered, then)
            if wish is not None and wish.sticky and answered and isinstance(answered.response, Allocated):
                self.on_name_given(machine)

        machine.ask(number, request, heard)
        return number

    def change(self, machine: Machine, request: ChangePool, then: Heard) -> None:
        """Send an operator's change of a pool to a running daemon and state the facts of it."""
        number = self.next_request()
        is_repeat = request.base == request.wanted
        self.hear(Changing(self.now, number, request.name, request.wanted, _only_adds(request), is_repeat))

        def heard(answered: Answered | None) -> None:
            match None if answered is None else answered.response:
                case PoolChanged(pool):
                    self.hear(Changed(self.now, number, pool))
                case Refusal(reason, detail):
                    self.hear(Refused(self.now, number, str(reason), detail))
                case _:
                    self.hear(Vanished(self.now, number))
            then(None if answered is None else answered.response)

        machine.ask(number, request, heard)

    def moved(self, machine: Machine, key: str, to: Machine) -> None:
        """State that a key's allocation has moved from one machine to another."""
        self.hear(Moved(self.now, machine.name, key, to.name))

    def next_request(self) -> int:
        """A number that no earlier request has had."""
        return next(self._requests)

    def cancel(self, machine: Machine, number: int) -> None:
        """Disconnect the client of a request."""
        machine.cancel(number)
        self.hear(Vanished(self.now, number))

    def forgot(self, machine: Machine, *, older: bool = False, apart: bool = False, cause: str = "") -> None:
        """State that a machine's disk was lost, or restored to an earlier time; see `Forgot`."""
        self.forgetful = True
        self.hear(Forgot(self.now, machine.name, older, apart, cause))

    def _answered(self, number: int, give: bool, answered: Answered | None, then: Heard) -> None:
        now = self.now
        if answered is None:
            self.hear(Vanished(now, number))
            self._count_failure("no-answer", give)
            then(None)
            return
        match answered.response:
            case Allocated(allocation):
                self.given_count += 1
                self.counters["waited"] += not answered.immediate
                addresses = addresses_of(allocation)
                if answered.free_before == 0:
                    self._count_early(addresses)
                held_s = None if allocation.ttl_s is None else self.sure_part * allocation.ttl_s
                free_before = answered.free_before
                self.hear(Given(now, number, addresses, answered.immediate, free_before, held_s))
            case Released(allocations):
                taken = tuple(address for allocation in allocations for address in addresses_of(allocation))
                self._released.update(dict.fromkeys(taken, now))
                self.hear(Taken(now, number, taken))
            case Refusal(reason, detail):
                self.hear(Refused(now, number, str(reason), detail, answered.free_before))
                self._count_failure(str(reason), give)
        then(answered.response)

    def _count_early(self, addresses: Sequence[tuple[RingId, Range]]) -> None:
        """Count an answer that allocates addresses before their cooldown has ended."""
        rested_s = [self.now - self._released.get(address, -math.inf) for address in addresses]
        self.counters["rested-given"] += any(seconds < self.allocation.cooldown_s / 2 for seconds in rested_s)

    def _count_failure(self, reason: str, give: bool) -> None:
        if give:
            self.failures[reason] = self.failures.get(reason, 0) + 1
