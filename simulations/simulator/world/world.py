"""
The simulated world: a set of machines that share one network and one virtual timeline.

The world creates the machines and passes client requests to their daemons. It reports what happens to the
checkers as facts (see `facts`), but it makes no decisions: faults, clients and scenarios determine what
happens.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Address
from itertools import count
from random import Random

from ring.address import Family, Range
from ring.ring import Peer
from simulations.simulator.facts import (
    Abandoned,
    DaemonExited,
    Departed,
    ElectorsReport,
    Fact,
    KeyAllocated,
    KeyReleased,
    KeyRequested,
    Moved,
    OwnershipReport,
    PoolChangeConfirmed,
    PoolChangeRequested,
    RecordsLost,
    RecordsRecalled,
    Refused,
    RunStarted,
)
from simulations.simulator.pools import rings_of
from simulations.simulator.world.machine import Machine, RequestResult, Restore
from simulations.simulator.world.network import Network, Quality
from simulations.simulator.world.timeline import Timeline
from simulations.simulator.world.trace import Trace
from simulations.simulator.world.views import addresses_of, count_free_addresses, owned_by, progress_of
from weaveipam.core.forming.other_daemons import JOIN_ONLY, Init
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.node.node import Node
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
FULL_CHECKS_MAX = 12
"""The largest cluster in which ownership is checked after every change, and free space on every request."""
SMALL_PAGES_CHANCE = 0.4
"""
The probability that daemons exchange sticky names in pages of two.

No run has enough names to fill a page of the real size, so paging would otherwise go untested.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Layout:
    """The initial configuration of a simulated cluster."""

    pools: tuple[Pool, ...]
    preset: str = "test"
    """The name of the preset for the gossip and allocation settings."""
    probe_interval_s: float = 0.0
    """Seconds between two probe rounds, or 0 to use the preset's interval."""
    seeds: int = 3
    """The number of seeds, which form the cluster. The other daemons join it."""
    consensus: bool = False
    """
    Whether all daemons form the cluster by consensus, knowing only their number, instead of using seeds.
    """
    keyring: KeyRing = UNSEALED
    """The encryption keys with which every daemon starts."""
    node_labels: tuple[tuple[tuple[str, str], ...], ...] = ()
    """The label sets that are assigned to the machines in turn. Empty if the nodes have no labels."""
    subnet_length: int = 0
    """The prefix length of the per-machine subnet from which clients request addresses, or 0 for none."""
    clocks_set: bool = False
    """Whether the wall clocks of new machines are correct. Otherwise they are off by up to about a day."""


ResponseCallback = Callable[[Response | None], None]
"""A callback that is called once, with the response to a request or with None if there will be none."""


def _block_bits(want: Want) -> int:
    """Returns the base-2 logarithm of the size of the requested block."""
    if want.prefix_length is None or want.family is None:
        return 0
    return want.family.bits - want.prefix_length


def _only_adds(change: ChangePool) -> bool:
    """Returns whether a change only creates a pool that is not nested, or only adds ranges to such a pool."""
    base, wanted = change.base, change.wanted
    if wanted is None or wanted.kind:
        return False
    return base is None or (
        replace(wanted, ranges=base.ranges) == base and {*base.ranges} <= {*wanted.ranges}
    )


