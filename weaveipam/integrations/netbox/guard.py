"""Keeps NetBox and a pool from giving out the same address of a block."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from http import HTTPStatus
from typing import NamedTuple

from ring.address import Family, Range, format_address, format_range, meeting, subtract, union
from weaveipam.client.asynchronous import Daemon
from weaveipam.client.documents import Document
from weaveipam.config.netbox import NetBoxConfig
from weaveipam.config.range_drafts import range_tables
from weaveipam.integrations.netbox.blocks import addresses_of, range_of, ranges_in
from weaveipam.integrations.netbox.client import (
    ADDRESSES,
    BATCH,
    PREFIXES,
    RANGES,
    TENANTS,
    VRFS,
    NetBox,
    Record,
    RejectedError,
    new_fields,
)
from weaveipam.integrations.netbox.covers import COVER_SIZE_MAX, is_open
from weaveipam.integrations.netbox.entries import Discrepancy
from weaveipam.integrations.netbox.marks import Mark, vrf_of
from weaveipam.integrations.netbox.source import AGREE_S, Supply


class Survey(NamedTuple):
    """The blocks of a pool in NetBox, at one time."""

    vrf: str
    gateways: Sequence[Range]
    """Those without a record."""
    uncovered: Sequence[Range]
    open: Sequence[Range]
    """Covers that are not marked as populated."""
    foreign: Sequence[Range]
    """Addresses that others have recorded, and that the pool does not exclude; sorted and disjoint."""
    unreserved: Sequence[Range]
    """The part of `foreign` that any request can get."""


class Guard:
    """The blocks of one source. Methods raise the errors of `NetBox` and `Daemon`."""

    def __init__(self, supply: Supply, config: NetBoxConfig, netbox: NetBox, daemon: Daemon) -> None:
        self.source = supply.source
        self._supply = supply
        self._config = config
        self._netbox = netbox
        self._daemon = daemon
        self._family = Family(self.source.prefix.version)
        self._mark = Mark.of(supply.covers.name, "block")
        self._mirrored = Mark.of(supply.covers.name)
        self._refused: dict[tuple[str, Range], tuple[float, str]] = {}
        """When to try a record again, and the advice until then."""
        self._unseen: set[Range] = set()
        """Gateways whose new record the token has not viewed yet. A VRF may accept any number of them."""

    async def survey(self, pool: Document, kept: Iterable[Discrepancy]) -> Survey:
        """Reads NetBox. `kept` are records of the mirror that count as those of others."""
        vrf = self._config.vrf_of(pool["network"])
        prefixes = await self._netbox.records(
            PREFIXES,
            {"within": str(self.source.prefix), **self._mirrored.filters_of_others},
            lambda record: vrf_of(record) == vrf and not self._mirrored.is_on(record),
        )
        held = list(filter(self._supply.is_block, prefixes))
        blocks = [block for record in held for block in self._in([record])]
        own = _common(union(blocks), self._parse(pool["ranges"]))
        if not own:
            return Survey(vrf, (), (), (), (), ())
        reserved = self._parse(pool["reserved"])
        # A reserved gateway can be allocated, and then its record is that of the mirror.
        gateways = subtract(_common(self._parse(pool["gateways"]), [range_of(self.source.prefix)]), reserved)
        outside = (self._cidr(at.start, self._family.bits) for at in _singles(subtract(gateways, own)))
        addresses = await self._addresses(vrf, [*map(addresses_of, held), *outside])
        self._unseen = {at for at in self._unseen if not meeting(addresses, at)}
        ranges = await self._netbox.records(
            RANGES, {"family": int(self._family)}, lambda record: vrf_of(record) == vrf
        )
        others = [record for record in ranges if not self._mark.is_on(record)]
        children = (
            child
            for record in prefixes
            for child in self._in([record])
            if any(block != child and block.covers(child) for block in blocks)
        )
        assigned = self._parse(found.address for found in kept if found.vrf == vrf)
        recorded = union([*addresses, *self._in(others), *children, *assigned])
        foreign = subtract(_common(recorded, own), self._parse(pool["excluded"]))
        heads = [Range(block.start, min(block.stop, block.start + COVER_SIZE_MAX)) for block in blocks]
        populated, covered = self._in(record for record in others if not is_open(record)), self._in(ranges)
        return Survey(
            vrf,
            gateways=_singles(subtract(gateways, union([*addresses, *populated]))),
            # NetBox refuses ranges that overlap.
            uncovered=[piece for head in heads if meeting(own, head) for piece in subtract([head], covered)],
            open=_common(self._in(filter(is_open, filter(self._mark.is_on, ranges))), own),
            foreign=foreign,
            unreserved=subtract(foreign, reserved),
        )

    async def reserve(self, survey: Survey) -> list[str]:
        """Reserves the addresses of others in the pool, and returns them."""
        pool = await self._daemon.pool(self.source.pool)
        entries = [dict(entry) for entry in range_tables(pool.settings["ranges"])]
        for entry in entries:
            if inside := _common(self._parse([entry["range"]]), survey.unreserved):
                entry["reserve"] = [*entry.get("reserve", ()), *map(self._text, inside)]
        await self._daemon.update_pool(self.source.pool, ranges=entries, wait=AGREE_S)
        return list(map(self._text, survey.unreserved))

    async def protect(self, survey: Survey) -> list[str]:
        """Writes the records of gateways, and the covers. Returns advice for those that NetBox refuses."""
        work = [(ADDRESSES, gateway) for gateway in survey.gateways if gateway not in self._unseen]
        work += [(RANGES, piece) for piece in (*survey.uncovered, *survey.open)]
        now = time.monotonic()
        self._refused = {key: value for key, value in self._refused.items() if key in work and now < value[0]}
        for path, piece in (key for key in work if key not in self._refused):
            try:
                await (self._record_gateway if path == ADDRESSES else self._cover)(survey, piece)
            except RejectedError as error:
                self._refused[path, piece] = (now + self._config.verify_interval, self._advice(path, error))
        return [advice for _, advice in self._refused.values()]

    async def taken(self, survey: Survey) -> list[Discrepancy]:
        """The allocations of addresses that others have recorded, at the members that answer."""
        if not survey.foreign:
            return []
        found = []
        async for allocation in self._daemon.allocations(pool=self.source.pool, partial=True):
            texts = (str(given.block if given.is_block else given.address) for given in allocation.addresses)
            for both in _common(self._parse(texts), survey.foreign):
                why = f"{allocation.key} on {allocation.node} has it; NetBox has it for another use"
                found.append(Discrepancy("taken", self._text(both), survey.vrf, why))
        return found

    async def differences(self, survey: Survey) -> list[Discrepancy]:
        """All that is wrong in a survey. It changes nothing."""
        pool = f"pool {self.source.pool}"
        kinds = (
            ("unreserved", survey.unreserved, f"NetBox has it for another use, and {pool} may give it out"),
            ("unprotected", survey.gateways, f"this gateway of {pool} has no record"),
            ("unprotected", (*survey.uncovered, *survey.open), f"{pool} has it, and NetBox offers it"),
        )
        return await self.taken(survey) + [
            Discrepancy(kind, self._text(piece), survey.vrf, why)
            for kind, pieces, why in kinds
            for piece in pieces
        ]

    async def _addresses(self, vrf: str, cidrs: Sequence[str]) -> tuple[Range, ...]:
        """The addresses in these prefixes that have a record, except those of the mirror."""
        records = []
        for start in range(0, len(cidrs), BATCH):
            records += await self._netbox.records(
                ADDRESSES,
                {"parent": cidrs[start : start + BATCH], **self._mirrored.filters_of_others},
                lambda record: vrf_of(record) == vrf and not self._mirrored.is_on(record),
            )
        return self._in(records)

    async def _record_gateway(self, survey: Survey, gateway: Range) -> None:
        body = await self._fields(survey.vrf, f"gateway of pool {self.source.pool}")
        body["address"] = self._cidr(gateway.start)
        if custom_fields := self._config.address_fields.get("custom_fields"):
            body["custom_fields"] = custom_fields
        async with self._supply.covers.opened(survey.vrf, [self._text(gateway)]):
            await self._netbox.ask("POST", ADDRESSES, body=body)
        self._unseen.add(gateway)

    async def _cover(self, survey: Survey, piece: Range) -> None:
        # It begins open. So a token that could not open it for the mirror never closes it.
        if piece in survey.uncovered:
            body = await self._fields(survey.vrf, f"pool {self.source.pool}")
            body |= {"start_address": self._cidr(piece.start), "end_address": self._cidr(piece.stop - 1)}
            await self._netbox.ask("POST", RANGES, body=body)
        await self._supply.covers.close(survey.vrf, [self._text(piece)])

    async def _fields(self, vrf: str, text: str) -> Record:
        fields = new_fields({"description": self._mark.describe(text)}, self._config.tags)
        if vrf:
            fields["vrf"] = await self._netbox.id_of(VRFS, "name", vrf)
        if self._config.tenant:
            fields["tenant"] = await self._netbox.id_of(TENANTS, "slug", self._config.tenant)
        return fields

    def _advice(self, path: str, error: RejectedError) -> str:
        if path == ADDRESSES:
            result, permission = "has no record for a gateway", "add IP addresses"
        else:
            result, permission = "still offers addresses", "add and change IP ranges"
        remedy = f"Let the token {permission}" if error.status == HTTPStatus.FORBIDDEN else str(error)
        return f"NetBox {result} of pool {self.source.pool}. {remedy}"

    def _cidr(self, address: int, length: int | None = None) -> str:
        usual = self.source.prefix.prefixlen if self.source.subnet == "prefix" else self.source.block
        return f"{format_address(self._family, address)}/{length or usual}"

    def _text(self, piece: Range) -> str:
        return format_range(self._family, piece)

    def _parse(self, texts: Iterable[str]) -> tuple[Range, ...]:
        return ranges_in(texts, self._family)

    def _in(self, records: Iterable[Record]) -> tuple[Range, ...]:
        return self._parse(map(addresses_of, records))


def _common(first: Sequence[Range], second: Sequence[Range]) -> list[Range]:
    """The addresses that are in both. `second` is sorted and disjoint."""
    return [both for piece in first for other in meeting(second, piece) if (both := piece.meet(other))]


def _singles(ranges: Iterable[Range]) -> list[Range]:
    return [Range(at, at + 1) for piece in ranges for at in range(piece.start, piece.stop)]
