"""
Writes the IP ranges and gateway records that stop NetBox from offering a pool's addresses.

A pool grows by taking child prefixes (*blocks*) from a NetBox prefix. Creating a block is not enough to keep
other clients out, because NetBox ignores child prefixes when it lists available addresses. It does skip IP
ranges that are marked as *populated*, so each block is *protected* by covering it with such a range.

weaveipam sets `mark_populated` in the request that creates a range, and never clears it, so a crash cannot
leave a block unprotected. Releases before NetBox 4.3 lack that field, and skip all IP ranges.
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
    Body,
    NetBox,
    Record,
    RejectedError,
    new_fields,
)
from weaveipam.integrations.netbox.marks import Mark

RANGE_SIZE_MAX = 2**31 - 1
"""The size of the largest IP range, because NetBox stores the size in a signed 32-bit column."""
_HIDDEN_NOTE = "In use, but hidden from the token of weaveipam: "
"""
The start of a line in an IP range's comments, which lists the addresses that the token may not view.

These hidden addresses (see `hidden`) have to be saved, because they cannot be detected once the range is
populated.
"""


def is_unpopulated(ip_range: Record) -> bool:
    """Returns whether NetBox offers an IP range's addresses, because it is not marked as populated."""
    return ip_range.get("mark_populated") is False


def read_saved_hidden(ip_range: Record, family: Family) -> list[Range]:
    """Returns the hidden addresses that were saved in a range's comments when it became populated."""
    ranges: list[Range] = []
    for line in re.findall(f"{_HIDDEN_NOTE}(.*)", ip_range["comments"]):
        for text in line.split():
            with suppress(ValueError):  # users can edit comments
                ranges += ranges_in([text], family)
    return ranges


class Unprotected(NamedTuple):
    """The parts of a pool's blocks that NetBox would offer to other clients."""

    gateways: Sequence[Range] = ()
    """The gateways that have no record, and are not inside a populated range."""
    uncovered: Sequence[Range] = ()
    """The parts of the blocks that no IP range covers."""
    unpopulated_ranges: Sequence[Record] = ()
    """This cluster's IP ranges that are not marked as populated."""


