"""
Creates pools that match those of another IPAM, and protects its addresses during a migration.

The import runs on one node at a time, and each node claims only the addresses of its own pods. Until then, no
other node may allocate those addresses. The first import therefore reserves the addresses of all nodes, and
each import later lifts the reservations of the addresses that it has claimed.

An import can be repeated with the same input, and must not then reserve addresses that have been released in
the meantime. To detect a repetition, the first import labels the pool with a *digest* (a hash) of the
addresses that it has reserved.

- The *source* is the IPAM that is being replaced, and a *source pool* is one of its pools or subnets.
- An *entry* is an address that the source has allocated.
- The *busy* addresses are those that the source has allocated or may allocate next. For Calico, these are
  whole blocks.
- A *derived* pool is one that the controller maintains for NetworkAttachmentDefinitions (NADs). It covers
  only a part of its subnet, and the controller can change that part. Its digest therefore covers the entries
  of the whole subnet.
- A subnet is *settled* once all its entries have been reserved in some pool, and only then is that digest
  written. If an entry of a settled subnet is neither reserved nor allocated, it must have been released, even
  if its address is no longer in any pool.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import count
from typing import Literal, TypeAlias, TypedDict

from ring.address import (
    Family,
    Range,
    format_address,
    format_range,
    format_ranges,
    meeting,
    parse_range,
    subtract,
    union,
)
from weaveipam.cli.common import Failure, Refused, ask, ask_with_consensus
from weaveipam.cli.imports.addresses import ImportOptions, Outcome, PoolRow
from weaveipam.cli.imports.reservation_labels import FINISHED, KEPT, UNRECORDED, ranges_patch, read_ranges
from weaveipam.client import api
from weaveipam.client.responses import ChangedPool, PoolChanged
from weaveipam.config.pool_printer import as_defined
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import (
    DEFAULT_NETWORK,
    DIGEST_LABEL,
    NAD_NAMESPACE_LABEL,
    NAME_CHARACTERS_MAX,
)
from weaveipam.core.protocol.wording import listed
from weaveipam.integrations.migration.cluster import SourcePool
from weaveipam.integrations.migration.entries import Address, Attachment, SourceEntry
from weaveipam.integrations.migration.range_index import RangeIndex, Ranges, as_range

CONSENSUS_TIMEOUT_S = 15.0
"""How many seconds to wait for consensus on a pool change."""
CREATED, EXISTS = "created", "exists"
"""The outcomes for a pool, besides `Outcome.FAILED`. In a dry run, `CREATED` means "would be created"."""
ATTEMPTS_MAX = 20
"""The maximum number of attempts to update the pools while imports on other nodes also update them."""
ADOPTIONS_MAX = 3
"""
The maximum number of attempts to create or widen a pool.

More attempts rarely help, because all nodes make the same change.
"""

Pool: TypeAlias = ChangedPool
"""A pool as the HTTP API returns it."""
LabelPatch: TypeAlias = dict[str, str | None]
"""Changes to a pool's labels. None removes a label."""


class Patch(TypedDict, total=False):
    """The settings that an import changes in an existing pool."""

    ranges: list[str | Mapping[str, object]]
    reserve: list[str] | None
    labels: LabelPatch


