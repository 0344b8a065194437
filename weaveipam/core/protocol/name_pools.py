"""
The internal pools of name addresses, and helpers that hide them from users.

A sticky name or a cluster-wide key must be controlled by exactly one daemon at a time. The ring already
guarantees that for addresses, so names reuse it: each name hashes to a *name address* in the unroutable range
`NAMES`, and the owner of that address controls the name. `state.sticky_names` explains the mechanism.

Like all addresses, name addresses belong to a pool. A network gets its *automatic* name pool when it first
needs one. If an operator or the 0.1.0 controller has created a name pool explicitly, that pool is used
instead, and the API lists it so that its creator can find it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from hashlib import blake2b

from ring.address import Family, Range, format_range, parse_range
from weaveipam.core.protocol.values import DEFAULT_NETWORK, NAMES, Pool, PoolRange, RingId

_AUTOMATIC = "weaveipam-names"


def automatic_name(network: str) -> str:
    """Returns the name of a network's automatic pool. It uses a hash, as network names may be too long."""
    if network == DEFAULT_NETWORK:
        return _AUTOMATIC
    return f"{_AUTOMATIC}-{blake2b(network.encode(), digest_size=8).hexdigest()}"


def automatic_pool(network: str) -> Pool:
    """Returns a network's automatic pool. It is deterministic, so daemons may create it concurrently."""
    first = Range(NAMES.start, NAMES.start + 1)
    return Pool(automatic_name(network), network, (PoolRange(Family.V6, NAMES, 64, excluded=(first,)),))


def is_automatic(pool: Pool) -> bool:
    """Returns whether a pool is the automatic name pool of its network."""
    return (
        pool.name.startswith(_AUTOMATIC) and is_name_pool(pool) and pool.name == automatic_name(pool.network)
    )


def is_automatic_name(name: str) -> bool:
    """Returns whether `name` could be the name of an automatic pool in any network."""
    return re.fullmatch(f"{_AUTOMATIC}(-[0-9a-f]{{16}})?", name) is not None


def is_name_pool(pool: Pool) -> bool:
    """Returns whether a pool contains only name addresses."""
    return all(NAMES.covers(part.range) for part in pool.ranges)


def are_name_addresses(texts: Iterable[str]) -> bool:
    """Returns whether these ranges, in the API's notation, contain only name addresses."""
    return all(text.startswith("100:") and NAMES.covers(parse_range(text)[1]) for text in texts)


def size_without_names(addresses: Range) -> int:
    """Returns the number of addresses in a range, not counting name addresses."""
    names = addresses.meet(NAMES)
    return addresses.size - (0 if names is None else names.size)


def describe_address_range(family: Family, addresses: Range) -> str:
    """Formats a range for a message to users. Name addresses are described instead of shown."""
    if not NAMES.covers(addresses):
        return format_range(family, addresses)
    return "a name" if addresses.size == 1 else "a share of the names"


def describe_address_ranges(ranges: Iterable[tuple[RingId, Range]]) -> str:
    """Formats several ranges with `describe_address_range`, and joins the distinct texts with commas."""
    return ", ".join(dict.fromkeys(describe_address_range(ring.family, part) for ring, part in ranges))
