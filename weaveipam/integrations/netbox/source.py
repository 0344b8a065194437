"""
Grows a pool by taking blocks from a NetBox prefix. The pairing of a pool and a prefix is called a *source*.

A *block* is a child prefix, such as a /26 of a /16. It is added to the pool in four steps:

1. Create the block in NetBox, with this cluster's *mark* (a tag in the description).
2. *Protect* the block, so that NetBox stops offering its addresses to other clients (see `protection`).
3. Search the block for addresses that other clients have already recorded, called *foreign* addresses.
4. Add the block to the pool's ranges, excluding the foreign addresses.

Unless NetBox rejects the protection, NetBox and the pool therefore never both consider an address free. A
marked block that is missing from the pools is added before another block is taken, so a crash between the
steps neither loses a block nor takes two.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from http import HTTPStatus
from ipaddress import ip_network
from typing import NamedTuple

from ring.address import Family, Range, format_range, subtract, union
from weaveipam.client.errors import NoSuchPoolError
from weaveipam.client.internal_client import InternalClient
from weaveipam.client.responses import ClusterPool, Pool
from weaveipam.config.netbox import NetBoxConfig, Source
from weaveipam.config.pool_definition import RangeDefinition
from weaveipam.integrations.address_manager import FullError, ManagerError
from weaveipam.integrations.netbox import blocks
from weaveipam.integrations.netbox.client import (
    ADDRESSES,
    PREFIXES,
    RANGES,
    TENANTS,
    NetBox,
    Record,
    RejectedError,
    new_fields,
)
from weaveipam.integrations.netbox.entries import Discrepancy
from weaveipam.integrations.netbox.hidden import find_hidden
from weaveipam.integrations.netbox.marks import Mark, vrf_of
from weaveipam.integrations.netbox.protection import Protection, is_unpopulated, read_saved_hidden

CONSENSUS_WAIT_S = 15.0
"""Seconds to wait for the cluster to reach consensus on a pool change."""


class PoolSnapshot(NamedTuple):
    """A snapshot of the cluster's pools and their usage."""

    by_name: dict[str, Pool]
    counts: list[ClusterPool]
    silent: list[str]
    """The names of the members that did not respond."""


async def read_pools(daemon: InternalClient) -> PoolSnapshot:
    """Reads the pools and then their usage, so that the counts are never older than the settings."""
    by_name = {pool["name"]: pool for pool in await daemon.pool_documents()}
    usage = await daemon.usage_document()
    return PoolSnapshot(by_name, usage["pools"], [member["name"] for member in usage["unanswered"]])


class BlockContents(NamedTuple):
    """The NetBox records that affect a block. All tuples are sorted and disjoint."""

    addresses: tuple[Range, ...]
    """The addresses that have a record, including hidden ones."""
    ranges: list[Record]
    """All IP ranges in the block's VRF and family."""
    hidden: tuple[Range, ...]
    """The addresses that have a record which the token is not allowed to view."""
    foreign: tuple[Range, ...]
    """The addresses of other NetBox clients, which the pool must exclude."""