class PoolAdopter:
    """
    Creates and updates the pools of one network for an import, through the local daemon.

    Call `create_pools` and `reserve` before claiming this node's addresses, and `release` afterwards.
    """

    def __init__(
        self,
        options: ImportOptions,
        source_pools: Sequence[SourcePool],
        entries: Iterable[SourceEntry],
        unrecorded: Iterable[Address],
    ) -> None:
        """
        Reads the existing pools from the daemon.

        Args:
            options: The options of the command.
            source_pools: The source's pools.
            entries: The source's entries on all nodes.
            unrecorded: Addresses that pods use, although the source has no entry for them.
        """
        self._unrecorded = Ranges(map(as_range, unrecorded))
        self._options = options
        self._source_pools = source_pools
        self._entries: RangeIndex[SourceEntry] = RangeIndex()
        for entry in sorted(entries, key=lambda entry: entry.address):
            self._entries.add(*as_range(entry.address), entry)
        self._busy = Ranges((pool.family, part) for pool in source_pools for part in pool.busy)
        """The addresses that the source has allocated, or may allocate next."""
        self._source_reservations = Ranges(
            (pool.family, part) for pool in source_pools for part in pool.reserved
        )
        """The source's own reservations, which outlast the import."""
        self._calico_edges = Ranges(
            parse_range(text) for pool in source_pools for text in pool.settings.get("reserve", ())
        )
        """The first and last addresses of Calico's pools, which stay reserved after the import."""
        self.planned: list[tuple[Family, Range]] = []
        """The ranges that a real run would have added to pools. Only a dry run fills this list."""
        self._subnets: RangeIndex[SourcePool] = RangeIndex()
        """The source pools whose addresses may be spread over several pools."""
        for pool in source_pools:
            if pool.assignable is not None:
                self._subnets.add(pool.family, pool.range, pool)
        self._covered_subnets: set[tuple[Family, Range]] = set()
        """The subnets for which all necessary pools exist."""
        self._refresh()

    def _refresh(self) -> None:
        """Reads the pools from the daemon again, and indexes those in the import's network."""
        pools = ask(api.POOLS)
        self._used_names = {pool["name"] for pool in pools}
        self._pools: list[Pool] = []
        self._by_range: RangeIndex[Pool] = RangeIndex()
        for pool in pools:
            if pool["network"] == (self._options.network or DEFAULT_NETWORK):
                self._remember_pool(pool)

    def _remember_pool(self, pool: Pool) -> None:
        self._pools.append(pool)
        self._used_names.add(pool["name"])
        for text in pool["ranges"]:
            self._by_range.add(*parse_range(text), pool)

    def _overlapping(self, source_pool: SourcePool) -> list[Pool]:
        """Returns the existing pools that overlap a source pool, without duplicates."""
        pools = self._by_range.overlapping(source_pool.family, source_pool.range)
        return list({pool["name"]: pool for pool in pools}.values())

    def addresses(self, *fields: Literal["excluded", "reserved", "gateways"]) -> Ranges:
        """Returns the addresses that the pools list in the given fields, such as `excluded`."""
        return Ranges(parse_range(text) for pool in self._pools for field in fields for text in pool[field])

    def create_pools(self, is_running: Callable[[SourceEntry], bool]) -> list[PoolRow]:
        """
        Creates or widens pools together with their reservations, and returns a row for each source pool.

        Args:
            is_running: Returns whether an entry is known to be in use, even if its reservation was removed.

        Raises:
            Failure: the cluster rejects the reservations in an existing pool.
        """
        if any(source_pool.assignable is not None for source_pool in self._source_pools):
            # Reserve first, because an existing pool starts to serve its part of a NAD's range as soon as the
            # rest of the range has a pool.
            self.reserve()
        rows = []
        for source_pool in self._source_pools:
            row = self._ensure_pool(source_pool, is_running)
            for _ in range(ADOPTIONS_MAX - 1):
                if row["outcome"] == Outcome.FAILED:  # another node may have just made the same change
                    self._refresh()
                    row = self._ensure_pool(source_pool, is_running)
            if row["outcome"] != Outcome.FAILED:
                self._covered_subnets.add((source_pool.family, source_pool.range))
            rows.append(row)
        return rows

    def _ensure_pool(self, source_pool: SourcePool, is_running: Callable[[SourceEntry], bool]) -> PoolRow:
        """Makes sure that a source pool's addresses are in a pool, and returns its output row."""
        pools = self._overlapping(source_pool)
        has_nad = NAD_NAMESPACE_LABEL in source_pool.settings.get("labels", {})
        # A derived pool outlives its last NAD while addresses are in use.
        if source_pool.assignable is not None and (has_nad or any(map(_is_derived, pools))):
            return self._ensure_subnet_pools(source_pool, pools, is_running)
        ranges = format_ranges(source_pool.family, [source_pool.range])
        if not pools:
            return self._create(source_pool, [source_pool.range], source_pool.notes)
        if problem := _find_conflict(pools[0], source_pool):
            return _row(source_pool.name, ranges, Outcome.FAILED, problem)
        return _existing_row(pools[0], source_pool, ())

    def _ensure_subnet_pools(
        self, source_pool: SourcePool, pools: Sequence[Pool], is_running: Callable[[SourceEntry], bool]
    ) -> PoolRow:
        """
        Creates or widens pools until they cover the needed parts of a subnet, and returns its output row.

        An address is needed if it is in use, or if a NAD can assign it. `pools` are the existing pools that
        overlap the subnet.
        """
        family = source_pool.family
        for_pods = [pool for pool in pools if not _is_for_services(pool)]
        busy = subtract(source_pool.busy, _ranges_of(for_pods, family))
        if self._is_settled(source_pool):
            entries = (entry for part in busy for entry in self._entries.overlapping(family, part))
            busy = union(_entry_ranges(filter(is_running, entries)))
        needed = union((*(source_pool.assignable or ()), *busy))
        notes = []
        for pool in filter(_is_for_services, pools):
            name = pool["name"]
            if used := _format_overlap(pool, family, busy):
                problem = (
                    f"pool {name} assigns {used} to Services, but whereabouts has allocated these addresses "
                    "to pods. Remove the overlap, and import again"
                )
                return _row(source_pool.name, format_ranges(family, needed), Outcome.FAILED, problem)
            if overlap := _format_overlap(pool, family, needed):
                notes.append(f"{overlap} is left out, because pool {name} assigns it to Services")
        missing = subtract(needed, _ranges_of(pools, family))
        imported_pool = next((pool for pool in self._pools if _is_imported_for(pool, source_pool)), None)
        if missing and imported_pool is not None:
            return self._widen(imported_pool, source_pool, missing, busy, notes)
        if missing:
            first, last = source_pool.range.start, source_pool.range.stop - 1
            ends = union((Range(first, first + 1), Range(last, last + 1)))
            # Use the whole subnet if no pool overlaps it, and at most its first and last address are not
            # needed.
            is_whole = not pools and not subtract(subtract([source_pool.range], missing), ends)
            return self._create(source_pool, [source_pool.range] if is_whole else missing, notes)
        covering = [pool for pool in (*for_pods, *pools) if _format_overlap(pool, family, needed)]
        return _existing_row(imported_pool or (covering or pools)[0], source_pool, notes)

    def _create(self, source_pool: SourcePool, parts: Sequence[Range], notes: Sequence[str]) -> PoolRow:
        """Creates a pool with the given parts of a source pool, and returns its output row."""
        name, family = self._choose_name(source_pool.name), source_pool.family
        ranges = format_ranges(family, parts)
        settings = {"name": name, "ranges": ranges, "network": self._options.network, **source_pool.settings}
        if list(parts) != [source_pool.range]:
            settings |= _link_settings(source_pool)
            settings["labels"] = self._derived_labels(source_pool)
        to_reserve = (self._source_reservations, self._busy, self._unrecorded)
        reserved = [part for addresses in to_reserve for part in _inside(addresses, ranges, family)]
        settings["reserve"] = [*settings.get("reserve", ()), *format_ranges(family, union(reserved))]
        if digest := self._digest(format_ranges(family, [source_pool.range])):
            settings["labels"] = {**settings.get("labels", {}), DIGEST_LABEL: digest}
        if labels := self._label_unrecorded({}, ranges, family):
            settings["labels"] = {**settings.get("labels", {}), **labels}
        try:
            if self._options.dry_run:
                self.planned += map(parse_range, ranges)
            else:
                self._remember_pool(_apply(api.create_pool(as_defined(settings), CONSENSUS_TIMEOUT_S)))
        except Refused as refused:
            return _row(name, ranges, Outcome.FAILED, refused.message)
        return _row(name, ranges, CREATED, ". ".join(notes))

    def _label_unrecorded(
        self, labels: Mapping[str, str], ranges: Iterable[str], family: Family
    ) -> LabelPatch:
        """Returns the changes to a pool's labels that record the unrecorded addresses in its new ranges."""
        added = ((family, part) for part in _inside(self._unrecorded, ranges, family))
        return ranges_patch(labels, UNRECORDED, [*read_ranges(labels, UNRECORDED), *added])

    def _derived_labels(self, source_pool: SourcePool) -> Mapping[str, str]:
        """
        Returns the labels for a new pool that covers only a part of a subnet.

        If the subnet's NADs have all been deleted, the namespace label is copied from an existing derived
        pool.
        """
        if "labels" in source_pool.settings:
            return dict(source_pool.settings["labels"])
        derived = next(filter(_is_derived, self._overlapping(source_pool)))
        return {NAD_NAMESPACE_LABEL: derived["definition"]["labels"][NAD_NAMESPACE_LABEL]}

    def _widen(
        self,
        pool: Pool,
        source_pool: SourcePool,
        missing: Sequence[Range],
        busy: Sequence[Range],
        notes: Sequence[str],
    ) -> PoolRow:
        """Adds the `missing` addresses to a pool, and reserves the `busy` ones in the same change."""
        name, family = pool["name"], source_pool.family
        added = format_ranges(family, missing)
        busy = union((*busy, *_inside(self._unrecorded, added, family)))
        tables = [
            {
                "range": text,
                "reserve": format_ranges(family, meeting(busy, part)),
                **_link_settings(source_pool),
            }
            for text, part in zip(added, missing, strict=True)
        ]
        patch: Patch = {"ranges": [*pool["definition"]["ranges"], *tables]}
        ranges = [*pool["ranges"], *added]
        # A digest that covers only the pool's own ranges would no longer match after the change.
        if self._has_reserved_entries(pool) and not self._is_settled(source_pool):
            patch["labels"] = {DIGEST_LABEL: self._digest(ranges) or None}
        if labels := self._label_unrecorded(_labels_of(pool), added, family):
            patch["labels"] = patch.get("labels", {}) | labels
        try:
            if self._options.dry_run:
                self.planned += map(parse_range, added)
            else:
                ranges = _apply(api.change_pool(name, patch, CONSENSUS_TIMEOUT_S))["ranges"]
                self._refresh()
        except Refused as refused:
            return _row(name, added, Outcome.FAILED, refused.message)
        verb = "would add" if self._options.dry_run else "added"
        return _row(name, ranges, EXISTS, ". ".join([f"{verb} {listed(added)}", *notes]))

    def _choose_name(self, name: str) -> str:
        """Returns an unused pool name: the source's name, shortened or numbered if necessary."""
        names = (name if number == 1 else f"{name}-{number}" for number in count(1))
        return next(candidate for candidate in map(_shorten, names) if candidate not in self._used_names)

    def _entries_in(self, ranges: Iterable[str]) -> list[SourceEntry]:
        return [entry for text in ranges for entry in self._entries.overlapping(*parse_range(text))]

    def _digest(self, ranges: Iterable[str]) -> str:
        """
        Returns a digest of the entries in the ranges, or "" if there are none.

        The digest does not depend on which pods the input lists, so it is the same on every node.
        """
        lines = set()
        for entry in self._entries_in(ranges):
            holder = entry.holder.container_id if isinstance(entry.holder, Attachment) else entry.holder
            lines.add(f"{format_address(*entry.address)} {holder}")
        return hashlib.sha256(ascii(sorted(lines)).encode()).hexdigest()[:16] if lines else ""

    def _subnets_of(self, pool: Pool) -> list[SourcePool]:
        """Returns the source's subnets that overlap a pool, without duplicates."""
        subnets = (
            subnet for text in pool["ranges"] for subnet in self._subnets.overlapping(*parse_range(text))
        )
        return list({(subnet.family, subnet.range): subnet for subnet in subnets}.values())

    def _subnet_digest(self, pool: Pool) -> str:
        """Returns the digest of the entries in a pool and in the rest of its subnets."""
        subnets = (format_range(subnet.family, subnet.range) for subnet in self._subnets_of(pool))
        return self._digest([*pool["ranges"], *subnets])

    def _has_reserved_entries(self, pool: Pool) -> bool:
        """
        Returns whether an earlier import has reserved the pool's entries, according to the pool's digest.

        This is also true for a pool that has neither entries nor a digest.
        """
        return _digest_of(pool) in {self._digest(pool["ranges"]), self._subnet_digest(pool)}

    def _is_settled(self, subnet: SourcePool) -> bool:
        """Returns whether an import has reserved all entries of a subnet."""
        # Ignore pools for Services. If one has a digest, it was left by an import that failed because that
        # pool overlaps the subnet.
        pools = (pool for pool in self._overlapping(subnet) if not _is_for_services(pool))
        return any(_digest_of(pool) == self._subnet_digest(pool) for pool in pools)

    def _settled_ranges(self) -> list[tuple[Family, Range]]:
        """Returns the ranges of the settled subnets."""
        subnets = (subnet for subnet in self._source_pools if subnet.assignable is not None)
        return [(subnet.family, subnet.range) for subnet in subnets if self._is_settled(subnet)]

    def reserve(self) -> None:
        """
        Reserves the unrecorded addresses, and the entries of each pool that no import has reserved yet.

        Raises:
            Failure: the cluster rejects the change.
        """

        def plan() -> dict[str, Patch]:
            settled = Ranges(self._settled_ranges())
            return {pool["name"]: self._plan_reserve(pool, settled) for pool in self._pools}

        self._update(plan)

    def _plan_reserve(self, pool: Pool, settled: Ranges) -> Patch:
        """Returns the patch that `reserve` applies to a pool. `settled` has the ranges of settled subnets."""
        ranges = pool["ranges"]
        is_done = self._has_reserved_entries(pool) or not self._digest(ranges)
        is_new, after = False, {}
        for family in Family:
            before = _reserved(pool, family)
            added = [
                *_inside(self._source_reservations, ranges, family),
                *_inside(self._unrecorded, ranges, family),
            ]
            for block in _inside(self._busy, ranges, family):
                if is_done or settled.inside(family, block):
                    continue
                is_new = True
                if meeting(before, block):
                    # Reserving the whole block would hide the operator's reservations in it.
                    added += _entry_ranges(self._entries.overlapping(family, block))
                else:
                    added.append(block)
            after[family] = subtract(union((*before, *added)), _never_allocated(pool, family))
        labels = self._plan_label(pool, is_new=is_new) | self._plan_exceptions(pool, is_new=is_new)
        return _patch(pool, after, labels)

    def _plan_exceptions(self, pool: Pool, *, is_new: bool) -> LabelPatch:
        """Returns the changes to a pool's `reservation_labels`, before the import reserves addresses."""
        if not self._subnets_of(pool):
            return {}
        labels = _labels_of(pool)
        unrecorded, kept = read_ranges(labels, UNRECORDED), []
        for family in Family:
            before = subtract(_reserved(pool, family), _labelled(pool, UNRECORDED, family))
            kept += [(family, part) for part in before if self._busy.inside(family, part)]
            added = subtract(_inside(self._unrecorded, pool["ranges"], family), before)
            unrecorded += [(family, part) for part in added]
        patch = ranges_patch(labels, UNRECORDED, unrecorded)
        if is_new and (FINISHED in labels or not _digest_of(pool)):
            patch |= ranges_patch(labels, KEPT, kept) | {FINISHED: None}
        return patch

    def _plan_label(self, pool: Pool, *, is_new: bool) -> LabelPatch:
        """Returns the change to a pool's digest label. `is_new` is set if its entries are being reserved."""
        subnets = self._subnets_of(pool)
        is_complete = all((subnet.family, subnet.range) in self._covered_subnets for subnet in subnets)
        digest = ""
        if is_new:
            digest = self._digest(pool["ranges"])
        elif subnets and is_complete and (_digest_of(pool) or _is_derived(pool)):
            digest = self._subnet_digest(pool)
        if digest in {"", _digest_of(pool)}:
            return {}
        return {DIGEST_LABEL: digest}

    def release(
        self, list_allocated: Callable[[], Collection[Address]], awaited: Collection[str]
    ) -> Collection[Address]:
        """
        Lifts the reservations of the allocated entries, and of the unused addresses in their blocks.

        Args:
            list_allocated: Returns the addresses that are currently allocated on any daemon.
            awaited: The nodes that can still run an import. Their blocks stay reserved until they do.

        Returns:
            The last result of `list_allocated`.

        Raises:
            Failure: the cluster rejects the change.
        """
        allocated: Collection[Address] = ()

        def plan() -> dict[str, Patch]:
            nonlocal allocated
            allocated = list_allocated() if self._pools else ()
            return {pool["name"]: self._plan_release(pool, allocated, awaited) for pool in self._pools}

        self._update(plan)
        return allocated

    def _plan_release(self, pool: Pool, allocated: Collection[Address], awaited: Collection[str]) -> Patch:
        """Returns the patch that `release` applies to a pool."""
        ranges, after = pool["ranges"], {}
        for family in Family:
            before = _reserved(pool, family)
            unavailable = union((*before, *_never_allocated(pool, family)))
            freed: list[Range] = []
            for block in _inside(self._busy, ranges, family):
                entries = self._entries.overlapping(family, block)
                freed += _entry_ranges(entry for entry in entries if entry.address in allocated)
                pending = _entry_ranges(
                    entry for entry in entries if entry.node in awaited and entry.address not in allocated
                )
                unused = subtract([block], _entry_ranges(entries))
                # An import reserves all of a block's unused addresses. If only some of them are reserved, the
                # reservations must be the operator's.
                is_reserved_by_import = not subtract(unused, meeting(unavailable, block))
                if is_reserved_by_import and not any(meeting(before, single) for single in pending):
                    freed += unused
            permanent = [
                *_inside(self._source_reservations, ranges, family),
                *_inside(self._calico_edges, ranges, family),
                *_reserved_by_operator(pool, family),
            ]
            after[family] = subtract(before, subtract(union(freed), union(permanent)))
        return _patch(pool, after, {})

    def reserved_by_import(self) -> Ranges:
        """Returns the addresses whose reservations `finish` would lift."""
        return Ranges(
            (family, part) for pool in self._pools for family in Family for part in self._lifted(pool, family)
        )

    def _lifted(self, pool: Pool, family: Family) -> tuple[Range, ...]:
        entries = _inside(self._busy, pool["ranges"], family) if _digest_of(pool) else ()
        ours = [*subtract(entries, _reserved_by_operator(pool, family)), *_labelled(pool, UNRECORDED, family)]
        reserved = _reserved(pool, family)
        return subtract(reserved, subtract(reserved, union(ours)))

    def finish(self) -> None:
        """Lifts the import's remaining reservations. Raises `Failure` if the cluster rejects the change."""
        self._update(lambda: {pool["name"]: self._plan_finish(pool) for pool in self._pools})

    def _plan_finish(self, pool: Pool) -> Patch:
        if not self._subnets_of(pool):
            return {}
        after = {family: subtract(_reserved(pool, family), self._lifted(pool, family)) for family in Family}
        before = _labels_of(pool)
        labels = ranges_patch(before, KEPT, ()) | ranges_patch(before, UNRECORDED, ())
        if _digest_of(pool) and FINISHED not in before:
            labels[FINISHED] = "true"
        return _patch(pool, after, labels)

    def _update(self, plan: Callable[[], Mapping[str, Patch]]) -> None:
        """
        Applies the patches that `plan` returns for each pool name, and repeats until there are no new ones.

        Repeating is necessary because imports on other nodes can overwrite a patch. However, the same patch
        is never applied twice. The controller restores reservations that come from a WeaveReservation, and
        the import would otherwise keep removing them.
        """
        applied: list[tuple[str, Patch]] = []
        for _ in range(ATTEMPTS_MAX):
            self._refresh()
            patches = {
                name: patch for name, patch in plan().items() if patch and (name, patch) not in applied
            }
            if not patches or self._options.dry_run:
                return
            try:
                for name, patch in patches.items():
                    ask_with_consensus(api.change_pool(name, patch, CONSENSUS_TIMEOUT_S, free_addresses=True))
                    applied.append((name, patch))
            except Refused as refused:
                if refused.reason != Reason.CONFLICT:
                    raise
        raise Failure(f"the reservations of {', '.join(patches)} keep changing. Repeat the import")

    def imported(self) -> Ranges:
        """Returns the addresses that no longer await an import, because their reservation was lifted."""
        done = self._settled_ranges()
        for pool in filter(self._has_reserved_entries, self._pools):
            done += map(parse_range, pool["ranges"])
        reserved = {
            family: union(part for pool in self._pools for part in _reserved(pool, family))
            for family in Family
        }
        return Ranges(
            (family, part)
            for family, whole in done
            for part in subtract([whole], meeting(reserved[family], whole))
        )

    def still_reserved(self, allocated: Collection[Address]) -> dict[str, list[str]]:
        """Returns the entries that are reserved but not allocated, as ranges by pool name."""
        ranges_by_pool: dict[str, list[str]] = {}
        for pool in self._pools:
            pending = [entry for entry in self._entries_in(pool["ranges"]) if entry.address not in allocated]
            for family in Family:
                unallocated = union(_entry_ranges(entry for entry in pending if entry.address[0] is family))
                if reserved := subtract(unallocated, subtract(unallocated, _reserved(pool, family))):
                    ranges_by_pool.setdefault(pool["name"], []).extend(format_ranges(family, reserved))
        return ranges_by_pool


