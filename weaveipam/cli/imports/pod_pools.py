"""
Creates the pools of another address manager, and reserves its addresses until their nodes import them.

The first node to import a set of entries reserves all of them, and labels the pool with their digest. Each
node then ends the reservation of the addresses that it has allocated. Because of the label, a repeated import
does not reserve addresses again that were released in the meantime.

A pool for NetworkAttachmentDefinitions (NADs) has only a part of its subnet, and the controller changes that
part. Its digest therefore covers the entries of the whole subnet, and is written only when all of them have
been reserved, in whichever pool. From then on the subnet is "settled": an entry that is neither reserved nor
allocated has been released, even if its address has left the pool.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import count
from typing import Any

from ring.address import Family, Range, format_address, format_range, meeting, parse_range, subtract, union
from weaveipam.cli.common import Failure, Refused, ask, ask_members
from weaveipam.cli.imports.addresses import ImportOptions, Outcome
from weaveipam.client.sync_transport import path_of
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import (
    DEFAULT_NETWORK,
    DIGEST_LABEL,
    NAD_NAMESPACE_LABEL,
    NAME_CHARACTERS_MAX,
)
from weaveipam.core.protocol.wording import listed
from weaveipam.integrations.migration.cluster import SourcePool, texts
from weaveipam.integrations.migration.entries import Address, Attachment, SourceEntry
from weaveipam.integrations.migration.range_index import RangeIndex, Ranges, as_range

AGREED_S = 15.0
"""Seconds in which the members must agree to a pool."""
CREATED, EXISTS = "created", "exists"
"""Results for a pool, besides `Outcome.FAILED`. In a dry run: it would be created."""
ATTEMPTS_MAX = 20
"""Attempts to change the pools while imports on other nodes change them too."""
ADOPTIONS_MAX = 3
"""Attempts to create or widen one pool. More rarely help, because all nodes make the same change."""

Pool = Mapping[str, Any]
"""A pool in a response of the daemon."""
Patch = dict[str, Any]


class PoolAdopter:
    """Creates and changes the pools of one network through the daemon on this host."""

    def __init__(
        self,
        options: ImportOptions,
        wanted: Sequence[SourcePool],
        entries: Iterable[SourceEntry],
        unrecorded: Iterable[Address],
    ) -> None:
        """Asks the daemon for its pools. `entries` are of all nodes; `unrecorded` addresses have no entry."""
        self._unrecorded = Ranges(map(as_range, unrecorded))
        self._options = options
        self._wanted = wanted
        self._entries: RangeIndex[SourceEntry] = RangeIndex()
        for entry in sorted(entries, key=lambda entry: entry.address):
            self._entries.add(*as_range(entry.address), entry)
        self._busy = Ranges((pool.family, part) for pool in wanted for part in pool.busy)
        self._permanent = Ranges((pool.family, part) for pool in wanted for part in pool.reserved)
        self._edges = Ranges(
            parse_range(text) for pool in wanted for text in pool.settings.get("reserve", ())
        )
        self.planned: list[tuple[Family, Range]] = []
        """The addresses of pools that a dry run did not create."""
        self._subnets: RangeIndex[SourcePool] = RangeIndex()
        """The source pools whose addresses may be spread over several pools."""
        for pool in wanted:
            if pool.assignable is not None:
                self._subnets.add(pool.family, pool.range, pool)
        self._adopted: set[tuple[Family, Range]] = set()
        """The subnets that have all the pools they need."""
        self._refresh()

    def _refresh(self) -> None:
        pools = ask("GET", "/v1/pools")
        self._taken_names = {pool["name"] for pool in pools}
        self._pools: list[Pool] = []
        self._by_range: RangeIndex[Pool] = RangeIndex()
        for pool in pools:
            if pool["network"] == (self._options.network or DEFAULT_NETWORK):
                self._note(pool)

    def _note(self, pool: Pool) -> None:
        self._pools.append(pool)
        self._taken_names.add(pool["name"])
        for text in pool["ranges"]:
            self._by_range.add(*parse_range(text), pool)

    def _overlapping(self, wanted: SourcePool) -> list[Pool]:
        """The pools that have addresses of a source pool, each once."""
        pools = self._by_range.overlapping(wanted.family, wanted.range)
        return list({pool["name"]: pool for pool in pools}.values())

    def addresses(self, *fields: str) -> Ranges:
        """The addresses that the pools list in these fields, such as `excluded`."""
        return Ranges(parse_range(text) for pool in self._pools for field in fields for text in pool[field])

    def create_pools(self, is_running: Callable[[SourceEntry], bool]) -> list[dict[str, Any]]:
        """
        Creates or widens pools together with their reservations. Returns a row for each source pool.

        Args:
            is_running: Whether an entry is known to be in use, even if its reservation was removed.

        Raises:
            Failure: the members reject the reservations in an existing pool.
        """
        if any(wanted.assignable is not None for wanted in self._wanted):
            # An existing pool starts to serve its part of a NAD's range as soon as the rest has a pool.
            self.reserve()
        rows = []
        for wanted in self._wanted:
            row = self._adopt(wanted, is_running)
            for _ in range(ADOPTIONS_MAX - 1):
                if row["outcome"] == Outcome.FAILED:  # another node may have just made the same change
                    self._refresh()
                    row = self._adopt(wanted, is_running)
            if row["outcome"] != Outcome.FAILED:
                self._adopted.add((wanted.family, wanted.range))
            rows.append(row)
        return rows

    def _adopt(self, wanted: SourcePool, is_running: Callable[[SourceEntry], bool]) -> dict[str, Any]:
        pools = self._overlapping(wanted)
        has_nad = NAD_NAMESPACE_LABEL in wanted.settings.get("labels", {})
        # A derived pool outlives its last NAD while addresses are in use.
        if wanted.assignable is not None and (has_nad or any(map(_is_derived, pools))):
            return self._adopt_parts(wanted, pools, is_running)
        ranges = texts(wanted.family, [wanted.range])
        if not pools:
            return self._create(wanted, [wanted.range], wanted.notes)
        if problem := _find_conflict(pools[0], wanted):
            return _row(wanted.name, ranges, Outcome.FAILED, problem)
        return _existing_row(pools[0], wanted, ())

    def _adopt_parts(
        self, wanted: SourcePool, pools: Sequence[Pool], is_running: Callable[[SourceEntry], bool]
    ) -> dict[str, Any]:
        """Finds a pool for each address that is in use or that a NAD can assign. `pools` overlap `wanted`."""
        family = wanted.family
        for_pods = [pool for pool in pools if not _is_for_services(pool)]
        busy = subtract(wanted.busy, _ranges_of(for_pods, family))
        if self._is_settled(wanted):
            entries = (entry for part in busy for entry in self._entries.overlapping(family, part))
            busy = union(_singles(filter(is_running, entries)))
        needed = union((*(wanted.assignable or ()), *busy))
        notes = []
        for pool in filter(_is_for_services, pools):
            name = pool["name"]
            if used := _shared(pool, family, busy):
                problem = (
                    f"pool {name} assigns {used} to Services, but whereabouts has allocated these addresses "
                    "to pods. Remove the overlap, and import again"
                )
                return _row(wanted.name, texts(family, needed), Outcome.FAILED, problem)
            if shared := _shared(pool, family, needed):
                notes.append(f"{shared} is left out, because pool {name} assigns it to Services")
        missing = subtract(needed, _ranges_of(pools, family))
        own = next((pool for pool in self._pools if _is_imported_for(pool, wanted)), None)
        if missing and own is not None:
            return self._widen(own, wanted, missing, busy, notes)
        if missing:
            first, last = wanted.range.start, wanted.range.stop - 1
            ends = union((Range(first, first + 1), Range(last, last + 1)))
            is_whole = not pools and not subtract(subtract([wanted.range], missing), ends)
            return self._create(wanted, [wanted.range] if is_whole else missing, notes)
        covering = [pool for pool in (*for_pods, *pools) if _shared(pool, family, needed)]
        return _existing_row(own or (covering or pools)[0], wanted, notes)

    def _create(self, wanted: SourcePool, parts: Sequence[Range], notes: Sequence[str]) -> dict[str, Any]:
        name, family = self._choose_name(wanted.name), wanted.family
        ranges = texts(family, parts)
        settings = {"name": name, "ranges": ranges, "network": self._options.network, **wanted.settings}
        if list(parts) != [wanted.range]:
            settings |= _link_settings(wanted)
            settings["labels"] = self._derived_labels(wanted)
        kept_out = (self._permanent, self._busy, self._unrecorded)
        reserved = [part for addresses in kept_out for part in _inside(addresses, ranges, family)]
        settings["reserve"] = [*settings.get("reserve", ()), *texts(family, union(reserved))]
        if digest := self._digest(texts(family, [wanted.range])):
            settings["labels"] = {**settings.get("labels", {}), DIGEST_LABEL: digest}
        try:
            if self._options.dry_run:
                self.planned += map(parse_range, ranges)
            else:
                self._note(ask_members("POST", "/v1/pools", AGREED_S, settings)["pool"])
        except Refused as refused:
            return _row(name, ranges, Outcome.FAILED, refused.message)
        return _row(name, ranges, CREATED, ". ".join(notes))

    def _derived_labels(self, wanted: SourcePool) -> Mapping[str, str]:
        """The labels of a pool for a part of a subnet. If no NAD is left, a derived pool supplies them."""
        if "labels" in wanted.settings:
            return dict(wanted.settings["labels"])
        derived = next(filter(_is_derived, self._overlapping(wanted)))
        return {NAD_NAMESPACE_LABEL: derived["definition"]["labels"][NAD_NAMESPACE_LABEL]}

    def _widen(
        self,
        pool: Pool,
        wanted: SourcePool,
        missing: Sequence[Range],
        busy: Sequence[Range],
        notes: Sequence[str],
    ) -> dict[str, Any]:
        """Adds the `missing` addresses to a pool, and reserves the `busy` ones in the same change."""
        name, family = pool["name"], wanted.family
        added = texts(family, missing)
        busy = union((*busy, *_inside(self._unrecorded, added, family)))
        tables = [
            {"range": text, "reserve": texts(family, meeting(busy, part)), **_link_settings(wanted)}
            for text, part in zip(added, missing, strict=True)
        ]
        patch: Patch = {"ranges": [*pool["definition"]["ranges"], *tables]}
        ranges = [*pool["ranges"], *added]
        # A digest of only the pool's own ranges would no longer match.
        if self._has_reserved(pool) and not self._is_settled(wanted):
            patch["labels"] = {DIGEST_LABEL: self._digest(ranges) or None}
        try:
            if self._options.dry_run:
                self.planned += map(parse_range, added)
            else:
                ranges = ask_members("PATCH", path_of("v1", "pools", name), AGREED_S, patch)["pool"]["ranges"]
                self._refresh()
        except Refused as refused:
            return _row(name, added, Outcome.FAILED, refused.message)
        verb = "would add" if self._options.dry_run else "added"
        return _row(name, ranges, EXISTS, ". ".join([f"{verb} {listed(added)}", *notes]))

    def _choose_name(self, name: str) -> str:
        """The source's name, shortened or numbered if necessary."""
        names = (name if number == 1 else f"{name}-{number}" for number in count(1))
        return next(each for each in map(_shorten, names) if each not in self._taken_names)

    def _entries_in(self, ranges: Iterable[str]) -> list[SourceEntry]:
        return [entry for text in ranges for entry in self._entries.overlapping(*parse_range(text))]

    def _digest(self, ranges: Iterable[str]) -> str:
        """Identifies the entries in some ranges, whichever pods the input lists. Empty if there are none."""
        lines = set()
        for entry in self._entries_in(ranges):
            holder = entry.holder.container_id if isinstance(entry.holder, Attachment) else entry.holder
            lines.add(f"{format_address(*entry.address)} {holder}")
        return hashlib.sha256(ascii(sorted(lines)).encode()).hexdigest()[:16] if lines else ""

    def _subnets_of(self, pool: Pool) -> list[SourcePool]:
        found = (each for text in pool["ranges"] for each in self._subnets.overlapping(*parse_range(text)))
        return list({(each.family, each.range): each for each in found}.values())

    def _subnet_digest(self, pool: Pool) -> str:
        """The digest of the entries in a pool, and in the rest of its subnets."""
        subnets = (format_range(each.family, each.range) for each in self._subnets_of(pool))
        return self._digest([*pool["ranges"], *subnets])

    def _has_reserved(self, pool: Pool) -> bool:
        """Whether the label of a pool shows that its entries have been reserved, or it needs no label."""
        return _digest_of(pool) in {self._digest(pool["ranges"]), self._subnet_digest(pool)}

    def _is_settled(self, subnet: SourcePool) -> bool:
        """Whether an import has reserved all entries of a subnet."""
        # The digest of a Service pool stems from an import that failed because of that pool.
        pools = (pool for pool in self._overlapping(subnet) if not _is_for_services(pool))
        return any(_digest_of(pool) == self._subnet_digest(pool) for pool in pools)

    def _settled(self) -> list[tuple[Family, Range]]:
        subnets = (each for each in self._wanted if each.assignable is not None)
        return [(each.family, each.range) for each in subnets if self._is_settled(each)]

    def reserve(self) -> None:
        """
        Reserves the entries in pools that no import has reserved them in, and the unrecorded addresses.

        Raises:
            Failure: the members reject the change.
        """

        def plan() -> dict[str, Patch]:
            settled = Ranges(self._settled())
            return {pool["name"]: self._plan_reserve(pool, settled) for pool in self._pools}

        self._update(plan)

    def _plan_reserve(self, pool: Pool, settled: Ranges) -> Patch:
        ranges = pool["ranges"]
        is_done = self._has_reserved(pool) or not self._digest(ranges)
        is_new, after = False, {}
        for family in Family:
            before = _reserved(pool, family)
            added = [*_inside(self._permanent, ranges, family), *_inside(self._unrecorded, ranges, family)]
            for block in _inside(self._busy, ranges, family):
                if is_done or settled.inside(family, block):
                    continue
                is_new = True
                if meeting(before, block):
                    # Reserving the whole block would hide the operator's reservations in it.
                    added += _singles(self._entries.overlapping(family, block))
                else:
                    added.append(block)
            after[family] = subtract(union((*before, *added)), _withheld(pool, family))
        return _patch(pool, after) | self._plan_label(pool, is_new=is_new)

    def _plan_label(self, pool: Pool, *, is_new: bool) -> Patch:
        """The patch that updates the digest of a pool. `is_new`: its entries are being reserved now."""
        subnets = self._subnets_of(pool)
        is_complete = all((each.family, each.range) in self._adopted for each in subnets)
        digest = ""
        if is_new:
            digest = self._digest(pool["ranges"])
        elif subnets and is_complete and (_digest_of(pool) or _is_derived(pool)):
            digest = self._subnet_digest(pool)
        if digest in {"", _digest_of(pool)}:
            return {}
        return {"labels": {DIGEST_LABEL: digest}}

    def release(
        self, list_allocated: Callable[[], Collection[Address]], awaited: Collection[str]
    ) -> Collection[Address]:
        """
        Ends the reservation of allocated entries, and of the unused addresses of their blocks.

        Args:
            list_allocated: Returns the addresses that any daemon has allocated now.
            awaited: The nodes that can still run an import. Their blocks stay reserved until they do.

        Returns:
            The last result of `list_allocated`.

        Raises:
            Failure: the members reject the change.
        """
        allocated: Collection[Address] = ()

        def plan() -> dict[str, Patch]:
            nonlocal allocated
            allocated = list_allocated() if self._pools else ()
            return {pool["name"]: self._plan_release(pool, allocated, awaited) for pool in self._pools}

        self._update(plan)
        return allocated

    def _plan_release(self, pool: Pool, allocated: Collection[Address], awaited: Collection[str]) -> Patch:
        ranges, after = pool["ranges"], {}
        for family in Family:
            before = _reserved(pool, family)
            unavailable = union((*before, *_withheld(pool, family)))
            freed: list[Range] = []
            for block in _inside(self._busy, ranges, family):
                entries = self._entries.overlapping(family, block)
                freed += _singles(each for each in entries if each.address in allocated)
                coming = _singles(
                    each for each in entries if each.node in awaited and each.address not in allocated
                )
                unused = subtract([block], _singles(entries))
                # If only some of the unused addresses are reserved, the operator has reserved them.
                is_ours = not subtract(unused, meeting(unavailable, block))
                if is_ours and not any(meeting(before, single) for single in coming):
                    freed += unused
            kept = [*_inside(self._permanent, ranges, family), *_inside(self._edges, ranges, family)]
            after[family] = subtract(before, subtract(union(freed), kept))
        return _patch(pool, after)

    def _update(self, plan: Callable[[], Mapping[str, Patch]]) -> None:
        """
        Applies patches until none is needed, because a patch can overwrite that of another node.

        No patch is applied twice: the controller rightly restores what a WeaveReservation reserves.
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
                    ask_members("PATCH", path_of("v1", "pools", name), AGREED_S, patch)
                    applied.append((name, patch))
            except Refused as refused:
                if refused.reason != Reason.CONFLICT:
                    raise
        raise Failure(f"the reservations of {', '.join(patches)} keep changing. Repeat the import")

    def imported(self) -> Ranges:
        """The addresses where no entry awaits its import: it was reserved once, and no longer is."""
        done = self._settled()
        for pool in filter(self._has_reserved, self._pools):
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
        """The entries that are reserved but not allocated, as ranges by pool name."""
        found: dict[str, list[str]] = {}
        for pool in self._pools:
            left = [each for each in self._entries_in(pool["ranges"]) if each.address not in allocated]
            for family in Family:
                singles = union(_singles(each for each in left if each.address[0] is family))
                if reserved := subtract(singles, subtract(singles, _reserved(pool, family))):
                    found.setdefault(pool["name"], []).extend(texts(family, reserved))
        return found


def _find_conflict(pool: Pool, wanted: SourcePool) -> str:
    """Why an overlapping pool cannot replace a whole source pool; empty if it can."""
    name, shared = pool["name"], meeting(_of_family(pool["ranges"], wanted.family), wanted.range)
    if shared == (wanted.range,):
        return ""
    return (
        f"pool {name} has a part of these addresses: {', '.join(texts(wanted.family, shared))}. "
        f"Give it all of them with weaveipam pool change {name} --range, and import again"
    )


def _is_derived(pool: Pool) -> bool:
    """Whether the controller derives the ranges of a pool from the NADs."""
    return NAD_NAMESPACE_LABEL in pool["definition"].get("labels", {}) and not _is_for_services(pool)


def _is_for_services(pool: Pool) -> bool:
    return bool(pool["definition"].get("services"))


def _is_imported_for(pool: Pool, wanted: SourcePool) -> bool:
    """Whether a pool is derived from NADs, and has a name that an import chooses for a source pool."""
    number = re.search(r"-\d+$", pool["name"])
    names = (wanted.name, wanted.name + (number[0] if number else ""))
    return _is_derived(pool) and pool["name"] in map(_shorten, names)


def _shorten(name: str) -> str:
    return name[-NAME_CHARACTERS_MAX:].lstrip("-._")


def _link_settings(wanted: SourcePool) -> dict[str, Any]:
    """The settings for a part of a subnet. A part that happens to be a CIDR has no broadcast address."""
    return {"prefix_length": wanted.family.prefix_length(wanted.range.size), "set_aside": False}


def _shared(pool: Pool, family: Family, addresses: Sequence[Range]) -> str:
    """Lists those of the sorted `addresses` that are in a pool. Empty if there are none."""
    parts = [part for whole in _of_family(pool["ranges"], family) for part in meeting(addresses, whole)]
    return listed(texts(family, union(parts))) if parts else ""


def _ranges_of(pools: Iterable[Pool], family: Family) -> tuple[Range, ...]:
    return _of_family((text for pool in pools for text in pool["ranges"]), family)


def _existing_row(pool: Pool, wanted: SourcePool, notes: Sequence[str]) -> dict[str, Any]:
    if pool["name"] != wanted.name:
        notes = [f"it has the addresses of {wanted.name}", *notes]
    return _row(pool["name"], pool["ranges"], EXISTS, ". ".join(notes))


def _patch(pool: Pool, reserved: Mapping[Family, tuple[Range, ...]]) -> Patch:
    """The patch that sets a pool's reservations; empty if it has them already."""
    if all(reserved[family] == _reserved(pool, family) for family in Family):
        return {}
    return {"reserve": [text for family in Family for text in texts(family, reserved[family])] or None}


def _digest_of(pool: Pool) -> str:
    return str(pool["definition"].get("labels", {}).get(DIGEST_LABEL, ""))


def _reserved(pool: Pool, family: Family) -> tuple[Range, ...]:
    parts = [part for part in pool["definition"]["ranges"] if isinstance(part, dict)]
    listed = _of_family((text for part in parts for text in part.get("reserve", ())), family)
    return subtract(listed, _withheld(pool, family))


def _withheld(pool: Pool, family: Family) -> tuple[Range, ...]:
    return _of_family([*pool["excluded"], *pool["gateways"]], family)


def _singles(entries: Iterable[SourceEntry]) -> list[Range]:
    return [as_range(entry.address)[1] for entry in entries]


def _inside(addresses: Ranges, ranges: Iterable[str], family: Family) -> list[Range]:
    return [part for whole in _of_family(ranges, family) for part in addresses.inside(family, whole)]


def _of_family(ranges: Iterable[str], family: Family) -> tuple[Range, ...]:
    return union(found for other, found in map(parse_range, ranges) if other is family)


def _row(name: str, ranges: list[str], outcome: str, detail: str) -> dict[str, Any]:
    return {"name": name, "ranges": ranges, "outcome": str(outcome), "detail": detail or None}
