"""
A daemon's rings, free space and allocations, together with the writes that persist them.

All changes to these three go through `LocalState`, so that they are consistent whenever a method returns.
Each address that this daemon owns and could assign is either free, cooling (recently released) or allocated.
There are four exceptions:

- *Foreign* addresses are allocated here, but owned by another daemon.
- *Lent* addresses are owned here, but allocated on another daemon.
- *Awaited* addresses belong to this daemon according to gossip, but the *grant* (the message that transfers
  them) has not arrived yet. Once it has, they are *received*.
- *Withheld* addresses are not free, because a pending decision may remove them from their pool.

Other terms used below:

- A *run* is an entry of a ring: a range with its owner, its author, and a version called a *token*.
- A *slice* is the part of a pool in one address family, and a *span* is a set of ranges in one ring.
- A *name address* is a hidden address that stands for a sticky name (see `sticky_names`).
- The *genesis* is the configuration with which the cluster was formed, and its *seeds* are the first members.
"""

from __future__ import annotations

import math
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

from ring.address import Family, Range, meeting, subtract, union
from ring.changes import divide, grant, may_move_name
from ring.ring import Peer, Ring, Run
from weaveipam.core.protocol.codec import digest_key
from weaveipam.core.protocol.decisions import NameRecord, RingRanges, differences
from weaveipam.core.protocol.effects import Durability, Persist, Publish, Step
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.voting import AddressUse
from weaveipam.core.protocol.records import (
    Cooled,
    Cooling,
    Departing,
    LastResortRange,
    Leased,
    Lent,
    Owned,
    Record,
    RecordKey,
)
from weaveipam.core.protocol.requests.conflicts import ReportPodMismatches
from weaveipam.core.protocol.requests.history import Ending, labels_after_repeat
from weaveipam.core.protocol.values import (
    NAMES,
    Allocation,
    Assigned,
    ClusterGenesis,
    Pool,
    RingId,
    RingRuns,
    by_ring,
)
from weaveipam.core.state.allocation_table import AllocationTable, durability_of, ranges_in_ring
from weaveipam.core.state.changes import Changes
from weaveipam.core.state.coalescer import RUNS_MAX, Coalescer
from weaveipam.core.state.cooldown import CooldownRecords
from weaveipam.core.state.cordons import Cordons
from weaveipam.core.state.extent import changed_ranges, merge_spans
from weaveipam.core.state.foreign import ForeignAllocations, LentAddresses, is_owned_here, report_lost
from weaveipam.core.state.grants import Grants
from weaveipam.core.state.inspections import Inspections
from weaveipam.core.state.last_resort import LastResort, needs_quarantine
from weaveipam.core.state.lost_names import LostNames
from weaveipam.core.state.membership_view import Advise, no_advice
from weaveipam.core.state.name_store import NameStore, Place
from weaveipam.core.state.node_blocks import unclaimed_ranges
from weaveipam.core.state.pools import Pools, PoolSlice
from weaveipam.core.state.readiness import Readiness
from weaveipam.core.state.replicas import as_claimed, is_durable_record, record_place
from weaveipam.core.state.reuse_order import ReuseOrder
from weaveipam.core.state.rings import RingChange, Rings, combine
from weaveipam.core.state.service_guard import ServiceGuard
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.state.trust import TrustFilter

PUBLISH_S = 0.2
"""The shortest interval between two messages about the tokens that releases have raised."""


