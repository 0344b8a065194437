"""
Writes the records that stop NetBox from offering the addresses of a pool: IP ranges and gateways.

NetBox's available addresses ignore child prefixes, but skip an IP range that is marked as populated. We set
that mark in the request that creates the range, and never clear it, so no crash leaves a block unprotected.
Before NetBox 4.3, ranges lack the field, and NetBox skips all of them.
"""

from __future__ import annotations

import re
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import NamedTuple

from ring.address import Family, Range, format_address, format_range, meeting, subtract, union
from weaveipam.config.netbox import NetBoxConfig, Source
from weaveipam.integrations.netbox.blocks import addresses_of, ranges_in
from weaveipam.integrations.netbox.client import (
    ADDRESSES,
    RANGES,
    TENANTS,
    VRFS,
    NetBox,
    Record,
    RejectedError,
    new_fields,
)
from weaveipam.integrations.netbox.marks import Mark

RANGE_SIZE_MAX = 2**31 - 1
"""NetBox stores the size of a range in a signed column of 32 bits."""
_HIDDEN_NOTE = "In use, but hidden from the token of weaveipam: "
"""Begins a line in the comments of a range. Hidden addresses cannot be detected inside a populated range."""


def is_open(ip_range: Record) -> bool:
    """Whether NetBox offers the addresses of an IP range."""
    return ip_range.get("mark_populated") is False


def noted_hidden(ip_range: Record, family: Family) -> list[Range]:
    """The hidden addresses that were found before one of our ranges became populated."""
    found: list[Range] = []
    for line in re.findall(f"{_HIDDEN_NOTE}(.*)", ip_range["comments"]):
        for text in line.split():
            with suppress(ValueError):  # users can edit comments
                found += ranges_in([text], family)
    return found


class Exposure(NamedTuple):
    """The addresses of some blocks that NetBox would give to another client."""

    gateways: Sequence[Range] = ()
    """Gateways that have no record, and are in no populated range."""
    uncovered: Sequence[Range] = ()
    """Parts of the blocks that are in no IP range."""
    open_ranges: Sequence[Record] = ()
    """Our ranges that are not marked as populated."""