def _apply(change: api.Call[PoolChanged]) -> Pool:
    """Creates or changes a pool, and returns it. Raises `Refused` if the cluster rejects the change."""
    pool = ask_with_consensus(change)["pool"]
    assert pool is not None, "only a deletion has no pool"
    return pool


def _find_conflict(pool: Pool, source_pool: SourcePool) -> str:
    """Explains why an overlapping pool cannot stand in for a whole source pool, or returns "" if it can."""
    name, overlap = pool["name"], meeting(_of_family(pool["ranges"], source_pool.family), source_pool.range)
    if overlap == (source_pool.range,):
        return ""
    present = ", ".join(format_ranges(source_pool.family, overlap))
    missing = format_ranges(source_pool.family, subtract((source_pool.range,), overlap))
    options = " ".join(f"--add-range {text}" for text in missing)
    return (
        f"pool {name} has a part of these addresses: {present}. "
        f"Add the others, and import again: weaveipam pool change {name} {options}"
    )


def _is_derived(pool: Pool) -> bool:
    """Returns whether the controller derives the pool's ranges from NADs."""
    return NAD_NAMESPACE_LABEL in pool["definition"].get("labels", {}) and not _is_for_services(pool)


def _is_for_services(pool: Pool) -> bool:
    return bool(pool["definition"].get("services"))


