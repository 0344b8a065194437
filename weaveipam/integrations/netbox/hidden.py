"""
Finds the addresses of a block that NetBox has, but does not show to a token with constraints.

Lists obey the constraints of permissions. `available-ips` does not: it leaves out every address that has a
record. It has no further pages, so it only covers the beginning of a large block.
"""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import ip_interface, ip_network
from typing import NamedTuple

from ring.address import Family, Range, subtract, union
from weaveipam.integrations.netbox.blocks import range_of
from weaveipam.integrations.netbox.client import PAGE, PREFIXES, DeniedError, NetBox, Record


class Hidden(NamedTuple):
    """The parts of a block that a token cannot view."""

    addresses: tuple[Range, ...]
    is_complete: bool
    """False: NetBox has only told about the beginning of the block."""


async def find_hidden(netbox: NetBox, block: Record, parent: Record, visible: Sequence[Range]) -> Hidden:
    """
    The addresses of a block that are neither available nor visible.

    Args:
        netbox: Its errors are raised.
        block: The record of a prefix.
        parent: The record of a prefix that contains the block.
        visible: The addresses and ranges that the token can view; sorted and disjoint.
    """
    free = await _available(netbox, block, PAGE)
    if not free and block.get("mark_utilized"):  # older releases then call no address available
        return Hidden((), is_complete=False)
    hidden = subtract(_usable(block), union([*visible, *(Range(at, at + 1) for at in free)]))
    if not free or not hidden or hidden[-1].start < free[-1]:
        return Hidden(hidden, is_complete=True)
    # The list ends early. If the parent gets a longer one, that is not because of MAX_PAGE_SIZE.
    if len(free) < PAGE and len(await _available(netbox, parent, len(free) + 1)) > len(free):
        return Hidden(hidden, is_complete=True)
    return Hidden(tuple(piece for piece in hidden if piece.start < free[-1]), is_complete=False)


async def _available(netbox: NetBox, prefix: Record, limit: int) -> list[int]:
    """The first addresses without a record, sorted."""
    path = f"{PREFIXES}{prefix['id']}/available-ips/"
    listed = (await netbox.ask("GET", path, {"limit": limit})).body
    if not isinstance(listed, list):
        raise DeniedError(f"{netbox.url}{path} is no list of NetBox. Correct the URL")
    return sorted(int(ip_interface(entry["address"]).ip) for entry in listed)


def _usable(block: Record) -> tuple[Range, ...]:
    """The addresses that NetBox can call available."""
    network = ip_network(block["prefix"])
    whole = range_of(network)
    if block.get("is_pool") or network.num_addresses <= 2:  # noqa: PLR2004 - a link between two hosts
        return (whole,)
    last = whole.stop - 1 if Family(network.version) is Family.V4 else whole.stop
    return (Range(whole.start + 1, last),)