class Protection:
    """The IP ranges and gateway records of one source. Methods raise the errors of `NetBox`."""

    def __init__(self, source: Source, config: NetBoxConfig, netbox: NetBox, mark: Mark) -> None:
        """`mark` is that of the cluster's blocks."""
        self._source = source
        self._config = config
        self._netbox = netbox
        self._mark = mark
        self._family = Family(source.prefix.version)
        self._refused: dict[tuple[str, Range], tuple[float, str]] = {}
        """When to try a record again, and the advice until then."""
        self._unseen: set[Range] = set()
        """Gateways whose new record the token has not viewed yet. A VRF may accept any number of them."""

    def find_exposure(
        self,
        blocks: Sequence[Range],
        gateways: Sequence[Range],
        addresses: Sequence[Range],
        ranges: Sequence[Record],
    ) -> Exposure:
        """
        Compares blocks and their gateways with the records that were just read from their VRF.

        Args:
            blocks: The blocks to protect.
            gateways: Sorted and disjoint.
            addresses: The addresses that have a record; sorted and disjoint.
            ranges: All IP ranges of the source's family, including those of others.
        """
        self._unseen = {gateway for gateway in self._unseen if not meeting(addresses, gateway)}
        populated = self._addresses_of(record for record in ranges if not is_open(record))
        unrecorded = subtract(gateways, union([*addresses, *populated]))
        heads = [Range(block.start, min(block.stop, block.start + RANGE_SIZE_MAX)) for block in blocks]
        covered = self._addresses_of(ranges)  # NetBox rejects ranges that overlap
        return Exposure(
            gateways=[Range(at, at + 1) for piece in unrecorded for at in range(piece.start, piece.stop)],
            uncovered=[piece for head in heads for piece in subtract([head], covered)],
            open_ranges=[
                record
                for record in ranges
                if self._mark.is_on(record) and is_open(record)
                if any(block.meet(self._extent(record)) for block in blocks)
            ],
        )

    async def protect(self, vrf: str, exposure: Exposure, hidden: Sequence[Range] = ()) -> list[str]:
        """
        Writes the missing records, and returns advice for those that NetBox rejects.

        A rejected record is retried after `verify_interval`. `hidden` is saved for `noted_hidden`, and must
        be sorted and disjoint.
        """
        # Gateways come first, because NetBox creates no address inside a populated range.
        work: dict[tuple[str, Range], Callable[[], Awaitable[None]]] = {
            (ADDRESSES, gateway): partial(self._create_gateway, vrf, gateway)
            for gateway in exposure.gateways
            if gateway not in self._unseen
        }
        for piece in exposure.uncovered:
            work[RANGES, piece] = partial(self._create_range, vrf, piece, hidden)
        for record in exposure.open_ranges:
            work[RANGES, self._extent(record)] = partial(self._mark_populated, record, hidden)
        now = time.monotonic()
        self._refused = {key: value for key, value in self._refused.items() if now < value[0]}
        for key, write in work.items():
            if key in self._refused:
                continue
            try:
                await write()
            except RejectedError as error:
                self._refused[key] = (now + self._config.verify_interval, self._advice(key[0], error))
        return [advice for key, (_, advice) in self._refused.items() if key in work]

    async def wait_for_writers(self) -> None:
        """
        Returns when the addresses that NetBox validated before a range became populated are committed.

        The API creates addresses under one lock, which writing a range does not take. An empty bulk request
        takes the lock, and creates nothing.
        """
        with suppress(RejectedError):  # without the permission, the guard finds those addresses later
            await self._netbox.ask("POST", ADDRESSES, body=[])

    async def _create_gateway(self, vrf: str, gateway: Range) -> None:
        body = await self._fields(vrf, f"gateway of pool {self._source.pool}")
        body["address"] = self._cidr(gateway.start)
        if custom_fields := self._config.address_fields.get("custom_fields"):
            body["custom_fields"] = custom_fields
        await self._netbox.ask("POST", ADDRESSES, body=body)
        self._unseen.add(gateway)

    async def _create_range(self, vrf: str, piece: Range, hidden: Sequence[Range]) -> None:
        body = await self._fields(vrf, f"pool {self._source.pool}")
        body |= {"start_address": self._cidr(piece.start), "end_address": self._cidr(piece.stop - 1)}
        body |= {"mark_populated": True, "comments": self._note(meeting(hidden, piece))}
        await self._netbox.ask("POST", RANGES, body=body)

    async def _mark_populated(self, record: Record, hidden: Sequence[Range]) -> None:
        body: Record = {"mark_populated": True}
        if note := self._note(meeting(hidden, self._extent(record))):
            body["comments"] = f"{record['comments']}\n\n{note}"
        await self._netbox.ask("PATCH", f"{RANGES}{record['id']}/", body=body)

    async def _fields(self, vrf: str, text: str) -> Record:
        fields = new_fields({"description": self._mark.describe(text)}, self._config.tags)
        if vrf:
            fields["vrf"] = await self._netbox.id_of(VRFS, "name", vrf)
        if self._config.tenant:
            fields["tenant"] = await self._netbox.id_of(TENANTS, "slug", self._config.tenant)
        return fields

    def _note(self, hidden: Sequence[Range]) -> str:
        if not hidden:
            return ""
        return _HIDDEN_NOTE + " ".join(format_range(self._family, piece) for piece in hidden)

    def _advice(self, path: str, error: RejectedError) -> str:
        if path == ADDRESSES:
            result, permission = "has no record for a gateway", "add IP addresses"
        else:
            result, permission = "still offers addresses", "add and change IP ranges"
        remedy = f"Let the token {permission}" if error.status == HTTPStatus.FORBIDDEN else str(error)
        return f"NetBox {result} of pool {self._source.pool}. {remedy}"

    def _cidr(self, address: int) -> str:
        source = self._source
        length = source.prefix.prefixlen if source.subnet == "prefix" else source.block
        return f"{format_address(self._family, address)}/{length}"

    def _extent(self, ip_range: Record) -> Range:
        return self._addresses_of([ip_range])[0]

    def _addresses_of(self, records: Iterable[Record]) -> tuple[Range, ...]:
        return ranges_in(map(addresses_of, records), self._family)