def _is_imported_for(pool: Pool, source_pool: SourcePool) -> bool:
    """Returns whether a derived pool has the name that an import would give it for this source pool."""
    number = re.search(r"-\d+$", pool["name"])
    names = (source_pool.name, source_pool.name + (number[0] if number else ""))
    return _is_derived(pool) and pool["name"] in map(_shorten, names)


def _shorten(name: str) -> str:
    return name[-NAME_CHARACTERS_MAX:].lstrip("-._")


def _link_settings(source_pool: SourcePool) -> dict[str, int | bool]:
    """
    Returns the settings for a part of a subnet.

    The part uses the subnet's prefix length, and has no broadcast address of its own even if it happens to be
    a CIDR.
    """
    return {"prefix_length": source_pool.family.prefix_length(source_pool.range.size), "set_aside": False}


def _format_overlap(pool: Pool, family: Family, addresses: Sequence[Range]) -> str:
    """Formats the part of the sorted `addresses` that is in a pool, or returns "" if there is none."""
    parts = [part for whole in _of_family(pool["ranges"], family) for part in meeting(addresses, whole)]
    return listed(format_ranges(family, union(parts))) if parts else ""


def _ranges_of(pools: Iterable[Pool], family: Family) -> tuple[Range, ...]:
    return _of_family((text for pool in pools for text in pool["ranges"]), family)