class LocalState:
    """
    The rings, pools and allocations of one daemon.

    Methods that change the state return the writes that persist the change. Cooldowns and last-resort
    addresses are the exceptions: `take_pending_writes` returns their writes after each input to the node.
    """

    def __init__(self, me: Peer, settings: AllocationSettings, advise: Advise = no_advice) -> None:
        self.me = me
        self.changes = Changes()
        self.settings = settings
        self.readiness = Readiness()
        self.pools = Pools((), settings.cooldown_s)
        self.rings = Rings(me, b"")
        self.allocations = AllocationTable()
        self.grants = Grants(settings)
        """The grants that this daemon has sent, and that their receivers have not acknowledged yet."""
        self.loans = LentAddresses()
        """The addresses that this daemon owns, but that are in use on other daemons and so are not free."""
        self.foreign = ForeignAllocations(me, self.allocations)
        self.service_guard = ServiceGuard(self.allocations, is_enabled=settings.guards_service_pools)
        self.names = NameStore()
        """The records of the names that are in use in the cluster, if this daemon is an elector."""
        self.lost_names = LostNames()
        self.departing: dict[Peer, int] = {}
        """Maps each member that is leaving to the number of its attempt. Persisted as `Departing` records."""
        self.cordons = Cordons(settings)
        self.inspections = Inspections()
        self.vanished = ReportPodMismatches(())
        """
        The latest report of allocations without a pod, and of pods without an allocation.

        The allocations may have been released since.
        """
        self.node_labels: Mapping[str, str] = {}
        """
        The labels by which pools select this node.

        The mapping is replaced instead of modified, so callers can detect a change with `is`.
        """
        self.set_object_labels(settings.object_labels)
        self.clock_offset_s = settings.clock_offset_s
        """
        Unix time minus monotonic time, in seconds.

        The timestamp of each allocation request updates it, because the host's clock can be set.
        """
        self.pod_cidrs = dict(settings.pod_cidrs)
        """This node's `podCIDRs` by family, or empty if they are not known yet."""
        self.cooldowns = CooldownRecords()
        self.last_resort = LastResort()
        self._reuse_order = ReuseOrder()
        self.trust = TrustFilter(me)
        self.advise = advise
        """Returns advice about unresponsive members, for error messages."""
        self._unpublished: list[Place] = []
        """The addresses whose tokens a release has raised, and that have not been gossiped yet."""
        self._published_at = -math.inf
        self._coalescer = Coalescer(me, settings.coalesce_s, self._may_restate)

    def set_object_labels(self, labels: Iterable[tuple[str, str]]) -> None:
        """Replaces the labels that come from this host's Kubernetes Node object."""
        self.node_labels = dict((*self.settings.node_labels, *labels))
        self.pools.review_all()
        self.changes.conditions = True

    def set_pod_cidrs(self, ranges: Iterable[tuple[Family, Range]]) -> None:
        """Replaces this node's `podCIDRs`, which become its blocks in pools with `pod_cidr`."""
        self.pod_cidrs = dict(ranges)
        self.changes.conditions = True

    # Startup

    def join_cluster(self, genesis: ClusterGenesis) -> list[Step]:
        """Initializes the state with a cluster's initial pools, divided among its seeds."""
        self.pools = self._pools_of(genesis.pools, genesis)
        self.rings = Rings(self.me, digest_key(genesis))
        division = self._divide_unowned(genesis)
        self._fill_spaces()
        return division

    def restore(
        self, genesis: ClusterGenesis, pools: Iterable[Pool], records: Sequence[Record], now: float
    ) -> list[Step]:
        """
        Loads the state from stored records.

        Gaps in the rings are filled by repeating the initial division among the seeds, because the daemon may
        have crashed before it had persisted that division.
        """
        allocation_records = [record for record in records if isinstance(record, Leased)]
        records = [record for record in records if not isinstance(record, Leased)]
        self.pools = self._pools_of(pools, genesis)
        self.rings = Rings(self.me, digest_key(genesis))
        self.rings.restore(record for record in records if isinstance(record, Owned))
        self.names = NameStore.restore(records)
        self.departing = {record.peer: record.attempt for record in records if isinstance(record, Departing)}
        for ring, run in self.rings.owned():
            self._coalescer.restore(ring, self.rings[ring], run.range, now)
        division = self._divide_unowned(genesis)
        for record in allocation_records:
            self.allocations.add(record.allocation, record.boot, record.containers)
        self.allocations.receipts.restore(allocation_records, self.me)
        self.service_guard.restore(self.pools)
        for lent in (record for record in records if isinstance(record, Lent)):
            self.loans.add_or_extend(lent, now + self.settings.unrenewed_loan_s)
        self._fill_spaces()
        self.cooldowns.restore(record for record in records if isinstance(record, Cooling))
        for cooling in (record for record in records if isinstance(record, Cooling)):
            self.start_cooldown(cooling.ring, cooling.range, now)
        self._reuse_order.restore(self.pools, (record for record in records if isinstance(record, Cooled)))
        self._restore_last_resort(record for record in records if isinstance(record, LastResortRange))
        return division

    def _restore_last_resort(self, records: Iterable[LastResortRange]) -> None:
        """Loads the last-resort ranges, except addresses that were transferred during a downgrade."""
        self.last_resort.restore(records)
        for record in self.last_resort:
            for lost in subtract([record.range], self._received(record.ring, record.range)):
                self.last_resort.remove(record.ring, lost)

    def _pools_of(self, pools: Iterable[Pool], genesis: ClusterGenesis) -> Pools:
        return Pools(pools, self.settings.cooldown_s, genesis.pools)

    def identity_keys(self) -> tuple[RecordKey, ...]:
        """
        Returns the keys of the cooldown, loan, name and last-resort records, which a new identity deletes.

        Allocations are not included, because they survive a change of identity.
        """
        return (*self.cooldowns.keys(), *self.loans.keys(), *self.names.keys(), *self.last_resort.keys())

    def _divide_unowned(self, genesis: ClusterGenesis) -> list[Step]:
        """Assigns pool addresses that have no owner to the seeds, as in the cluster's initial division."""
        steps: list[Step] = []
        for ring in self.pools.rings():
            domain = self.pools.domain(ring)
            gaps = subtract(domain, (run.range for run in self.rings[ring]))
            if not gaps:
                continue
            shares = Ring.of(run for addresses in domain for run in divide(addresses, genesis.seeds))
            change = self.rings.merge(ring, Ring.of(run for gap in gaps for run in shares.within(gap)))
            steps += change.writes
        return steps

    def _fill_spaces(self) -> None:
        """Fills the free space of newly built `Pools` with the unused addresses that this daemon owns."""
        for ring, run in self.rings.owned():
            if not self._is_awaited(run):
                self.pools.gain(ring, run.range)
        used_ranges = [
            (ring, addresses)
            for ring, ranges in self.allocations.allocated_ranges().items()
            for addresses in ranges
        ]
        for ring, addresses in used_ranges:  # merged ranges, because there may be a million allocations
            self.pools.mark_used(ring, addresses)
        if not all(self.has_received(ring, addresses) for ring, addresses in used_ranges):
            for allocation in self.allocations:
                self._track_if_foreign(allocation)
        for ring in self.pools.rings():
            for addresses in self.loans.ranges(ring):
                self.pools.remove_free(ring, addresses)

    def _track_if_foreign(self, allocation: Allocation) -> None:
        if not is_owned_here(allocation, self.has_received):
            self.foreign.add(allocation)

    def can_allocate(self, size: int, pool_slice: PoolSlice) -> bool:
        """Returns whether a slice's pool is enabled, and has room for `size` more addresses on this node."""
        # This is a fast path, because one request may check thousands of slices.
        if pool_slice.pool not in self.pools.disabled_or_limited:
            return True
        return self.pools.enabled(pool_slice) and self.has_room(size, pool_slice.pool)

    def has_room(self, size: int, pool: str) -> bool:
        """Returns whether a pool's `node_limit` allows this daemon to allocate `size` more addresses."""
        limit = self.pools[pool].node_limit
        return limit is None or self.used_in(pool) + size <= limit

    def used_in(self, pool: str) -> int:
        """Returns how many addresses of a pool local clients use. Idle names and gateways do not count."""
        spaces = (self.pools.spaces[pool_slice] for pool_slice in self.pools.slices_of(pool))
        return sum(pool_space.used for pool_space in spaces) - self.allocations.without_client[pool]

    # Allocations

    def add_allocation(self, allocation: Allocation, boot: str = "") -> Persist:
        """
        Records an allocation of addresses that `Pools.take` returned.

        `boot` is the host's boot ID if the request is for a pod. The returned write must be committed before
        the client gets its response.
        """
        self.allocations.add(allocation, boot)
        return Persist((Leased(allocation, boot),), (), durability_of(allocation))

    def remove_name(self, old: Allocation) -> Persist:
        """Removes the sticky name from an allocation, because another daemon now owns the name address."""
        boot = self.allocations.boots.get((old.network, old.key), "")
        allocation = old._replace(addresses=old.client_addresses, name="")
        self.foreign.remove(old)
        self.drop_allocation(old)
        self.receive_allocation(allocation, boot)
        return Persist((Leased(allocation, boot),), (), Durability.HOST)

    def renew_allocation(
        self,
        old: Allocation,
        now: float,
        *,
        durable: bool,
        ttl_s: int | None,
        boot: str = "",
        labels: tuple[tuple[str, str], ...] = (),
    ) -> tuple[Allocation, Persist | None]:
        """
        Renews an allocation whose key has repeated its request, and restarts its `ttl`.

        Args:
            old: The existing allocation.
            now: Seconds on the monotonic clock.
            durable: Whether to make the allocation durable. A durable allocation stays durable.
            ttl_s: The new lifetime in seconds, or None to keep the current one.
            boot: The host's boot ID if the request is for a pod, and otherwise empty.
            labels: The labels of the repeated request.

        Returns:
            The renewed allocation, and the write to commit before responding, or None if nothing has changed.
        """
        allocations = self.allocations
        ttl_s = old.ttl_s if ttl_s is None else ttl_s
        renewed = as_claimed(old)._replace(durable=durable or old.durable, ttl_s=ttl_s)
        renewed = renewed._replace(labels=labels_after_repeat(renewed, labels))
        stored_boot = allocations.boots.get((old.network, old.key), "")
        boot = boot or stored_boot
        if renewed == old and boot == stored_boot:
            allocations.expirations.renew(old, now)
            return old, None
        if old.durable and renewed != as_claimed(old):
            unix_now = int(now + (self.clock_offset_s or 0))
            renewed = renewed._replace(changed=max(old.changed + 1, unix_now))
        return renewed, self.update_allocation(old, renewed, now, boot)

    def update_allocation(self, old: Allocation, new: Allocation, now: float, boot: str = "") -> Persist:
        """Replaces an allocation with a later state of the same key and addresses, and restarts its `ttl`."""
        allocations = self.allocations
        receipt = allocations.receipts.of(old)
        allocations.remove(old)
        allocations.add(new, boot)
        allocations.receipts.set(new, receipt and receipt._replace(incarnation=self.me.incarnation))
        allocations.expirations.begin(now)
        if self.foreign.includes(old):
            self.foreign.add(new)
        return Persist((allocations.record_of(new),), (), durability_of(new))

    def release_allocations(
        self,
        allocations: Iterable[Allocation],
        now: float,
        ending: Ending = Ending.RELEASED,
        *,
        keeps_names: bool = True,
    ) -> list[Step]:
        """
        Releases allocations, and starts the cooldown of their addresses.

        The addresses of a sticky name stay reserved for the name instead, unless `keeps_names` is false or
        another daemon now owns some of them.
        """
        steps: list[Step] = []
        released: list[Allocation] = []
        for allocation in allocations:
            self.changes.freed += allocation.ranges
            is_sticky = allocation.name and not (allocation.is_idle or allocation.cluster_wide)
            if is_sticky and keeps_names and not self.foreign.includes(allocation):
                idle_allocation = self.with_timestamp(allocation.as_released(), now)
                steps.append(self.allocations.move_to_key(allocation, idle_allocation, ending=ending))
            else:
                released.append(allocation)
        ended: list[RecordKey] = []
        for allocation in released:
            # A replicated allocation whose addresses have another owner may date from before this daemon took
            # a new identity. In that case the electors' record belongs to the earlier identity.
            if self.foreign.includes(allocation) and self.allocations.receipts.is_confirmed(allocation):
                steps += self._store_tombstone(allocation)
            self.foreign.remove(allocation)
            self.allocations.remove(allocation, ending)
            ended.append(Leased(allocation).record_key)
            for address in allocation.addresses:
                self.release(RingId(allocation.network, address.family), address, now)
            if is_durable_record(allocation) and self.has_received(*record_place(allocation)):
                steps += self._end_record(record_place(allocation), now)
        return [*steps, Persist((), tuple(ended), durability_of(*released))] if ended else steps

    def _end_record(self, place: Place, now: float) -> list[Step]:
        """
        Queues a record's tombstone, and raises the token, so that the next record supersedes both.

        `publish_raised_tokens` gossips the new token, so that a burst of releases shares one message.
        """
        run = self.rings[place[0]].at(place[1].start)
        assert run is not None, "this daemon owns the address"
        self.allocations.queue_for_replication(place, run.token)
        self._unpublished.append(place)
        return self._raise_token(*place, now).writes

    def _store_tombstone(self, allocation: Allocation) -> list[Persist]:
        """
        Stores a tombstone for a record that an earlier identity of this daemon sent to the electors.

        That identity no longer exists, so it cannot withdraw the record itself. This daemon sends the
        tombstone to the electors, and also reports it when the members decide to remove the earlier identity.
        """
        ring, address = record_place(allocation)
        run = self.rings[ring].at(address.start)
        if run is None or not self.is_earlier(run.owner):
            return []
        return self.names.add_tombstones([NameRecord(ring, address, run.token)])

    # Cooldowns

    @property
    def cooldown_ends_at(self) -> float:
        """When to call `end_cooldowns` next, in seconds on the monotonic clock."""
        if not self.pools.cooling:
            return math.inf
        spaces = [self.pools.spaces[pool_slice].space for pool_slice in self.pools.cooling]
        return min([space.cooldown_ends_at for space in spaces])

    def end_cooldowns(self, now: float) -> list[Step]:
        """Frees the addresses whose cooldown has ended."""
        ended = [
            (pool_slice, addresses)
            for pool_slice in list(self.pools.cooling)
            for addresses in self.pools.spaces[pool_slice].space.end_cooldowns(now)
        ]
        if not ended:
            return []
        self.changes.freed += ((pool_slice.ring, addresses) for pool_slice, addresses in ended)
        return [self._reuse_order.note(self.pools, ended)]

    def take_pending_writes(self) -> list[Persist]:
        """Returns the writes that bring the stored cooldowns and last-resort ranges up to date."""
        return [*filter(None, (self.cooldowns.take_write(self.pools), self.last_resort.take_write()))]

    def quarantine(self, ring: RingId, addresses: Range, since: int) -> None:
        """Quarantines the part of a range that can be in a boot reserve. `since` is a decision number."""
        for pool_slice, piece in self.pools.areas_in(ring, addresses) if self.settings.boot else ():
            if needs_quarantine(self.pools, pool_slice):
                reserve = self.last_resort.of(self.pools, pool_slice).reserve
                for part in subtract(self._received(ring, piece), reserve):
                    self.last_resort.add(LastResortRange(ring, part, since))

    def start_cooldown(
        self, ring: RingId, addresses: Range, now: float, *, include_untracked: bool = False
    ) -> None:
        """
        Starts a full cooldown for the free and cooling addresses within a range.

        Args:
            ring: The ring that contains the range.
            addresses: The range to cool down.
            now: Seconds on the monotonic clock.
            include_untracked: Whether to include owned addresses that are neither free nor allocated, such as
                those of a loan that has just ended.
        """
        parts: Sequence[Range] = (addresses,)
        if include_untracked:
            allocated = (loan.range for loan in self.allocations.allocated_parts(ring, addresses))
            parts = subtract(self.usable_parts(ring, addresses), allocated)
        for part in parts:
            for pool_space, piece in self.pools.spaces_in(ring, part):
                unused = pool_space.space.remove(piece)
                if include_untracked:
                    unused = (piece,)  # the space does not track such addresses
                for cooling in unused:
                    pool_space.space.release(cooling, now)
        self.cooldowns.remove_withheld(self.pools, ring, addresses)

    def release(self, ring: RingId, assigned: Assigned, now: float) -> None:
        """Marks released addresses as unused, and starts the cooldown of those that this daemon may reuse."""
        self.pools.unmark_used(ring, assigned.range)
        for owned in self.usable_parts(ring, assigned.range):
            for pool_space, addresses in self.pools.spaces_in(ring, owned):
                pool_space.space.release(addresses, now)
            self.cooldowns.remove_withheld(self.pools, ring, owned)

    def usable_parts(self, ring: RingId, addresses: Range) -> tuple[Range, ...]:
        """Returns the addresses of a range that this daemon owns, has received, and has not lent."""
        return subtract(self._received(ring, addresses), meeting(self.loans.ranges(ring), addresses))

    def lend(self, lent: Iterable[Lent], until: float) -> list[Step]:
        """
        Protects addresses that are in use on other daemons from being allocated or transferred.

        Addresses that this daemon does not own are ignored.

        Args:
            lent: The addresses, with the daemons that use them.
            until: When the loans expire, on the monotonic clock. An existing loan is never shortened.

        Returns:
            The write that persists the new loans, or an empty list if there are none.
        """
        added: list[Lent] = []
        for record in lent:
            if self.rings.owns(record.loan.ring, record.loan.range) and self.loans.add_or_extend(
                record, until
            ):
                self.pools.remove_free(record.loan.ring, record.loan.range)
                added.append(record)
        return [Persist(tuple(added), (), Durability.HOST)] if added else []

    def end_loans(self, now: float) -> list[Step]:
        """Ends the loans that were released or not renewed in time, and starts their cooldown."""
        ended = self.loans.remove_ended(now)
        if not ended:
            return []
        for lent in ended:
            self.start_cooldown(lent.loan.ring, lent.loan.range, now, include_untracked=True)
            self.changes.freed.append((lent.loan.ring, lent.loan.range))
        return [Persist((), tuple(lent.record_key for lent in ended), Durability.PROCESS)]

    # Decisions

    def set_pools(self, pools: Iterable[Pool], vacated: Sequence[RingRanges], now: float) -> Persist:
        """
        Replaces all pools with those of a decision. Commit the write together with the decision.

        Only addresses that change, or that were withheld until now, are recounted. Their cooldowns restart.

        Args:
            pools: The new pools.
            vacated: Addresses to withhold from now on, because a later decision is about to remove them.
            now: Seconds on the monotonic clock.
        """
        pools = tuple(pools)
        changes = differences(self.pools.listed, pools)
        region = merge_spans((*changed_ranges(changes), *self.cooldowns.all_withheld()))
        writes: list[Persist | None] = [Persist((), (), Durability.PROCESS)]
        cooling = self.cooldowns.begin_pool_change(self.pools, region)
        affected = self.pools.overlapping(region)
        cooled = self._reuse_order.withdraw(
            part for pool in affected for part in self.pools.slices_of(pool.name)
        )
        deleted = {name for name, _, after in changes if after is None}
        for span in region:
            self._empty_spaces(span, deleted)
        self.pools.change(pools, changes, region)
        for span in region:
            outside = self.pools.outside(span)
            writes.append(self.rings.remove(span.ring, outside))
            for addresses in outside:
                self.last_resort.remove(span.ring, addresses)
            self._rebuild_spaces(span)
        for record in cooling:
            self.start_cooldown(record.ring, record.range, now)
        self._reuse_order.restore(self.pools, cooled)
        self.withhold(vacated)
        self.changes.pools = True
        return combine(*writes)

    def _empty_spaces(self, span: RingRanges, deleted: Container[str]) -> None:
        """Removes a span from the free space and the counters, except in pools that are being deleted."""
        ring = span.ring
        for addresses in span.ranges:
            for pool_slice, piece in self.pools.areas_in(ring, addresses):
                if pool_slice.pool in deleted:
                    continue
                pool_space = self.pools.spaces[pool_slice]
                pool_space.lose(piece)
                pool_space.used -= sum(
                    loan.range.size for loan in self.allocations.allocated_parts(ring, piece)
                )

    def _rebuild_spaces(self, span: RingRanges) -> None:
        """Rebuilds the free space and the counters of a span after `_empty_spaces`."""
        ring, lent = span.ring, self.loans.ranges(span.ring)
        in_use = self.allocations.has_any(ring)
        for addresses in span.ranges:
            for owned in self._received(ring, addresses):
                self.pools.gain(ring, owned)
            used_ranges = (
                union(loan.range for loan in self.allocations.allocated_parts(ring, addresses))
                if in_use
                else ()
            )
            for piece in used_ranges:
                self.pools.mark_used(ring, piece)
            if not all(self.has_received(ring, piece) for piece in used_ranges):
                for allocation in self.allocations.within(ring, addresses):
                    self._track_if_foreign(allocation)
            for piece in meeting(lent, addresses):
                self.pools.remove_free(ring, piece)

    def withhold(self, spans: Iterable[RingRanges]) -> None:
        """Stops allocating addresses that a decision may remove, until the next `set_pools`."""
        self.cooldowns.withhold(self.pools, spans)

    def uses(self, spans: Sequence[RingRanges]) -> Iterator[AddressUse]:
        """Yields the addresses in `spans` that are allocated here, in an unacknowledged grant, or lent."""
        yield from self.allocations.uses(spans, self.grants.allocations())
        for span in spans:
            for loan in (lent.loan for lent in self.loans.of(span.ring)):
                for overlap in meeting(span.ranges, loan.range):
                    yield AddressUse(loan.key, span.ring, overlap)

    def received(self, spans: Iterable[RingRanges]) -> tuple[RingRanges, ...]:
        """Returns the addresses in `spans` that this daemon owns and whose grants have arrived."""
        return merge_spans(
            RingRanges(span.ring, tuple(self._received(span.ring, addresses)))
            for span in spans
            for addresses in span.ranges
        )

    def foreign_uses(self, spans: Iterable[RingRanges]) -> tuple[RingRanges, ...]:
        """Returns the addresses in `spans` of foreign allocations, and of allocations in transit."""
        allocations = (*self.foreign.all(), *self.grants.allocations())
        return merge_spans(
            RingRanges(
                span.ring,
                tuple(overlap for addresses in span.ranges for overlap in meeting(in_use, addresses)),
            )
            for span in spans
            if (in_use := union(ranges_in_ring(span.ring, allocations)))
        )

    def apply_decision(self, decided: RingRuns, now: float) -> RingChange:
        """
        Merges the owners that a decision assigns. The addresses of removed members are quarantined, and cool.

        A decision can also assign owners to addresses that it removes from a pool. Those addresses are
        skipped.
        """
        before = self.rings[decided.ring]
        runs: Iterable[Run] = decided.runs
        if decided.runs and not self.pools.covers(decided.ring, decided.runs[0].start, decided.runs[-1].stop):
            runs = (part for run in decided.runs for part in self.pools.clip(decided.ring, run))
        change = self.merge(decided.ring, Ring.of(runs))
        own_ranges = (run.range for run in change.won if run.owner == run.author == self.me)
        was_awaiting = change.won and any(map(self._is_awaited, before.owned_by(self.me)))
        # These are the runs that this daemon's new runs have replaced. Some of them may have been awaited.
        replaced_runs = (
            (run for addresses in own_ranges for run in before.within(addresses)) if was_awaiting else ()
        )
        for awaited in self.awaited(replaced_runs):
            self.receive_awaited(decided.ring, awaited, now)  # the decision has superseded the grant
        for gained in change.gained:
            if gained.start in NAMES:
                continue  # a name address is in no ARP cache, so it needs no cooldown
            for run in before.within(gained):
                self.start_cooldown(decided.ring, run.range, now)
                self.quarantine(decided.ring, run.range, self.trust.generation_max)
        return change

    # Ownership changes

    @property
    def coalesce_at(self) -> float:
        """When to call `coalesce` next, in seconds on the monotonic clock."""
        return math.inf if self.readiness.may_be_outdated else self._coalescer.wake_at

    def trusted(self, ownership: Ownership) -> Ring | None:
        """Returns the runs of a message that may be merged, as a ring, or None if the message is invalid."""
        return self.trust.trusted(ownership, self.rings, self.pools)

    def merge(self, ring: RingId, incoming: Ring) -> RingChange:
        """
        Merges ownership statements into a ring, and updates the free space.

        The caller must commit the result's `persist`, and then pass the result to `announce`.
        """
        before = self.rings[ring]
        change = self.rings.merge(ring, incoming)
        self.changes.gained += ((ring, gained) for gained in change.gained)
        awaited = self.awaited(change.won)
        # A restored disk may not know that it gave addresses away, which are now being granted back.
        returning = subtract(awaited, change.gained) if awaited else ()
        for lost in (*change.lost, *returning):
            self.changes.lost.append((ring, lost))
            self.last_resort.remove(ring, lost)
            for owned in subtract([lost], self.awaited(before.within(lost))):
                self.pools.lose(ring, owned)
            for allocation in self.allocations.within(ring, lost):
                self.foreign.add(allocation)
        self.foreign.changed = self.foreign.changed or bool(self.foreign and change.won)
        for gained in subtract(change.gained, awaited):
            self._gain(ring, gained)
        if change.gained:
            self.foreign.drop_owned(self.has_received, ring, change.gained)
        return change

    def _gain(self, ring: RingId, gained: Range) -> None:
        """Adds a newly owned range to the free space, except for used, lent or withheld addresses."""
        self.pools.gain(ring, gained)
        # Addresses that this daemon regains may still be in use here.
        in_use = self.foreign.within(ring, gained)
        for unavailable in (
            *in_use,
            *meeting(self.loans.ranges(ring), gained),
            *meeting(self.cooldowns.withheld(ring), gained),
        ):
            self.pools.remove_free(ring, unavailable)

    def transfer_ownership(self, ring: RingId, addresses: Range, receiver: Peer) -> RingChange:
        """
        Makes another daemon the owner of addresses in the local ring. The caller sends the grant.

        The addresses must be unused: either still free, or already taken out by `Space.donate`.
        """
        delta = grant(self.rings[ring], addresses, self.me, receiver)
        self.loans.release_granted(receiver, ring, addresses)
        self.pools.lose(ring, addresses)
        self.changes.lost.append((ring, addresses))
        return self.rings.merge(ring, delta)

    def restate(self, ring: RingId, addresses: Range, now: float) -> list[Step]:
        """Gives owned addresses a higher token, and returns the steps that persist and gossip the change."""
        change = self._raise_token(ring, addresses, now)
        return [*change.writes, *change.news]

    def _raise_token(self, ring: RingId, addresses: Range, now: float) -> RingChange:
        change = self.rings.merge(ring, grant(self.rings[ring], addresses, self.me, self.me))
        assert change.persist is not None, "a higher epoch always changes the ring"
        self._coalescer.expect(ring, addresses, now)
        return change

    @property
    def publish_at(self) -> float:
        """When to call `publish_raised_tokens` next, in seconds on the monotonic clock."""
        return self._published_at + PUBLISH_S if self._unpublished else math.inf

    def publish_raised_tokens(self, now: float) -> list[Step]:
        """Gossips the tokens that releases have raised since the last call, in one message per ring."""
        if now < self.publish_at:
            return []
        places, self._unpublished, self._published_at = self._unpublished, [], now
        steps: list[Step] = []
        for ring, ranges in by_ring(places).items():
            runs = {self.rings[ring].at(addresses.start) for addresses in ranges}
            # An address that was transferred or removed in the meantime has a later statement.
            if own_runs := sorted(run for run in runs if run is not None and run.owner == self.me):
                steps.append(Publish(Ownership(ring, tuple(own_runs))))
        return steps

    def has_received(self, ring: RingId, addresses: Range) -> bool:
        """Returns whether this daemon owns a whole range, and no part of it is still awaited."""
        run = self.rings[ring].at(addresses.start)
        # A fast path: a run that this daemon has authored is never awaited.
        if run is not None and addresses.stop <= run.stop and run.author == self.me:
            return run.owner == self.me
        return sum(owned.size for owned in self._received(ring, addresses)) == addresses.size

    def _received(self, ring: RingId, addresses: Range) -> Iterator[Range]:
        """Yields the parts of a range that this daemon owns and does not await."""
        for run in self.rings[ring].within(addresses):
            if run.owner == self.me and not self._is_awaited(run):
                yield run.range

    def awaited(self, runs: Iterable[Run]) -> list[Range]:
        """
        Returns the ranges of the runs that this daemon owns according to gossip, but has no grant for yet.

        A grant from a leaving daemon, or one that moves a sticky name, also carries allocations. So its
        addresses must not be used until the grant itself has arrived.
        """
        return [run.range for run in runs if self._is_awaited(run)]

    def current_holder(self, run: Run) -> Peer:
        """Returns the daemon that has a run's allocations: the owner, or the donor if the run is awaited."""
        return run.author if self._is_awaited(run) else run.owner

    def holder_at(self, ring: RingId, address: int) -> Peer | None:
        """Returns the `current_holder` of one address, or None if the address has no owner."""
        run = self.rings[ring].at(address)
        return None if run is None else self.current_holder(run)

    def is_earlier(self, peer: Peer | None) -> bool:
        """Returns whether a peer is an earlier identity of this daemon: same name, different incarnation."""
        return peer is not None and peer.name == self.me.name and peer != self.me

    def tombstones_for_earlier(self) -> list[NameRecord]:
        """Returns the stored tombstones whose addresses belong to an earlier identity of this daemon."""
        ended = self.names.snapshot().ended if any(map(self.is_earlier, self.rings.owners)) else ()
        return [end for end in ended if self.is_earlier(self.holder_at(end.ring, end.address.start))]

    def _is_awaited(self, run: Run) -> bool:
        """Returns whether this daemon must wait for the grant of a run before using it; see `awaited`."""
        if run.author == self.me or run.owner != self.me:
            return False
        # `may_move_name` detects the special token that a donor uses when the grant carries a sticky name.
        return run.author in self.departing or run.start in NAMES or may_move_name(run)

    def receive_awaited(self, ring: RingId, addresses: Range, now: float) -> None:
        """Makes awaited addresses usable, now that their grant has arrived."""
        self._gain(ring, addresses)
        self.changes.gained.append((ring, addresses))
        # Local allocations may contain some of the addresses without being tracked as foreign any more, in
        # which case `_gain` has wrongly freed them.
        for loan in self.allocations.allocated_parts(ring, addresses):
            self.pools.remove_free(ring, loan.range)
        self.foreign.drop_owned(self.has_received, ring, (addresses,))
        self._coalescer.expect(ring, addresses, now)

    def with_timestamp(self, allocation: Allocation, now: float) -> Allocation:
        """
        Returns the allocation with its timestamp set to the current Unix time.

        This is for changes that no client requested, because a request supplies its own time. The allocation
        is returned unchanged if the wall-clock time is unknown.
        """
        offset_s = self.clock_offset_s
        if offset_s is None:
            return allocation
        since = int(now + offset_s)
        return allocation.idle_since(since) if allocation.is_idle else allocation._replace(since=since)

    def receive_allocation(self, allocation: Allocation, boot: str = "") -> None:
        """Adds an allocation that another daemon made. None of its addresses may be allocated here."""
        self.allocations.add(allocation, boot)
        for ring, addresses in allocation.ranges:
            self.pools.mark_used(ring, addresses)
        self._track_if_foreign(allocation)

    def drop_allocation(self, allocation: Allocation) -> tuple[RecordKey, ...]:
        """Removes an allocation that moves to another daemon, and returns the record keys to delete."""
        self.allocations.remove(allocation, Ending.TRANSFERRED)
        for ring, addresses in allocation.ranges:
            self.pools.unmark_used(ring, addresses)
        return (Leased(allocation).record_key,)

    def announce(self, change: RingChange, now: float) -> list[Step]:
        """Gossips a persisted ring change, reports lost addresses, and schedules coalescing."""
        # Losing name addresses is normal, because decisions reassign unused ones.
        lost = (part for part in change.lost if part.start not in NAMES)
        for gained in change.gained:
            self._coalescer.expect(change.ring, gained, now)
        return [
            *change.news,
            *(report_lost(change.ring, part, self.rings, self.allocations) for part in lost),
        ]

    def renew_tokens(self, at: float) -> None:
        """
        Schedules the renewal of this daemon's old tokens for `at`, or earlier if it is already scheduled.

        Owners must renew their tokens after a decision has marked a member as absent. `coalesce` does the
        work.
        """
        self._coalescer.renew_at = min(self._coalescer.renew_at, at)

    def coalesce(self, now: float) -> list[Step]:
        """Merges this daemon's adjacent runs where it has gained addresses, and renews old tokens."""
        if self.readiness.may_be_outdated:
            return []  # a higher token would take back addresses that it has granted since the snapshot
        generation_min = self.trust.generation_min
        if self._coalescer.renew_at <= now:
            self._coalescer.renew_at = math.inf
            for ring, run in self.rings.owned():
                if run.token.generation < generation_min:
                    self._coalescer.expect(ring, run.range, now)
        steps: list[Step] = []
        removed = 0
        for ring, addresses in self._coalescer.take_due(now):
            before = self.rings[ring]
            per_node = (self.pools[name] for name in self.pools.per_node_pools)
            pools = [pool for pool in per_node if pool.network == ring.network]
            unclaimed = unclaimed_ranges(before, pools, ring.family, self.me, addresses)
            merged = self._coalescer.build_change(ring, before, addresses, generation_min, unclaimed)
            if not merged:
                continue
            change = self.merge(ring, merged)
            assert not change.gained, "coalescing moves no address"
            steps += [*change.writes, *change.news]
            removed += len(before) - len(self.rings[ring])
            if removed > RUNS_MAX // 2:  # there may be more runs to merge, but clients come first
                self._coalescer.expect(ring, addresses, now)
                break
        return steps

    def _may_restate(self, ring: RingId, run: Run) -> bool:
        """Returns whether this daemon may give a run a new token. It must own the run, and have its grant."""
        if run.owner != self.me or self._is_awaited(run):
            return False
        # If an absent member uses one of the addresses, a renewed token would allow the removal of this
        # daemon to free that address.
        loans = self.loans.meeting(ring, run.range) if self.trust.absent else ()
        return not any(lent.holder in self.trust.absent for lent in loans)
