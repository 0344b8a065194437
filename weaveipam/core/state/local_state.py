"""
The state of one daemon: rings, free space and allocations, and the records that store them.

All changes of these three pass here, so that they agree at every return. The free, cooling and allocated
addresses of a pool slice are together exactly the assignable addresses that this daemon owns, with two
exceptions:
*foreign* addresses are allocated here and owned by another daemon, and *lent* addresses are the reverse.
"""

from __future__ import annotations

import math
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

from ring.address import Family, Range, meeting, subtract, union
from ring.changes import divide, grant, is_marked
from ring.ring import Peer, Ring, Run
from weaveipam.core.protocol.codec import digest_key
from weaveipam.core.protocol.decisions import RingRanges, differences
from weaveipam.core.protocol.effects import Durability, Persist, Step
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.voting import AddressUse
from weaveipam.core.protocol.records import (
    Cooled,
    Cooling,
    Departing,
    Frozen,
    Leased,
    Lent,
    Owned,
    Record,
    RecordKey,
)
from weaveipam.core.protocol.requests.conflicts import ReportVanished
from weaveipam.core.protocol.requests.history import Ending
from weaveipam.core.protocol.values import NAMES, Allocation, Assigned, ClusterGenesis, Pool, RingId, RingRuns
from weaveipam.core.state.allocation_table import AllocationTable, ranges_held
from weaveipam.core.state.changes import Changes
from weaveipam.core.state.coalescer import RUNS_MAX, Coalescer
from weaveipam.core.state.cooldown import CooldownRecords
from weaveipam.core.state.cordons import Cordons
from weaveipam.core.state.extent import changed_ranges, merge_spans
from weaveipam.core.state.foreign import ForeignAllocations, LentAddresses, is_owned_here, report_lost
from weaveipam.core.state.grants import Grants
from weaveipam.core.state.inspections import Inspections
from weaveipam.core.state.lost_names import LostNames
from weaveipam.core.state.membership_view import Advise, no_advice
from weaveipam.core.state.name_store import NameStore
from weaveipam.core.state.pools import Pools, PoolSlice
from weaveipam.core.state.readiness import Readiness
from weaveipam.core.state.reuse_order import ReuseOrder
from weaveipam.core.state.rings import RingChange, Rings, combine
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.state.trust import TrustFilter


