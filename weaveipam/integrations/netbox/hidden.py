"""
Finds the addresses in a prefix that have a record in NetBox, but that the API token may not view.

Before a pool takes a prefix (a *block*) from NetBox, it must know all addresses that are in use there.
NetBox's list endpoints return only the records that the token may view, whereas `available-ips` omits every
address that has a record, regardless of permissions. So an address that is neither listed nor available must
be hidden. `available-ips` is not paginated, so this method covers only the beginning of a large block.
"""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import ip_interface, ip_network
from typing import NamedTuple

from ring.address import Family, Range, subtract, union
from weaveipam.integrations.netbox.blocks import range_of
from weaveipam.integrations.netbox.client import PAGE, PREFIXES, DeniedError, NetBox, Record


class Hidden(NamedTuple):
    """The parts of a block that the token cannot view."""

    addresses: tuple[Range, ...]
    is_complete: bool
    """Whether the whole block was checked. If not, NetBox's response covered only its beginning."""


async def find_hidden(netbox: NetBox, block: Record, parent: Record, visible: Sequence[Range]) -> Hidden:
    """
    Returns the addresses in a block that are neither available nor visible.

    Args:
        netbox: The NetBox client, whose errors are propagated.
        block: The block's prefix record.
        parent: The record of a prefix that contains the block.
        visible: The addresses and ranges that the token can view, sorted and disjoint.
    """
    free = await _available(netbox, block, PAGE)
    if not free and block.get("mark_utilized"):  # older NetBox releases list nothing for such a prefix
        return Hidden((), is_complete=False)
    hidden = subtract(_usable(block), union([*visible, *(Range(address, address + 1) for address in free)]))
    if not free or not hidden or hidden[-1].start < free[-1]:
        return Hidden(hidden, is_complete=True)
    # The available addresses stop before the end of the block. Either the remaining addresses are hidden, or
    # NetBox has truncated the list at its MAX_PAGE_SIZE. If NetBox returns a longer list for the parent
    # prefix, the block's list was not truncated.
    if len(free) < PAGE and len(await _available(netbox, parent, len(free) + 1)) > len(free):
        return Hidden(hidden, is_complete=True)
    return Hidden(tuple(piece for piece in hidden if piece.start < free[-1]), is_complete=False)


async def _available(netbox: NetBox, prefix: Record, limit: int) -> list[int]:
    """Returns the first `limit` addresses in a prefix that have no record, sorted."""
    path = f"{PREFIXES}{prefix['id']}/available-ips/"
    listed = (await netbox.request("GET", path, {"limit": limit})).body
    if not isinstance(listed, list):
        raise DeniedError(f"{netbox.url}{path} did not return a NetBox list. Correct the URL")
    return sorted(int(ip_interface(entry["address"]).ip) for entry in listed)


def _usable(block: Record) -> tuple[Range, ...]:
    """Returns the addresses in a block that NetBox can report as available."""
    network = ip_network(block["prefix"])
    whole = range_of(network)
    if block.get("is_pool") or network.num_addresses <= 2:  # noqa: PLR2004 - a point-to-point link
        return (whole,)
    last = whole.stop - 1 if Family(network.version) is Family.V4 else whole.stop
    return (Range(whole.start + 1, last),)