class Protection:
    """Manages the IP ranges and gateway records of one source. Methods raise the errors of `NetBox`."""

    def __init__(self, source: Source, config: NetBoxConfig, netbox: NetBox, mark: Mark) -> None:
        """Initializes the protection. `mark` identifies the records of this cluster's blocks."""
        self._source = source
        self._config = config
        self._netbox = netbox
        self._mark = mark
        self._family = Family(source.prefix.version)
        self._rejected: dict[tuple[str, Range], tuple[float, str]] = {}
        """
        For each rejected record, the monotonic time of the next attempt and the advice to show until then.
        """
        self._unlisted_gateways: set[Range] = set()
        """
        The gateways whose record was created, but has not appeared in a listing yet.

        The token may be unable to view the record. It is not created again, because a VRF that allows
        duplicates would get one more in every round.
        """

    def find_unprotected(
        self,
        blocks: Sequence[Range],
        gateways: Sequence[Range],
        addresses: Sequence[Range],
        ranges: Sequence[Record],
    ) -> Unprotected:
        """
        Compares blocks and their gateways with the records that were just read from their VRF.

        Args:
            blocks: The blocks to protect.
            gateways: The blocks' gateways, sorted and disjoint.
            addresses: The addresses that have a record, sorted and disjoint.
            ranges: All IP ranges of the source's family, including those of other clients.
        """
        self._unlisted_gateways = {
            gateway for gateway in self._unlisted_gateways if not meeting(addresses, gateway)
        }
        populated = self._addresses_of(record for record in ranges if not is_unpopulated(record))
        unrecorded = subtract(gateways, union([*addresses, *populated]))
        # Only the beginning of a very large block fits into an IP range.
        heads = [Range(block.start, min(block.stop, block.start + RANGE_SIZE_MAX)) for block in blocks]
        covered = self._addresses_of(ranges)  # NetBox rejects ranges that overlap
        return Unprotected(
            gateways=[
                Range(address, address + 1)
                for piece in unrecorded
                for address in range(piece.start, piece.stop)
            ],
            uncovered=[piece for head in heads for piece in subtract([head], covered)],
            unpopulated_ranges=[
                record
                for record in ranges
                if self._mark.is_on(record) and is_unpopulated(record)
                if any(block.meet(self._extent(record)) for block in blocks)
            ],
        )

    async def protect(self, vrf: str, unprotected: Unprotected, hidden: Sequence[Range] = ()) -> list[str]:
        """
        Writes the missing records, and returns a message with a remedy for each one that NetBox rejects.

        A rejected record is retried after `verify_interval`. `hidden` lists the addresses that the token may
        not view, sorted and disjoint. They are saved in the comments of the IP ranges.
        """
        # Gateways come first, because NetBox does not create addresses inside a populated range.
        work: dict[tuple[str, Range], Callable[[], Awaitable[None]]] = {
            (ADDRESSES, gateway): partial(self._create_gateway, vrf, gateway)
            for gateway in unprotected.gateways
            if gateway not in self._unlisted_gateways
        }
        for piece in unprotected.uncovered:
            work[RANGES, piece] = partial(self._create_range, vrf, piece, hidden)
        for record in unprotected.unpopulated_ranges:
            work[RANGES, self._extent(record)] = partial(self._mark_populated, record, hidden)
        now = time.monotonic()
        self._rejected = {key: value for key, value in self._rejected.items() if now < value[0]}
        for key, write in work.items():
            if key in self._rejected:
                continue
            try:
                await write()
            except RejectedError as error:
                self._rejected[key] = (now + self._config.verify_interval, self._advice(key[0], error))
        return [advice for key, (_, advice) in self._rejected.items() if key in work]

    async def wait_for_writers(self) -> None:
        """
        Waits for other clients' requests that were already in progress when a range became populated.

        Such a request can still create an address inside the range. NetBox's API creates all addresses under
        a single lock, which writing a range does not take. An empty bulk request waits for that lock, and
        creates nothing.
        """
        with suppress(RejectedError):  # the guard finds such addresses later
            await self._netbox.request("POST", ADDRESSES, body=[])

    async def _create_gateway(self, vrf: str, gateway: Range) -> None:
        body = await self._new_record_fields(vrf, f"gateway of pool {self._source.pool}")
        body["address"] = self._cidr(gateway.start)
        if custom_fields := self._config.address_fields.get("custom_fields"):
            body["custom_fields"] = custom_fields
        await self._netbox.request("POST", ADDRESSES, body=body)
        self._unlisted_gateways.add(gateway)

    async def _create_range(self, vrf: str, piece: Range, hidden: Sequence[Range]) -> None:
        body = await self._new_record_fields(vrf, f"pool {self._source.pool}")
        body |= {"start_address": self._cidr(piece.start), "end_address": self._cidr(piece.stop - 1)}
        body |= {"mark_populated": True, "comments": self._format_hidden(meeting(hidden, piece))}
        await self._netbox.request("POST", RANGES, body=body)

    async def _mark_populated(self, record: Record, hidden: Sequence[Range]) -> None:
        body: Body = {"mark_populated": True}
        if note := self._format_hidden(meeting(hidden, self._extent(record))):
            body["comments"] = f"{record['comments']}\n\n{note}"
        await self._netbox.request("PATCH", f"{RANGES}{record['id']}/", body=body)

    async def _new_record_fields(self, vrf: str, text: str) -> Body:
        fields = new_fields({"description": self._mark.describe(text)}, self._config.tags)
        if vrf:
            fields["vrf"] = await self._netbox.id_of(VRFS, "name", vrf)
        if self._config.tenant:
            fields["tenant"] = await self._netbox.id_of(TENANTS, "slug", self._config.tenant)
        return fields

    def _format_hidden(self, hidden: Sequence[Range]) -> str:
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