class BlockSupplier:
    """Supplies a pool with blocks from one source. Methods raise NetBox and daemon client errors."""

    def __init__(
        self, source: Source, config: NetBoxConfig, netbox: NetBox, daemon: InternalClient, cluster: str
    ) -> None:
        """Initializes the supplier. `cluster` is the cluster name that appears in the records' marks."""
        self.source = source
        self.cluster = cluster
        self._config = config
        self._netbox = netbox
        self._daemon = daemon
        self._family = Family(source.prefix.version)
        self._mark = Mark.of(cluster, "block")
        self._mirror_mark = Mark.of(cluster)
        self.protection = Protection(source, config, netbox, self._mark)
        self._description = self._mark.describe(f"pool {source.pool}")
        self._verified_ranges: list[str] | None = None
        """
        The pool's ranges when a check last found no missing block, or None if a check is needed.

        The check is skipped while the ranges stay the same, until the monotonic time `_verified_until`.
        """
        self._verified_until = 0.0
        self._unconfirmed_block: Record | None = None
        """The most recently taken block, until a listing confirms that the token can view it."""

    async def step(self, pools: PoolSnapshot) -> list[str] | None:
        """
        Adds the blocks that the pool lacks, or else takes a new block if free addresses are running low.

        Returns:
            The added ranges, or None if there was nothing to do. Unless the result is None, call this method
            again with a fresh snapshot.

        Raises:
            FullError: the prefix has no free block.
        """
        pool = pools.by_name.get(self.source.pool)
        is_low = self._is_low(pools)
        if (
            pool
            and not is_low
            and pool["ranges"] == self._verified_ranges
            and time.monotonic() < self._verified_until
        ):
            return None
        self._verified_ranges = None
        if pool and (why := blocks.why_cannot_grow(self.source, pool)):
            raise ManagerError(why)
        entries = await self._missing_entries(await self._list_blocks(pools), pools, protect=True)
        if not entries and not is_low:
            self._verified_ranges = pool["ranges"] if pool else None
            self._verified_until = time.monotonic() + self._config.verify_interval
            return None
        entries = entries or await self._missing_entries([await self._take_block(pools)], pools, protect=True)
        if entries:
            await self._add(entries)
        return [entry["range"] for entry in entries]

    async def differences(self, pools: PoolSnapshot) -> list[Discrepancy]:
        """Compares the pool with its blocks in NetBox, without changing anything."""
        name, vrf = self.source.pool, self._vrf(pools)
        await self._find_parent(vrf)
        block_records = await self._list_blocks(pools)
        discrepancies = [
            Discrepancy("unused-block", entry["range"], vrf, f"NetBox has it for pool {name}, which lacks it")
            for entry in await self._missing_entries(block_records, pools, protect=False)
        ]
        pool = pools.by_name.get(name)
        if not discrepancies and self._is_low(pools):
            why = f"pool {name} needs a block of /{self.source.block}"
            why = (pool and blocks.why_cannot_grow(self.source, pool)) or why
            discrepancies.append(Discrepancy("low", str(self.source.prefix), vrf, why))
        return discrepancies

    def is_block(self, prefix: Record) -> bool:
        """Returns whether a prefix record in the pool's VRF is one of this source's blocks."""
        return (
            f"{prefix['description']} ".startswith(f"{self._description} ")  # users may append text
            and ip_network(prefix["prefix"]).version == self._family
            and blocks.range_of(self.source.prefix).covers(_range(prefix))
        )

    def _is_low(self, pools: PoolSnapshot) -> bool:
        pool = pools.by_name.get(self.source.pool)
        return pool is None or blocks.is_low(self.source, pool, pools.counts)

    def _network(self, pools: PoolSnapshot) -> str:
        pool = pools.by_name.get(self.source.pool)
        return pool["network"] if pool else self.source.network

    def _vrf(self, pools: PoolSnapshot) -> str:
        return self._config.vrf_of(self._network(pools))

    async def _list_blocks(self, pools: PoolSnapshot) -> list[Record]:
        """Returns the records of this source's blocks in NetBox."""
        vrf = self._vrf(pools)
        records = await self._netbox.records(
            PREFIXES,
            {"within": str(self.source.prefix), **self._mark.filters},
            lambda record: self.is_block(record) and vrf_of(record) == vrf,
        )
        if self._unconfirmed_block and any(
            record["id"] == self._unconfirmed_block["id"] for record in records
        ):
            self._unconfirmed_block = None
        return records

    def _outside_pools(
        self, block_records: list[Record], pools: PoolSnapshot
    ) -> list[tuple[Record, tuple[Range, ...]]]:
        """Returns each block that the pools do not fully cover, together with its uncovered parts."""
        network = self._network(pools)
        texts = (
            text for pool in pools.by_name.values() if pool["network"] == network for text in pool["ranges"]
        )
        pool_ranges = blocks.ranges_in(texts, self._family)
        return [
            (block, pieces) for block in block_records if (pieces := subtract((_range(block),), pool_ranges))
        ]

    async def _missing_entries(
        self, block_records: list[Record], pools: PoolSnapshot, *, protect: bool
    ) -> list[RangeDefinition]:
        """
        Returns entries for the pool's `ranges`, covering the parts of these blocks that are in no pool.

        The entries are safe to add only if `protect` is set, which first writes the protecting records to
        NetBox.
        """
        pool, vrf = pools.by_name.get(self.source.pool), self._vrf(pools)
        entries = []
        for block, pieces in self._outside_pools(block_records, pools):
            contents = await self._read_block(block, vrf)
            if protect and self._entries(pieces, contents, pool):
                await self._protect(block, vrf, contents)
                contents = await self._read_block(block, vrf)
            entries += self._entries(pieces, contents, pool)
        return entries

    def _entries(
        self, pieces: tuple[Range, ...], contents: BlockContents, pool: Pool | None
    ) -> list[RangeDefinition]:
        return [
            entry
            for piece in pieces
            for entry in blocks.entries_for(self.source, piece, contents.foreign, pool)
        ]

    async def _protect(self, block: Record, vrf: str, contents: BlockContents) -> None:
        """Protects a block. If NetBox rejects a record, the block is still used, and the guard reports it."""
        extent = _range(block)
        gateways = [gateway for gateway in self._gateways(block) if extent.covers(gateway)]
        unprotected = self.protection.find_unprotected(
            [extent], gateways, contents.addresses, contents.ranges
        )
        await self.protection.protect(vrf, unprotected, contents.hidden)
        await self.protection.wait_for_writers()

    def _gateways(self, block: Record) -> tuple[Range, ...]:
        return blocks.ranges_in({blocks.gateway_of(self.source, _range(block))} - {"none"}, self._family)

    async def _read_block(self, block: Record, vrf: str) -> BlockContents:
        """Reads the records that affect a block, and determines which of its addresses other clients use."""

        def is_in_vrf(record: Record) -> bool:
            return vrf_of(record) == vrf

        def extent_of(records: Iterable[Record]) -> tuple[Range, ...]:
            return blocks.ranges_in(map(blocks.addresses_of, records), self._family)

        addresses = await self._netbox.records(ADDRESSES, {"parent": block["prefix"]}, is_in_vrf)
        # A range may start outside the block, and even outside the prefix.
        ranges = await self._netbox.records(RANGES, {"family": int(self._family)}, is_in_vrf)
        own_ranges = list(filter(self._mark.is_on, ranges))
        others = [record for record in ranges if not self._mark.is_on(record)]
        populated = [record for record in own_ranges if not is_unpopulated(record)]
        detected = await self._detect_hidden(block, vrf, extent_of([*addresses, *others, *populated]))
        hidden = union(
            [
                *detected,
                *(piece for record in own_ranges for piece in read_saved_hidden(record, self._family)),
            ]
        )
        # Addresses are foreign too, except for the mirror's copies of our allocations, and our gateway
        # record.
        others += (
            record
            for record in addresses
            if not self._mirror_mark.is_on(record)
            and not (self._mark.is_on(record) and extent_of([record]) == self._gateways(block))
        )
        return BlockContents(
            union([*extent_of(addresses), *hidden]), ranges, hidden, union([*extent_of(others), *hidden])
        )

    async def _detect_hidden(self, block: Record, vrf: str, visible: tuple[Range, ...]) -> tuple[Range, ...]:
        parent = await self._find_parent(vrf)
        try:
            hidden = await find_hidden(self._netbox, block, parent, visible)
        except RejectedError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            raise _invisible_block_error(block) from None
        if hidden.addresses and not hidden.is_complete:
            first = format_range(self._family, hidden.addresses[0])
            raise ManagerError(
                f"NetBox hides {first} from the token, and maybe more addresses of block {block['prefix']}. "
                f"Let the token view all IP addresses and IP ranges in {self.source.prefix}"
            )
        return hidden.addresses

    async def _find_parent(self, vrf: str) -> Record:
        prefix = self.source.prefix
        records = await self._netbox.records(
            PREFIXES,
            {"prefix": str(prefix)},
            lambda record: ip_network(record["prefix"]) == prefix and vrf_of(record) == vrf,
        )
        if not records:
            table = f"VRF {vrf!r}" if vrf else "the global table"
            raise ManagerError(f"NetBox has no prefix {prefix} in {table}. Create it, or correct vrfs")
        return records[0]

    async def _take_block(self, pools: PoolSnapshot) -> Record:
        """Creates a marked block in the source's prefix, and returns its record."""
        parent = await self._find_parent(self._vrf(pools))
        if self._unconfirmed_block is not None:  # without this check, each round would take another block
            raise _invisible_block_error(self._unconfirmed_block)
        body = new_fields(self._config.prefix_fields, self._config.tags)
        body |= {"prefix_length": self.source.block, "description": self._description}
        # Unless each block is its own subnet, the pool also allocates its first and last addresses. `is_pool`
        # makes `available-ips` include them.
        body["is_pool"] = self.source.subnet != "block"
        if self._config.tenant:
            body["tenant"] = await self._netbox.id_of(TENANTS, "slug", self._config.tenant)
        try:
            response = await self._netbox.request(
                "POST", f"{PREFIXES}{parent['id']}/available-prefixes/", body=body
            )
        except RejectedError as error:
            if error.status != HTTPStatus.CONFLICT:
                raise
            raise FullError(
                f"prefix {self.source.prefix} has no free /{self.source.block} for pool {self.source.pool}. "
                "Add another source, or set smaller blocks"
            ) from None
        block: Record = response.body
        self._unconfirmed_block = block
        return block

    async def _add(self, entries: list[RangeDefinition]) -> None:
        # Reread the pool, because NetBox may have been slow, and a user may have changed the ranges since.
        source = self.source
        try:
            pool = await self._daemon.pool(source.pool)
        except NoSuchPoolError:
            settings = {"network": source.network, "manual": source.manual}
            if source.pods:
                settings["pods"] = True
            await self._daemon.create_pool(source.pool, entries, wait=CONSENSUS_WAIT_S, **settings)
        else:
            await self._daemon.update_pool(
                pool.name, ranges=[*pool.settings["ranges"], *entries], wait=CONSENSUS_WAIT_S
            )


def _invisible_block_error(block: Record) -> ManagerError:
    return ManagerError(
        f"the token cannot view the new block {block['prefix']}. Widen the constraints of its permission. "
        "If you have deleted the block, start this command again"
    )


def _range(block: Record) -> Range:
    return blocks.range_of(ip_network(block["prefix"]))
