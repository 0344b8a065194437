"""Fetches the records within some ranges from the members that store them, one page at a time."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from random import Random

from ring.address import Range
from ring.ring import Peer, Token
from weaveipam.core.protocol.decisions import NameRecord, RingRanges
from weaveipam.core.protocol.messages.names import NameAction, NameEntry, NameReply, NameRequest, RecordQuery
from weaveipam.core.protocol.values import RingId, by_ring
from weaveipam.core.state.extent import merge_spans
from weaveipam.core.state.name_store import NameList

RANGES_MAX = 256
"""Ranges in one query."""


@dataclass(slots=True)
class _Source:
    """A member that has more pages."""

    rest: list[tuple[RingId, Range]]
    request: int
    pages: list[NameList] = field(default_factory=list)


class RecordFetch:
    """One question to several members. The caller sends its requests. The options are as in `RecordQuery`."""

    def __init__(
        self,
        spans: Iterable[RingRanges],
        members: Collection[Peer],
        rng: Random,
        *,
        is_brief: bool,
        origin: str = "",
    ) -> None:
        self._ranges = [(span.ring, part) for span in merge_spans(spans) for part in span.ranges]
        self._rng = rng
        self._is_brief = is_brief
        self._origin = origin
        self._sources = {member: self._new_source() for member in sorted(members) if self._ranges}
        self.responses: dict[Peer, list[NameList]] = {member: [] for member in members if not self._ranges}
        """The members that have sent their last page, with all pages. A brief fetch keeps none."""
        self.unable: set[Peer] = set()
        """COMPAT(0.4.0, running): members that have replied, but do not list their records."""

    def _new_source(self) -> _Source:
        return _Source(self._ranges, self._rng.getrandbits(63))

    @property
    def awaited(self) -> list[Peer]:
        """The members whose last page has not arrived."""
        return [*self._sources]

    def request_for(self, member: Peer, number: int) -> NameRequest:
        """The request for the next page of an awaited member. `number` is that of the last decision."""
        source = self._sources[member]
        spans = (RingRanges(ring, tuple(parts)) for ring, parts in by_ring(source.rest[:RANGES_MAX]).items())
        ring, first = source.rest[0]
        # The entry numbers the request, and makes a daemon reply that ignores the query.
        record = NameRecord(ring, Range(first.start, first.start + 1), Token(0, 0))
        entry = NameEntry(source.request, NameAction.LOOK, record)
        return NameRequest(number, (entry,), RecordQuery(tuple(spans), self._is_brief, self._origin))

    def take(self, member: Peer, reply: NameReply) -> Sequence[NameRecord] | None:
        """The records in a reply; None if it does not answer the latest request to this member."""
        source, page = self._sources.get(member), reply.page
        if source is None or reply.done != (source.request,):
            return None
        if page is None:
            del self._sources[member]
            self.unable.add(member)
            return ()
        if source.pages and source.pages[0].listed != page.listed:  # a list has replaced its records
            self._sources[member] = self._new_source()
            return ()
        if not self._is_brief:
            source.pages.append(NameList(page.names, page.ended, page.listed))
        last = page.continues_after
        source.rest = source.rest[RANGES_MAX:] if last is None else ranges_after(source.rest, last)
        source.request = self._rng.getrandbits(63)
        if not source.rest:
            self.responses[member] = self._sources.pop(member).pages
        return page.names


def ranges_after(
    ranges: list[tuple[RingId, Range]], place: tuple[RingId, Range]
) -> list[tuple[RingId, Range]]:
    """The parts of sorted ranges that follow an address."""
    ring, address = place
    index = bisect_right(ranges, (ring, address.start), key=lambda each: (each[0], each[1].start))
    of_ring, last = ranges[max(0, index - 1)]
    is_cut = index > 0 and of_ring == ring and address.stop < last.stop
    return [*([(ring, Range(address.stop, last.stop))] if is_cut else ()), *ranges[index:]]