class LocalState:
    """
    The rings, pools and allocations of one daemon. Methods return the writes that store a change.

    Cooldowns are the exception: `record_cooldowns` returns one write for all, at the end of an input.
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
        """Addresses that were sent to others, which have not confirmed them yet."""
        self.loans = LentAddresses()
        """Addresses that this daemon owns and that are in use at others. They are not free."""
        self.foreign = ForeignAllocations(me, self.allocations)
        self.names = NameStore()
        """The names in use in the cluster, if this daemon is an elector."""
        self.lost_names = LostNames()
        self.departing: dict[Peer, int] = {}
        """Members that are leaving, and the number of the attempt; stored."""
        self.cordons = Cordons(settings)
        self.inspections = Inspections()
        self.vanished = ReportVanished(())
        """The last comparison with the pods of this node. Its keys may have been released since."""
        self.node_labels: Mapping[str, str] = {}
        """The labels of this node, by which pools select it. A change is another object."""
        self.set_object_labels(settings.object_labels)
        self.clock_offset_s = settings.clock_offset_s
        """Each `Allocate.at` corrects it, because the clock of a host can be set."""
        self.pod_cidrs = dict(settings.pod_cidrs)
        """The `podCIDRs` of this node, by family. Empty: not known yet."""
        self.cooldowns = CooldownRecords()
        self._reuse_order = ReuseOrder()
        self.trust = TrustFilter(me)
        self.advise = advise
        """Returns advice about unresponsive members, for error messages."""
        self._coalescer = Coalescer(me, settings.coalesce_s, self._restatable)

    def set_object_labels(self, labels: Iterable[tuple[str, str]]) -> None:
        """Change the labels that this node has in Kubernetes."""
        self.node_labels = dict((*self.settings.node_labels, *labels))
        self.pools.review_all()
        self.changes.conditions = True

    def set_pod_cidrs(self, ranges: Iterable[tuple[Family, Range]]) -> None:
        """Change the `podCIDRs` of this node, which it takes as its blocks."""
        self.pod_cidrs = dict(ranges)
        self.changes.conditions = True

    # Start

    def join_cluster(self, genesis: ClusterGenesis) -> list[Step]:
        """Begin with the pools of a cluster, and the first division of their addresses."""
        self.pools = self._pools_of(genesis.pools, genesis)
        self.rings = Rings(self.me, digest_key(genesis))
        split = self._split(genesis)
        self._fill_spaces()
        return split

    def restore(
        self, genesis: ClusterGenesis, pools: Iterable[Pool], records: Sequence[Record], now: float
    ) -> list[Step]:
        """
        Load the state from the records of a store.

        Where the rings have gaps, the first division is repeated: the daemon may have crashed before it was
        stored.
        """
        leased = [record for record in records if isinstance(record, Leased)]
        records = [record for record in records if not isinstance(record, Leased)]
        self.pools = self._pools_of(pools, genesis)
        self.rings = Rings(self.me, digest_key(genesis))
        self.rings.restore(record for record in records if isinstance(record, Owned))
        self.names = NameStore.restore(records)
        self.departing = {record.peer: record.attempt for record in records if isinstance(record, Departing)}
        for ring, run in self.rings.owned():
            self._coalescer.restore(ring, self.rings[ring], run.range, now)
        split = self._split(genesis)
        for record in leased:
            self.allocations.add(record.allocation, record.boot, record.containers)
        self.allocations.marks.restore(leased, self.me)
        for lent in (record for record in records if isinstance(record, Lent)):
            self.loans.keep(lent, now + self.settings.unrenewed_loan_s)
        self._fill_spaces()
        self.cooldowns.restore(record for record in records if isinstance(record, Cooling))
        frozen = [record for record in records if isinstance(record, Frozen)]  # COMPAT(0.1.0, stored)
        for cooling in (record for record in records if isinstance(record, Cooling | Frozen)):
            self.start_cooldown(cooling.ring, cooling.range, now)
        self._reuse_order.restore(self.pools, (record for record in records if isinstance(record, Cooled)))
        ended = Persist((), tuple(record.record_key for record in frozen), Durability.PROCESS)
        return [*split, ended] if frozen else split

    def _pools_of(self, pools: Iterable[Pool], genesis: ClusterGenesis) -> Pools:
        return Pools(pools, self.settings.cooldown_s, genesis.pools)

    def identity_keys(self) -> tuple[RecordKey, ...]:
        """The records that a new identity must delete: cooldowns, loans and names. Allocations stay."""
        return (*self.cooldowns.keys(), *self.loans.keys(), *self.names.keys())

    def _split(self, genesis: ClusterGenesis) -> list[Step]:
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
        """Fill the free space of new pools with the unused addresses that this daemon owns."""
        for ring, run in self.rings.owned():
            if not self._is_awaited(run):
                self.pools.gain(ring, run.range)
        taken = [
            (ring, addresses) for ring, ranges in self.allocations.taken().items() for addresses in ranges
        ]
        for ring, addresses in taken:  # joined, as there may be a million leases
            self.pools.mark_used(ring, addresses)
        if not all(self.has_received(ring, addresses) for ring, addresses in taken):
            for allocation in self.allocations:
                self._note_foreign(allocation)
        for ring in self.pools.rings():
            for addresses in self.loans.ranges(ring):
                self.pools.remove_free(ring, addresses)

    def _note_foreign(self, allocation: Allocation) -> None:
        if not is_owned_here(allocation, self.has_received):
            self.foreign.add(allocation)

    def can_allocate(self, size: int, pool_slice: PoolSlice) -> bool:
        """Whether this daemon may allocate `size` more addresses of a pool slice."""
        if pool_slice.pool not in self.pools.bounded:  # a request may be about thousands of parts
            return True
        return self.pools.enabled(pool_slice) and self.has_room(size, pool_slice.pool)

    def has_room(self, size: int, pool: str) -> bool:
        """Whether the `node_limit` of a pool lets this daemon allocate `size` more addresses."""
        limit = self.pools[pool].node_limit
        return limit is None or self.used_in(pool) + size <= limit

    def used_in(self, pool: str) -> int:
        """How many addresses of a pool clients use here; those that wait for a sticky name do not count."""
        spaces = (self.pools.spaces[pool_slice] for pool_slice in self.pools.slices_of(pool))
        return sum(pool_space.used for pool_space in spaces) - self.allocations.waiting[pool]

    # Cooldowns

    @property
    def cooldown_ends_at(self) -> float:
        """Seconds on the monotonic clock: when to call `end_cooldowns` next."""
        if not self.pools.cooling:
            return math.inf
        spaces = [self.pools.spaces[pool_slice].space for pool_slice in self.pools.cooling]
        return min([space.cooldown_ends_at for space in spaces])

    def end_cooldowns(self, now: float) -> list[Step]:
        """Free the addresses whose cooldown is over."""
        ended = [
            (pool_slice, addresses)
            for pool_slice in list(self.pools.cooling)
            for addresses in self.pools.spaces[pool_slice].space.end_cooldowns(now)
        ]
        if not ended:
            return []
        self.changes.freed = True
        return [self._reuse_order.note(self.pools, ended)]

    def record_cooldowns(self) -> Persist | None:
        """The write that makes the disk agree with the addresses that are cooling now; None if it does."""
        return self.cooldowns.note(self.pools)

    def start_cooldown(self, ring: RingId, addresses: Range, now: float, *, withheld: bool = False) -> None:
        """
        Start a full cooldown of the free and cooling addresses of a range.

        Args:
            ring: The ring of the range.
            addresses: The range.
            now: Seconds on the monotonic clock.
            withheld: Include addresses that this daemon owns, but that are neither free nor allocated.
        """
        parts: Sequence[Range] = (addresses,)
        if withheld:
            leased = (loan.range for loan in self.allocations.held_within(ring, addresses))
            parts = subtract(self.exclusive(ring, addresses), leased)
        for part in parts:
            for pool_space, piece in self.pools.spaces_in(ring, part):
                unused = pool_space.space.remove(piece)
                if withheld:
                    unused = (piece,)  # the space does not list withheld addresses
                for cooling in unused:
                    pool_space.space.release(cooling, now)
        self.cooldowns.set_aside(self.pools, ring, addresses)

    def release(self, ring: RingId, assigned: Assigned, now: float) -> None:
        """Start the cooldown of a released address, if this daemon owns it."""
        self.pools.unmark_used(ring, assigned.range)
        for owned in self.exclusive(ring, assigned.range):
            for pool_space, addresses in self.pools.spaces_in(ring, owned):
                pool_space.space.release(addresses, now)
            self.cooldowns.set_aside(self.pools, ring, owned)

    def exclusive(self, ring: RingId, addresses: Range) -> tuple[Range, ...]:
        """The addresses of a range that this daemon owns and that are not lent."""
        return subtract(self._received(ring, addresses), meeting(self.loans.ranges(ring), addresses))

    def lend(self, lent: Iterable[Lent], until: float) -> list[Step]:
        """
        Neither allocate nor transfer addresses that other daemons use, if this daemon owns them.

        Args:
            lent: The addresses and their users.
            until: Seconds on the monotonic clock. It never shortens a loan.

        Returns:
            The write that stores new loans; nothing if there are none.
        """
        added: list[Lent] = []
        for record in lent:
            if self.rings.owns(record.loan.ring, record.loan.range) and self.loans.keep(record, until):
                self.pools.remove_free(record.loan.ring, record.loan.range)
                added.append(record)
        return [Persist(tuple(added), (), Durability.HOST)] if added else []

    def end_loans(self, now: float) -> list[Step]:
        """Start the cooldown of lent addresses that were released, or not requested again in time."""
        over = self.loans.end(now)
        if not over:
            return []
        for lent in over:
            self.start_cooldown(lent.loan.ring, lent.loan.range, now, withheld=True)
        return [Persist((), tuple(lent.record_key for lent in over), Durability.PROCESS)]

    # Decisions

    def set_pools(self, pools: Iterable[Pool], vacated: Sequence[RingRanges], now: float) -> Persist:
        """
        Replace all pools, as a decision says. The write must be committed together with the decision.

        Only the addresses that change, or were withheld so far, are recounted.

        Args:
            pools: The new pools.
            vacated: Addresses that must not be allocated, as a later decision is about to remove them.
            now: Seconds on the monotonic clock. The cooldowns of those addresses restart.
        """
        pools = tuple(pools)
        changes = differences(self.pools.listed, pools)
        region = merge_spans((*changed_ranges(changes), *self.cooldowns.all_withheld()))
        writes: list[Persist | None] = [Persist((), (), Durability.PROCESS)]
        cooling = self.cooldowns.end(self.pools, region)
        near = self.pools.overlapping(region)
        cooled = self._reuse_order.withdraw(part for pool in near for part in self.pools.slices_of(pool.name))
        deleted = {name for name, _, after in changes if after is None}
        for span in region:
            self._empty_spaces(span, deleted)
        self.pools.change(pools, changes, region)
        for span in region:
            writes.append(self.rings.remove(span.ring, self.pools.outside(span)))
            self._refill_spaces(span)
        for record in cooling:
            self.start_cooldown(record.ring, record.range, now)
        self._reuse_order.restore(self.pools, cooled)
        self.withhold(vacated)
        self.changes.pools = True
        return combine(*writes)

    def _empty_spaces(self, span: RingRanges, deleted: Container[str]) -> None:
        """Count nothing of some ranges as free, cooling, owned or used, except in pools that are deleted."""
        ring = span.ring
        for addresses in span.ranges:
            for pool_slice, piece in self.pools.areas_in(ring, addresses):
                if pool_slice.pool in deleted:
                    continue
                pool_space = self.pools.spaces[pool_slice]
                pool_space.space.remove(piece)
                pool_space.owned -= sum(owned.size for owned in self._received(ring, piece))
                pool_space.used -= sum(loan.range.size for loan in self.allocations.held_within(ring, piece))

    def _refill_spaces(self, span: RingRanges) -> None:
        """As `_fill_spaces`, after `_empty_spaces`."""
        ring, lent = span.ring, self.loans.ranges(span.ring)
        in_use = self.allocations.has_any(ring)
        for addresses in span.ranges:
            for owned in self._received(ring, addresses):
                self.pools.gain(ring, owned)
            taken = (
                union(loan.range for loan in self.allocations.held_within(ring, addresses)) if in_use else ()
            )
            for piece in taken:
                self.pools.mark_used(ring, piece)
            if not all(self.has_received(ring, piece) for piece in taken):
                for allocation in self.allocations.within(ring, addresses):
                    self._note_foreign(allocation)
            for piece in meeting(lent, addresses):
                self.pools.remove_free(ring, piece)

    def withhold(self, spans: Iterable[RingRanges]) -> None:
        """Allocate none of these addresses until the next `set_pools`: a decision may remove them."""
        self.cooldowns.withhold(self.pools, spans)

    def uses(self, spans: Sequence[RingRanges]) -> Iterator[AddressUse]:
        """The allocations within some ranges: here, in unconfirmed grants, and of lent addresses."""
        yield from self.allocations.uses(spans, self.grants.allocations())
        for span in spans:
            for loan in (lent.loan for lent in self.loans.of(span.ring)):
                for both in meeting(span.ranges, loan.range):
                    yield AddressUse(loan.key, span.ring, both)

    def received(self, spans: Iterable[RingRanges]) -> tuple[RingRanges, ...]:
        """The addresses of some ranges that this daemon owns, and whose grants have arrived."""
        return merge_spans(
            RingRanges(span.ring, tuple(self._received(span.ring, addresses)))
            for span in spans
            for addresses in span.ranges
        )

    def foreign_uses(self, spans: Iterable[RingRanges]) -> tuple[RingRanges, ...]:
        """The foreign addresses within some ranges that are allocated here, or in unconfirmed grants."""
        holders = (*self.foreign.all(), *self.grants.allocations())
        return merge_spans(
            RingRanges(
                span.ring, tuple(both for addresses in span.ranges for both in meeting(in_use, addresses))
            )
            for span in spans
            if (in_use := union(ranges_held(span.ring, holders)))
        )

    def apply_decision(self, decided: RingRuns, now: float) -> RingChange:
        """
        Merge the owners that a decision sets. Addresses of removed members start a cooldown.

        A decision also sets owners of addresses that it removes from a pool. Those are ignored.
        """
        before = self.rings[decided.ring]
        runs: Iterable[Run] = decided.runs
        if decided.runs and not self.pools.covers(decided.ring, decided.runs[0].start, decided.runs[-1].stop):
            runs = (part for run in decided.runs for part in self.pools.clip(decided.ring, run))
        change = self.merge(decided.ring, Ring.of(runs))
        mine = (run.range for run in change.won if run.owner == run.author == self.me)
        was_awaiting = change.won and any(map(self._is_awaited, before.owned_by(self.me)))
        earlier = (run for addresses in mine for run in before.within(addresses)) if was_awaiting else ()
        for awaited in self.awaited(earlier):
            self.receive_awaited(decided.ring, awaited, now)  # its grant is void
        for gained in change.gained:
            if gained.start in NAMES:
                continue  # no ARP cache has the address of a name
            for run in before.within(gained):
                self.start_cooldown(decided.ring, run.range, now)
        return change

    # Changes of ownership

    @property
    def coalesce_at(self) -> float:
        """Seconds on the monotonic clock: when to call `coalesce` next."""
        return self._coalescer.wake_at

    def trusted(self, ownership: Ownership) -> Ring | None:
        """The runs of a message that may be merged, as a ring; None if the message is invalid."""
        return self.trust.trusted(ownership, self.rings, self.pools)

    def merge(self, ring: RingId, theirs: Ring) -> RingChange:
        """Merge statements into a ring, and update the free space. Write `persist`, then call `announce`."""
        before = self.rings[ring]
        change = self.rings.merge(ring, theirs)
        self.changes.gained += ((ring, gained) for gained in change.gained)
        for lost in change.lost:
            self.changes.lost = True
            for owned in subtract([lost], self.awaited(before.within(lost))):
                self.pools.lose(ring, owned)
            for allocation in self.allocations.within(ring, lost):
                self.foreign.add(allocation)
        self.foreign.changed = self.foreign.changed or bool(self.foreign and change.won)
        for gained in subtract(change.gained, self.awaited(change.won)):
            self._gain(ring, gained)
        if change.gained:
            self.foreign.drop_owned(self.has_received, ring, change.gained)
        return change

    def _gain(self, ring: RingId, gained: Range) -> None:
        self.pools.gain(ring, gained)
        in_use = self.foreign.within(ring, gained)  # what comes back in use is not free
        for kept in (
            *in_use,
            *meeting(self.loans.ranges(ring), gained),
            *meeting(self.cooldowns.withheld(ring), gained),
        ):
            self.pools.remove_free(ring, kept)

    def give_away(self, ring: RingId, addresses: Range, receiver: Peer) -> RingChange:
        """
        Transfer addresses to another daemon.

        They are free, or `Space.donate` has removed them from the free ones.
        """
        delta = grant(self.rings[ring], addresses, self.me, receiver)
        self.pools.lose(ring, addresses)
        self.changes.lost = True
        return self.rings.merge(ring, delta)

    def restate(self, ring: RingId, addresses: Range, now: float) -> list[Step]:
        """Raise the token of addresses that this daemon owns."""
        change = self.rings.merge(ring, grant(self.rings[ring], addresses, self.me, self.me))
        assert change.persist is not None, "a higher epoch always changes the ring"
        self._coalescer.expect(ring, addresses, now)
        return [change.persist, *change.news]

    def has_received(self, ring: RingId, addresses: Range) -> bool:
        """Whether this daemon owns a whole range, and every grant of it has arrived."""
        run = self.rings[ring].at(addresses.start)
        if run is not None and addresses.stop <= run.stop and run.author == self.me:
            return run.owner == self.me
        return sum(owned.size for owned in self._received(ring, addresses)) == addresses.size

    def _received(self, ring: RingId, addresses: Range) -> Iterator[Range]:
        for run in self.rings[ring].within(addresses):
            if run.owner == self.me and not self._is_awaited(run):
                yield run.range

    def awaited(self, runs: Iterable[Run]) -> list[Range]:
        """
        The ranges of those runs that this daemon owns by gossip, while their grant is still under way.

        A leaving daemon, or the owner of a sticky name, also grants allocations. So the addresses are not
        used before.
        """
        return [run.range for run in runs if self._is_awaited(run)]

    def current_holder(self, run: Run) -> Peer:
        """The daemon that has the allocations of a run: the owner, or the donor until its grant arrives."""
        return run.author if self._is_awaited(run) else run.owner

    def holder_at(self, ring: RingId, address: int) -> Peer | None:
        """As `current_holder`, of one address; None if it has no owner."""
        run = self.rings[ring].at(address)
        return None if run is None else self.current_holder(run)

    def is_earlier(self, peer: Peer | None) -> bool:
        """Whether a peer is another identity of this daemon."""
        return peer is not None and peer.name == self.me.name and peer != self.me

    def _is_awaited(self, run: Run) -> bool:
        """As `awaited`, of one run."""
        if run.author == self.me or run.owner != self.me:
            return False
        return run.author in self.departing or run.start in NAMES or is_marked(run)

    def receive_awaited(self, ring: RingId, addresses: Range, now: float) -> None:
        """Start to use addresses that were awaited: their grant has arrived."""
        self._gain(ring, addresses)
        self.changes.gained.append((ring, addresses))
        for loan in self.allocations.held_within(ring, addresses):  # they may no longer count as foreign
            self.pools.remove_free(ring, loan.range)
        self.foreign.drop_owned(self.has_received, ring, (addresses,))
        self._coalescer.expect(ring, addresses, now)

    def dated(self, allocation: Allocation, now: float) -> Allocation:
        """An allocation that begins now, without a request that has the time."""
        offset_s = self.clock_offset_s
        if offset_s is None:
            return allocation
        since = int(now + offset_s)
        return allocation.idle_since(since) if allocation.waits else allocation._replace(since=since)

    def receive_allocation(self, allocation: Allocation, boot: str = "") -> None:
        """Store an allocation that another daemon made, of addresses that are free here."""
        self.allocations.add(allocation, boot)
        for ring, addresses in allocation.ranges:
            self.pools.mark_used(ring, addresses)
        self._note_foreign(allocation)

    def drop_allocation(self, allocation: Allocation) -> tuple[RecordKey, ...]:
        """Delete an allocation that goes to another daemon, and return the records to delete."""
        self.allocations.remove(allocation, Ending.TRANSFERRED)
        self.changes.lost = True
        for ring, addresses in allocation.ranges:
            self.pools.unmark_used(ring, addresses)
        return (Leased(allocation).record_key,)

    def announce(self, change: RingChange, now: float) -> list[Step]:
        """Publish a change that is on disk, report lost addresses, and coalesce gained ones later."""
        lost = (part for part in change.lost if part.start not in NAMES)  # decisions take unused ones
        for gained in change.gained:
            self._coalescer.expect(change.ring, gained, now)
        return [
            *change.news,
            *(report_lost(change.ring, part, self.rings, self.allocations) for part in lost),
        ]

    def renew_tokens(self, at: float) -> None:
        """Have `coalesce` renew all tokens of this daemon that are older than a mark, by this time."""
        self._coalescer.renew_at = min(self._coalescer.renew_at, at)

    def coalesce(self, now: float) -> list[Step]:
        """Join neighbouring runs of this daemon where it has gained some, and renew old tokens."""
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
            change = self.merge(ring, self._coalescer.joined(ring, before, addresses, generation_min))
            assert not change.gained, "coalescing moves no address"
            steps += [*change.writes, *change.news]
            removed += len(before) - len(self.rings[ring])
            if removed > RUNS_MAX // 2:  # this range may have more neighbours, but clients come first
                self._coalescer.expect(ring, addresses, now)
                break
        return steps

    def _restatable(self, ring: RingId, run: Run) -> bool:
        """Whether this daemon may give a run a new token: it owns the run, and every grant has arrived."""
        if run.owner != self.me or self._is_awaited(run):
            return False
        # A renewed token would let a removal free an address that the absent member still uses.
        loans = self.loans.meeting(ring, run.range) if self.trust.absent else ()
        return not any(lent.holder in self.trust.absent for lent in loans)
