"""
Lists the addresses that a pool keeps out of automatic allocation.

The daemon divides its free space by these lists. The controller chooses the addresses of Services and
machines itself and then requests them exactly, so the daemon cannot tell that the choice was automatic. The
controller must therefore skip the same addresses.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from ring.address import Family, Range, union
from weaveipam.core.protocol.values import Pool, PoolRange


class KeptOut(NamedTuple):
    """The addresses of one family that a pool keeps out, by reason. Each field is sorted and disjoint."""

    excluded: tuple[Range, ...]
    """No client gets these: `exclude`, `set_aside`, `limit`, and a gateway that was specified."""
    reserved: tuple[Range, ...]
    """Only a client that requests them gets these: `reserve`, a hold, and a default gateway."""
    preallocated: tuple[Range, ...]
    """Each of these is only for the client with a certain name."""
    gateways: tuple[Range, ...]
    """The gateways that clients receive. They may be outside the pool."""

    @property
    def on_request(self) -> tuple[Range, ...]:
        """The addresses that the right request can get, but that are never chosen automatically."""
        return union((*self.reserved, *self.preallocated))


def kept_out(pool: Pool, family: Family, ranges: Iterable[PoolRange] | None = None) -> KeptOut:
    """
    Returns the addresses of a family that a pool keeps out.

    Args:
        pool: The pool. Whether it is disabled makes no difference.
        family: The address family.
        ranges: The pool's ranges to examine, by default all. The result always has all preallocations.
    """
    parts = [part for part in (pool.ranges if ranges is None else ranges) if part.family is family]
    return KeptOut(
        excluded=union(addresses for part in parts for addresses in part.excluded),
        reserved=union(addresses for part in parts for addresses in part.reserved),
        preallocated=_singles(entry.address for entry in pool.preallocations if entry.family is family),
        gateways=_singles(part.gateway for part in parts if part.gateway is not None),
    )


def _singles(addresses: Iterable[int]) -> tuple[Range, ...]:
    return union(Range(address, address + 1) for address in addresses)
