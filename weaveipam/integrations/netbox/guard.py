"""
Prevents NetBox and a pool from allocating the same address.

A pool can grow by taking *blocks*, which are child prefixes of a prefix in NetBox (see `source`). NetBox
remains open to other clients, which could still assign an address inside such a block. So the guard
periodically compares the pool with NetBox, and does three things:

- It reserves in the pool every *foreign* address, which is one that another client has recorded in NetBox.
- It recreates missing records that stop NetBox from offering the pool's addresses (see `protection`).
- It reports *conflicts*: foreign addresses that the pool has already allocated.

Records of this cluster are recognized by a *mark*, a tag in their description. Records that the *mirror* has
written are copies of the cluster's own allocations (see `mirror`), so they do not count as foreign.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ring.address import Family, Range, format_range, meeting, subtract, union
from weaveipam.client.internal_client import InternalClient
from weaveipam.client.responses import Pool
from weaveipam.config.netbox import NetBoxConfig
from weaveipam.config.pool_definition import RangeDefinition, range_tables
from weaveipam.integrations.netbox.blocks import addresses_of, range_of, ranges_in
from weaveipam.integrations.netbox.client import ADDRESSES, BATCH, PREFIXES, RANGES, NetBox, Record
from weaveipam.integrations.netbox.entries import Discrepancy
from weaveipam.integrations.netbox.marks import Mark, vrf_of
from weaveipam.integrations.netbox.protection import Unprotected
from weaveipam.integrations.netbox.source import CONSENSUS_WAIT_S, BlockSupplier


class Survey(NamedTuple):
    """The result of comparing a pool with its blocks in NetBox."""

    vrf: str
    unknown: Sequence[Range]
    """The pool's addresses that are in the source's prefix, but not in any of its blocks in NetBox."""
    unprotected: Unprotected
    """The pool's addresses that NetBox would still offer to other clients."""
    foreign: Sequence[Range]
    """The addresses that other clients have recorded and the pool does not exclude, sorted and disjoint."""
    unreserved: Sequence[Range]
    """The part of `foreign` that the pool has not reserved, and so could allocate to any request."""