class World:
    """
    The machines, network and timeline of one run.

    The random generators of the network and the machines are derived from `seed`. The callback `emit` passes
    a fact to the checkers. It is also an attribute, through which other modules report their facts.
    """

    restore: Restore = staticmethod(Node.restore)
    """Creates the nodes of new machines."""

    def __init__(self, seed: str, layout: Layout, emit: Callable[[Fact], None]) -> None:
        self.timeline = Timeline()
        self.trace = Trace(lambda: self.timeline.now)
        self.trace.keyring = layout.keyring
        self.network = Network(self.timeline, Random(f"{seed}/network"), Quality())
        self.layout = layout
        self.keyring = layout.keyring
        """The encryption keys with which new machines start."""
        self.rings = rings_of(layout.pools)
        """The IDs of the rings that are observed."""
        self.pools = layout.pools
        """The pools that existed when the daemons were last observed."""
        self.machines: dict[str, Machine] = {}
        self.emit = emit
        self.on_end: Callable[[Machine, str], None] = lambda _machine, _reason: None
        """Called with the machine and the reason when a daemon's process exits."""
        self.on_ownership: Callable[[], None] = lambda: None
        """Called when any daemon's ring may have changed."""
        self.on_name_allocated: Callable[[Machine], None] = lambda _machine: None
        """Called when a daemon has served a request for a sticky name."""
        self.on_name_granted: Callable[[Machine], None] = lambda _machine: None
        """Called when a daemon has begun to transfer a sticky name."""
        self.zones: dict[str, str] = {}
        """The zone of each machine that has one, by machine name."""
        self._longest_commit_s = math.inf
        self.has_lost_records = False
        """Whether any daemon has lost stored records, because its disk was lost or rolled back."""
        self.departed: set[Peer] = set()
        """The identities that have left the cluster."""
        self.guaranteed_ttl_fraction = 1.0
        """The fraction of a TTL for which an allocation is guaranteed to last, however the clocks behave."""
        self.allocation_count = 0
        """The number of successful allocation requests."""
        self.counters: Counter[str] = Counter()
        """
        The number of allocations that had to wait (`waited`), or reused a cooling address (`rested-given`).
        """
        self.failures: dict[str, int] = {}
        """The number of failed allocation requests, by reason."""
        self._seed = seed
        self._request_numbers = count(1)
        # For each machine, the owned ranges and the decision number that were last reported to the checkers.
        self._reported_ranges: dict[str, object] = {}
        # The identity and the decision number for which each machine's electors were last reported.
        self._reported_electors: dict[str, object] = {}
        # The time of the latest release of each range of addresses.
        self._released_at: dict[tuple[RingId, Range], float] = {}
        # For each machine, the gateways that its clients have specified.
        self._gateways: dict[str, set[tuple[Family, int]]] = {}
        gossip = GossipSettings.preset(layout.preset)
        self.gossip = replace(gossip, probe_interval_s=layout.probe_interval_s or gossip.probe_interval_s)
        # A run starts without any cluster, so its seeds listen for one only after `RecordStage.reinstall`.
        self.allocation = replace(AllocationSettings.preset(layout.preset), seeds_listen_s=0.0)
        self.has_small_pages = Random(f"{seed}/pages").random() < SMALL_PAGES_CHANCE
        """Whether name records travel in tiny pages, so that a few records already need several pages."""
        if self.has_small_pages:
            self.allocation = replace(self.allocation, names_per_page=2)
        emit(RunStarted(0.0, layout.pools))

    @property
    def now(self) -> float:
        """Virtual seconds since the start of the run."""
        return self.timeline.now

    def running(self) -> list[Machine]:
        """Returns the machines whose daemons are running and not paused, in order of creation."""
        return [machine for machine in self.machines.values() if machine.running and not machine.paused]

    def serving(self, machine: Machine) -> bool:
        """Returns whether a daemon can be queried: it is not paused, and its state is committed."""
        return machine.idle and not machine.paused

    # Machines

    def add_founders(self, names: Sequence[str]) -> list[Machine]:
        """Creates the machines that form the cluster, as the layout specifies, without starting them."""
        endpoints = {name: self._endpoint(number) for number, name in enumerate(names)}
        if self.layout.consensus:
            join, by_consensus = tuple(endpoints.values()), Init(consensus=len(names))
            return [self._add(name, endpoints[name], join, by_consensus) for name in names]
        seeds = tuple(names[: self.layout.seeds])
        join, by_seeds = tuple(endpoints[name] for name in seeds), Init(tuple(sorted(seeds)))
        return [
            self._add(name, endpoints[name], join, by_seeds if name in seeds else JOIN_ONLY) for name in names
        ]

    def add(self, name: str, join: Sequence[str]) -> Machine:
        """Creates a machine whose daemon will join through the machines in `join`, without starting it."""
        endpoints = tuple(self.machines[name].settings.endpoint for name in join)
        return self._add(name, self._endpoint(len(self.machines)), endpoints, JOIN_ONLY)

    def _endpoint(self, number: int) -> Endpoint:
        return Endpoint(str(IPv4Address(FIRST_HOST + number)), PORT)

    def _add(self, name: str, endpoint: Endpoint, join: tuple[Endpoint, ...], init: Init) -> Machine:
        settings = NodeSettings(
            endpoint=endpoint,
            join=tuple(peer for peer in join if peer != endpoint),
            seeds=init.seeds,
            consensus=init.consensus,
            pools=self.layout.pools if init != JOIN_ONLY else (),
            gossip=self.gossip,
            allocation=self._allocation_settings(len(self.machines)),
            keyring=self.keyring,
        )
        seed = f"{self._seed}/{name}"
        machine = Machine(name, settings, self.timeline, self.network, self.trace, seed, self.restore)
        if self.layout.clocks_set:
            machine.clock.set_wall(self.timeline.now - machine.clock.read())
        return self._register(machine)

    def _allocation_settings(self, number: int) -> AllocationSettings:
        labels = self.layout.node_labels
        return (
            replace(self.allocation, node_labels=labels[number % len(labels)]) if labels else self.allocation
        )

    def _register(self, machine: Machine) -> Machine:
        machine.on_ownership = self._report_ownership
        machine.on_end = self._on_exit
        machine.on_left = self._on_left
        machine.on_report = self._on_report
        machine.measure = self._measure
        machine.disk.longest_s = self._longest_commit_s
        self.machines[machine.name] = machine
        return machine

    def limit_commits(self, seconds: float) -> None:
        """Limits the duration of all future commits, including those on machines that are added later."""
        self._longest_commit_s = seconds
        for machine in self.machines.values():
            machine.disk.longest_s = seconds

    def clone(self, machine: Machine, name: str) -> Machine:
        """Creates a machine with a copy of `machine`'s disk, and thus its identity, without starting it."""
        endpoint = self._endpoint(len(self.machines))
        settings = replace(machine.settings, endpoint=endpoint)
        copied = Machine(name, settings, self.timeline, self.network, self.trace, f"{self._seed}/{name}")
        copied.disk = machine.disk.copy(Random(f"{self._seed}/{name}/disk"))
        return self._register(copied)

    def set_keys(self, machine: Machine, ring: KeyRing) -> None:
        """Sets a daemon's encryption keys, both for the running process and for later starts."""
        machine.settings = replace(machine.settings, keyring=ring)
        known_keys = self.trace.keyring.keys
        new_keys = [key for key in ring.keys if key not in known_keys]
        self.trace.keyring = KeyRing((*new_keys, *known_keys)[:KEYS_MAX])
        if machine.running:
            machine.ask(self.next_request(), SetKeyring(ring), lambda _result: None)

    def set_zone(self, machine: Machine, zone: str) -> None:
        """Sets the zone label of a machine's Node, both for the running daemon and for later starts."""
        self.zones[machine.name] = zone
        labels = ((ZONE_LABEL, zone),)
        allocation = replace(machine.settings.allocation, object_labels=labels)
        machine.settings = replace(machine.settings, allocation=allocation)
        if machine.running:
            machine.ask(self.next_request(), SetNodeLabels(labels), lambda _result: None)

    def _on_exit(self, machine: Machine, reason: str) -> None:
        self._reported_ranges.pop(machine.name, None)
        self.emit(DaemonExited(self.now, machine.name))
        self.on_end(machine, reason)

    def _on_left(self, machine: Machine) -> None:
        if machine.identity not in self.departed:
            self.departed.add(machine.identity)
            self.emit(Departed(self.now, machine.name, machine.identity))

    def _on_report(self, machine: Machine, report: Report) -> None:
        if report.event == "next-life":  # the new identity reports no ranges until it is ready
            self._reported_ranges.pop(machine.name, None)
            self.emit(OwnershipReport(self.now, machine.name, machine.identity, {}, 0, {}))
        if report.event == "records-recalled":
            self.emit(RecordsRecalled(self.now, machine.name, machine.identity))
        if report.event == "name-moved":
            self.on_name_granted(machine)

    def _report_ownership(self, machine: Machine) -> None:
        """Reports a daemon's owned ranges and its electors to the checkers, if they have changed."""
        self.on_ownership()
        if len(self.machines) > FULL_CHECKS_MAX or not self.serving(machine):
            return
        name, identity, progress = machine.name, machine.identity, progress_of(machine)
        if progress is None:
            return
        if self._reported_electors.get(name) != (identity, progress.number):
            self._reported_electors[name] = identity, progress.number
            self.emit(ElectorsReport(self.now, name, identity, progress.number, progress.electors))
        runs = owned_by(machine, self.rings)
        if runs is None:
            return
        generations = {(ring, run.range): run.token.generation for ring in runs for run in runs[ring]}
        if self._reported_ranges.get(name) != (generations, progress.number):
            self._reported_ranges[name] = generations, progress.number
            ranges = {ring: tuple(run.range for run in runs[ring]) for ring in runs}
            self.emit(OwnershipReport(self.now, name, identity, ranges, progress.number, generations))

    def _measure(self, machine: Machine, request: Request) -> int | None:
        if not isinstance(request, Allocate) or len(self.machines) > FULL_CHECKS_MAX:
            return None
        # A gateway counts as free until it is reserved, which can be long after the request that named it.
        gateways = self._gateways.setdefault(machine.name, set())
        gateways.update(request.gateways.named)
        free = count_free_addresses(machine, request)
        return free and max(0, free - len(gateways))

    # Clients

    def ask(self, machine: Machine, request: Allocate | Release, callback: ResponseCallback) -> int:
        """
        Sends a client request to a daemon, and returns the request number. It fails if the daemon is down.

        The request and its result are also reported to the checkers.
        """
        number = self.next_request()
        key = request.key or ""
        is_allocation = isinstance(request, Allocate)
        durable, size, allocate_request = False, 1, None
        if isinstance(request, Allocate):
            durable, allocate_request = request.durable, request
            size = max((1 << _block_bits(want) for want in request.wants), default=1)
        labels = machine.settings.allocation.node_labels
        asked = KeyRequested(
            self.now,
            number,
            machine.name,
            machine.identity,
            key,
            is_allocation,
            durable,
            size,
            allocate_request,
            labels,
        )
        self.emit(replace(asked, network=request.network))

        def on_result(result: RequestResult | None) -> None:
            self._report_result(number, is_allocation, result, callback)
            if (
                allocate_request is not None
                and allocate_request.sticky
                and result
                and isinstance(result.response, Allocated)
            ):
                self.on_name_allocated(machine)

        if machine.running:
            machine.ask(number, request, on_result)
        else:
            on_result(None)
        return number

    def change(self, machine: Machine, request: ChangePool, callback: ResponseCallback) -> None:
        """Sends a pool change to a running daemon, and reports the request and its result to the checkers."""
        number = self.next_request()
        is_repeat = request.base == request.wanted
        self.emit(
            PoolChangeRequested(
                self.now, number, request.name, request.wanted, _only_adds(request), is_repeat
            )
        )

        def on_result(result: RequestResult | None) -> None:
            match None if result is None else result.response:
                case PoolChanged(pool):
                    self.emit(PoolChangeConfirmed(self.now, number, pool))
                case Refusal(reason, detail):
                    self.emit(Refused(self.now, number, str(reason), detail))
                case _:
                    self.emit(Abandoned(self.now, number))
            callback(None if result is None else result.response)

        machine.ask(number, request, on_result)

    def report_move(self, machine: Machine, key: str, to: Machine) -> None:
        """Reports to the checkers that a key's allocation has moved from one machine to another."""
        self.emit(Moved(self.now, machine.name, key, to.name))

    def next_request(self) -> int:
        """Returns a request number that is unique in the run."""
        return next(self._request_numbers)

    def cancel(self, machine: Machine, number: int) -> None:
        """Disconnects the client that is waiting for a request."""
        machine.cancel(number)
        self.emit(Abandoned(self.now, number, by_client=True))

    def report_lost_records(
        self,
        machine: Machine,
        *,
        older: bool = False,
        isolated: bool = False,
        cause: str = "",
        calm_at: float | None = None,
    ) -> None:
        """Reports to the checkers that a disk was lost or rolled back. See `RecordsLost` for details."""
        self.has_lost_records = True
        self.emit(RecordsLost(self.now, machine.name, older, isolated, cause, calm_at))

    def _report_result(
        self, number: int, is_allocation: bool, result: RequestResult | None, callback: ResponseCallback
    ) -> None:
        now = self.now
        if result is None:
            self.emit(Abandoned(now, number))
            self._count_failure("no-answer", is_allocation)
            callback(None)
            return
        match result.response:
            case Allocated(allocation):
                self.allocation_count += 1
                self.counters["waited"] += not result.immediate
                addresses = addresses_of(allocation)
                if result.free_before == 0:
                    self._count_early_reuse(addresses)
                guaranteed_s = (
                    None if allocation.ttl_s is None else self.guaranteed_ttl_fraction * allocation.ttl_s
                )
                free_before = result.free_before
                self.emit(KeyAllocated(now, number, addresses, result.immediate, free_before, guaranteed_s))
            case Released(allocations):
                released = tuple(
                    address for allocation in allocations for address in addresses_of(allocation)
                )
                self._released_at.update(dict.fromkeys(released, now))
                self.emit(KeyReleased(now, number, released))
            case Refusal(reason, detail):
                self.emit(Refused(now, number, str(reason), detail, result.free_before))
                self._count_failure(str(reason), is_allocation)
        callback(result.response)

    def _count_early_reuse(self, addresses: Sequence[tuple[RingId, Range]]) -> None:
        """Counts an allocation that reuses an address during the first half of its cooldown."""
        cooled_s = [self.now - self._released_at.get(address, -math.inf) for address in addresses]
        self.counters["rested-given"] += any(seconds < self.allocation.cooldown_s / 2 for seconds in cooled_s)

    def _count_failure(self, reason: str, is_allocation: bool) -> None:
        if is_allocation:
            self.failures[reason] = self.failures.get(reason, 0) + 1