def _existing_row(pool: Pool, source_pool: SourcePool, notes: Sequence[str]) -> PoolRow:
    if pool["name"] != source_pool.name:
        notes = [f"it has the addresses of {source_pool.name}", *notes]
    return _row(pool["name"], pool["ranges"], EXISTS, ". ".join(notes))


def _patch(pool: Pool, reserved: Mapping[Family, tuple[Range, ...]], labels: LabelPatch) -> Patch:
    """Returns the patch that sets a pool's reservations unless they already match, and changes its labels."""
    patch: Patch = {"labels": labels} if labels else {}
    if any(reserved[family] != _reserved(pool, family) for family in Family):
        patch["reserve"] = [
            text for family in Family for text in format_ranges(family, reserved[family])
        ] or None
    return patch


def _digest_of(pool: Pool) -> str:
    return _labels_of(pool).get(DIGEST_LABEL, "")


def _labels_of(pool: Pool) -> dict[str, str]:
    return dict(pool["definition"].get("labels", {}))


def _labelled(pool: Pool, key: str, family: Family) -> tuple[Range, ...]:
    """Returns the ranges of one family that a pool's `reservation_labels` store under a key."""
    return union(part for other, part in read_ranges(_labels_of(pool), key) if other is family)


def _reserved_by_operator(pool: Pool, family: Family) -> tuple[Range, ...]:
    """Returns the ranges that must stay reserved even if they contain entries."""
    return _reserved(pool, family) if FINISHED in _labels_of(pool) else _labelled(pool, KEPT, family)


