"""
Creates IP address records inside this cluster's populated ranges, without unprotecting the ranges.

A *populated* range is an IP range with `mark_populated`, whose addresses NetBox does not offer to other
clients. NetBox rejects a new address inside such a range, but since 4.4.9 it accepts an update of an existing
record. So a record is created with a staging address, and a second request sets its real address. If the
process crashes between the two requests, the staged record has no allocation, so the mirror deletes it as
stale.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from contextlib import suppress
from http import HTTPStatus
from ipaddress import ip_interface, ip_network

from ring.address import parse_range
from weaveipam.integrations.netbox.blocks import addresses_of
from weaveipam.integrations.netbox.client import (
    ADDRESSES,
    RANGES,
    Body,
    DeniedError,
    NetBox,
    Record,
    RejectedError,
)
from weaveipam.integrations.netbox.marks import Mark, vrf_of

STAGING = ip_network("100::/64")
"""The discard-only prefix of RFC 6666, in which no host has an address. IPv4 records are staged here too."""


class StagingError(RejectedError):
    """NetBox does not support staging, or the token may not use it. Other records would fail too."""


async def find_populated(netbox: NetBox, mark: Mark, vrf: str, addresses: Sequence[str]) -> set[str]:
    """Returns the subset of `addresses` that lies inside a populated range with the given mark."""
    records: list[Record] = []
    with suppress(DeniedError):  # a mirror without sources needs no permission for ranges
        records = await netbox.records(
            RANGES, mark.filters, lambda record: mark.is_on(record) and vrf_of(record) == vrf
        )
    ranges = [parse_range(addresses_of(record)) for record in records if record.get("mark_populated")]
    inside = set()
    for text in addresses:
        family, address = parse_range(text)
        if any(family is other and extent.covers(address) for other, extent in ranges):
            inside.add(text)
    return inside


async def create_staged(netbox: NetBox, bodies: Sequence[Body]) -> list[Record]:
    """
    Creates IP address records through staging addresses, and returns the final records.

    Raises:
        StagingError: no record can be created in this way.
        RejectedError: NetBox rejected at least one of the records.
        ManagerError: any other error from `NetBox`. Staged records may remain.
    """
    by_staging = {ip_interface(STAGING[secrets.randbits(64)]): body for body in bodies}
    staged = [{**body, "address": str(address)} for address, body in by_staging.items()]
    try:
        created = (await netbox.request("POST", ADDRESSES, body=staged)).body
        real = {record["id"]: by_staging[ip_interface(record["address"])]["address"] for record in created}
        return await _move(netbox, real)
    except RejectedError as error:
        # Since 4.7, NetBox reports a record that the token may not change as missing.
        if error.status == HTTPStatus.FORBIDDEN or "id: Object with ID" in str(error):
            advice = f"Let the token add, change and delete IP addresses, including those in {STAGING}"
        elif "inside range" in str(error):
            advice = "Records inside a populated range need NetBox 4.4.9 or later"
        else:
            raise
        raise StagingError(error.status, f"{error}. {advice}") from None


async def _move(netbox: NetBox, addresses: dict[int, str]) -> list[Record]:
    """Sets each record, given by ID, to its real address. Deletes the records if NetBox rejects that."""
    changes = [{"id": record_id, "address": address} for record_id, address in addresses.items()]
    try:
        moved: list[Record] = (await netbox.request("PATCH", ADDRESSES, body=changes)).body
        # Before 4.7, NetBox silently skips records that the token may not change.
        if len(moved) < len(changes):
            raise RejectedError(HTTPStatus.FORBIDDEN, "NetBox did not update a new IP address")  # noqa: TRY301 - the same cleanup applies
    except RejectedError:
        await netbox.request("DELETE", ADDRESSES, body=[{"id": record_id} for record_id in addresses])
        raise
    return moved
