"""
Covers: the IP ranges that keep NetBox from offering the addresses of our blocks.

NetBox's available addresses ignore child prefixes, but leave out an IP range that is marked as populated.
NetBox also refuses new addresses in such a range, ours too. So we open a cover while we write into it.
Before NetBox 4.3, ranges lack this field: each one is left out, and none refuses addresses.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress

from ring.address import parse_range
from weaveipam.integrations.netbox.blocks import addresses_of
from weaveipam.integrations.netbox.client import RANGES, DeniedError, NetBox, Record, RejectedError
from weaveipam.integrations.netbox.marks import Mark, vrf_of

COVER_SIZE_MAX = 2**31 - 1
"""NetBox stores the size of a range in a signed column of 32 bits."""


def is_open(ip_range: Record) -> bool:
    """Whether NetBox offers the addresses of an IP range."""
    return ip_range.get("mark_populated") is False


class Covers:
    """The covers of one cluster. Methods raise the errors of `NetBox`."""

    def __init__(self, netbox: NetBox, name: str) -> None:
        """`name` is that of the cluster in marks."""
        self.name = name
        self._netbox = netbox
        self._mark = Mark.of(name, "block")
        self._lock = asyncio.Lock()

    @asynccontextmanager
    async def opened(self, vrf: str, texts: Sequence[str]) -> AsyncIterator[None]:
        """In this context, no cover hides or refuses these addresses or ranges."""
        if not texts:
            yield
            return
        async with self._lock:
            closed = []
            with suppress(DeniedError):  # a mirror without sources needs no permission for ranges
                closed = [cover for cover in await self._over(vrf, texts) if cover.get("mark_populated")]
            try:
                await self._set(closed, populated=False)
                yield
            finally:
                with suppress(RejectedError):  # the guard tries again, and reports it
                    await self._set(closed, populated=True)

    async def close(self, vrf: str, texts: Sequence[str]) -> None:
        """Closes the covers of these ranges that are new, or that a crash has left open."""
        async with self._lock:
            await self._set(list(filter(is_open, await self._over(vrf, texts))), populated=True)

    async def _over(self, vrf: str, texts: Sequence[str]) -> list[Record]:
        wanted = [parse_range(text) for text in texts]

        def keep(record: Record) -> bool:
            family, covered = parse_range(addresses_of(record))
            meets = any(found is family and covered.meet(addresses) for found, addresses in wanted)
            return meets and self._mark.is_on(record) and vrf_of(record) == vrf

        return await self._netbox.records(RANGES, self._mark.filters, keep)

    async def _set(self, covers: Sequence[Record], *, populated: bool) -> None:
        # One by one, because a request for many silently skips those that the token may not change.
        for cover in covers:
            await self._netbox.ask("PATCH", f"{RANGES}{cover['id']}/", body={"mark_populated": populated})