def _reserved(pool: Pool, family: Family) -> tuple[Range, ...]:
    """Returns a pool's reserved addresses in one family, without its gateways and excluded addresses."""
    parts = [part for part in pool["definition"]["ranges"] if isinstance(part, dict)]
    listed = _of_family((text for part in parts for text in part.get("reserve", ())), family)
    return subtract(listed, _never_allocated(pool, family))


def _never_allocated(pool: Pool, family: Family) -> tuple[Range, ...]:
    """Returns a pool's excluded addresses and gateways in one family."""
    return _of_family([*pool["excluded"], *pool["gateways"]], family)


def _entry_ranges(entries: Iterable[SourceEntry]) -> list[Range]:
    """Returns the address of each entry as a range of size one."""
    return [as_range(entry.address)[1] for entry in entries]


def _inside(addresses: Ranges, ranges: Iterable[str], family: Family) -> list[Range]:
    """Returns the parts of `addresses` that lie within `ranges` and belong to one family."""
    return [part for whole in _of_family(ranges, family) for part in addresses.inside(family, whole)]


def _of_family(ranges: Iterable[str], family: Family) -> tuple[Range, ...]:
    return union(addresses for other, addresses in map(parse_range, ranges) if other is family)


def _row(name: str, ranges: list[str], outcome: str, detail: str) -> PoolRow:
    return {"name": name, "ranges": ranges, "outcome": str(outcome), "detail": detail or None}