class Guard:
    """Guards the blocks of one source. Methods raise the errors of `NetBox` and `InternalClient`."""

    def __init__(
        self, supplier: BlockSupplier, config: NetBoxConfig, netbox: NetBox, daemon: InternalClient
    ) -> None:
        self.source = supplier.source
        self._supplier = supplier
        self._config = config
        self._netbox = netbox
        self._daemon = daemon
        self._family = Family(self.source.prefix.version)
        self._mark = Mark.of(supplier.cluster, "block")
        self._mirror_mark = Mark.of(supplier.cluster)

    async def survey(self, pool: Pool, undeletable: Iterable[Discrepancy]) -> Survey:
        """
        Reads the pool's blocks from NetBox, and compares them with the pool.

        `undeletable` lists the mirror's records of released addresses that cannot be deleted, because a
        NetBox user has assigned them to an interface. These addresses count as foreign.
        """
        vrf = self._config.vrf_of(pool["network"])
        prefixes = await self._netbox.records(
            PREFIXES,
            {"within": str(self.source.prefix), **self._mirror_mark.filters_of_others},
            lambda record: vrf_of(record) == vrf and not self._mirror_mark.is_on(record),
        )
        block_records = list(filter(self._supplier.is_block, prefixes))
        blocks = [block for record in block_records for block in self._ranges_of([record])]
        in_prefix = _intersect(self._parse(pool["ranges"]), [range_of(self.source.prefix)])
        in_blocks, unknown = _intersect(union(blocks), in_prefix), subtract(in_prefix, union(blocks))
        if not in_blocks:
            return Survey(vrf, unknown, Unprotected(), (), ())
        reserved = self._parse(pool["reserved"])
        # Gateways need a record in NetBox. A gateway that the pool has reserved is left out, because a client
        # can allocate it, and the mirror then writes its record.
        gateways = subtract(
            _intersect(self._parse(pool["gateways"]), [range_of(self.source.prefix)]), reserved
        )
        outside = (
            f"{self._format(address)}/{self._family.bits}"
            for address in _single_addresses(subtract(gateways, in_blocks))
        )
        addresses = await self._recorded_addresses(vrf, [*map(addresses_of, block_records), *outside])
        ranges = await self._netbox.records(
            RANGES, {"family": int(self._family)}, lambda record: vrf_of(record) == vrf
        )
        # Other clients can use addresses through address records, IP ranges, or prefixes inside a block.
        others = [record for record in ranges if not self._mark.is_on(record)]
        children = (
            child
            for record in prefixes
            for child in self._ranges_of([record])
            if any(block != child and block.covers(child) for block in blocks)
        )
        assigned = self._parse(difference.address for difference in undeletable if difference.vrf == vrf)
        recorded = union([*addresses, *self._ranges_of(others), *children, *assigned])
        foreign = subtract(_intersect(recorded, in_blocks), self._parse(pool["excluded"]))
        pool_blocks = [block for block in blocks if meeting(in_blocks, block)]
        unprotected = self._supplier.protection.find_unprotected(pool_blocks, gateways, addresses, ranges)
        return Survey(vrf, unknown, unprotected, foreign, unreserved=subtract(foreign, reserved))

    async def reserve(self, survey: Survey) -> list[str]:
        """Reserves the survey's unreserved foreign addresses in the pool, and returns their ranges."""
        pool = await self._daemon.pool(self.source.pool)
        entries = [RangeDefinition(**entry) for entry in range_tables(pool.settings["ranges"])]
        for entry in entries:
            if inside := _intersect(self._parse([entry["range"]]), survey.unreserved):
                entry["reserve"] = [*entry.get("reserve", ()), *map(self._format, inside)]
        await self._daemon.sync_pool(self.source.pool, {"ranges": entries}, wait=CONSENSUS_WAIT_S)
        return list(map(self._format, survey.unreserved))

    async def protect(self, survey: Survey) -> list[str]:
        """Writes missing gateway records and IP ranges. Returns advice for those that NetBox rejects."""
        return await self._supplier.protection.protect(survey.vrf, survey.unprotected)

    async def find_conflicts(self, survey: Survey) -> list[Discrepancy]:
        """Returns the foreign addresses that the pool has allocated. Unreachable members are skipped."""
        if not survey.foreign:
            return []
        conflicts = []
        async for allocation in self._daemon.allocations(pool=self.source.pool, partial=True):
            texts = (str(item.block if item.is_block else item.address) for item in allocation.addresses)
            for overlap in _intersect(self._parse(texts), survey.foreign):
                why = f"{allocation.key} on {allocation.node} has it; NetBox has it for another use"
                conflicts.append(Discrepancy("taken", self._format(overlap), survey.vrf, why))
        return conflicts

    def unknown_blocks(self, survey: Survey) -> list[Discrepancy]:
        """Returns the pool's ranges that have no block in NetBox, which could give them to other clients."""
        why = f"pool {self.source.pool} has it, but NetBox has no such block of this pool"
        return [
            Discrepancy("unknown-block", self._format(piece), survey.vrf, why) for piece in survey.unknown
        ]

    async def differences(self, survey: Survey) -> list[Discrepancy]:
        """Returns every discrepancy that a survey shows, without changing anything."""
        pool, unprotected = f"pool {self.source.pool}", survey.unprotected
        offered = (*unprotected.uncovered, *self._ranges_of(unprotected.unpopulated_ranges))
        kinds = (
            ("unreserved", survey.unreserved, f"NetBox has it for another use, and {pool} may allocate it"),
            ("unprotected", unprotected.gateways, f"this gateway of {pool} has no record"),
            ("unprotected", offered, f"{pool} has it, and NetBox offers it"),
        )
        return (
            await self.find_conflicts(survey)
            + self.unknown_blocks(survey)
            + [
                Discrepancy(kind, self._format(piece), survey.vrf, why)
                for kind, pieces, why in kinds
                for piece in pieces
            ]
        )

    async def _recorded_addresses(self, vrf: str, cidrs: Sequence[str]) -> tuple[Range, ...]:
        """Returns the addresses in the given prefixes that have a record other than the mirror's."""
        records = []
        for start in range(0, len(cidrs), BATCH):
            records += await self._netbox.records(
                ADDRESSES,
                {"parent": cidrs[start : start + BATCH], **self._mirror_mark.filters_of_others},
                lambda record: vrf_of(record) == vrf and not self._mirror_mark.is_on(record),
            )
        return self._ranges_of(records)

    def _format(self, piece: Range) -> str:
        return format_range(self._family, piece)

    def _parse(self, texts: Iterable[str]) -> tuple[Range, ...]:
        return ranges_in(texts, self._family)

    def _ranges_of(self, records: Iterable[Record]) -> tuple[Range, ...]:
        return self._parse(map(addresses_of, records))


def _intersect(first: Sequence[Range], second: Sequence[Range]) -> list[Range]:
    """Returns the intersection of two lists of ranges. `second` must be sorted and disjoint."""
    return [both for piece in first for other in meeting(second, piece) if (both := piece.meet(other))]


def _single_addresses(ranges: Iterable[Range]) -> list[Range]:
    return [Range(address, address + 1) for piece in ranges for address in range(piece.start, piece.stop)]
