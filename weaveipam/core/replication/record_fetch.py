"""
Fetches the records for certain address ranges from the members that store them, one page at a time.

`recall` and `reconciliation` use this module to read back the records that concern their own daemon.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import TypeAlias

from ring.address import Range
from ring.ring import Peer, Token
from weaveipam.core.protocol.decisions import NameRecord, RingRanges
from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.messages.names import NameAction, NameEntry, NameReply, NameRequest, RecordQuery
from weaveipam.core.protocol.values import RingId, by_ring
from weaveipam.core.state.extent import merge_spans
from weaveipam.core.state.name_store import NameList

RANGES_MAX = 256
"""The most ranges in one query."""
PAUSE_MAX = 8
"""The longest pause before a query is retransmitted, in multiples of `repeat_s`."""

SendRequest: TypeAlias = Callable[[Peer, NameRequest, float], list[Step]]
"""A function that sends a request to a member that stores records. Its last argument is the current time."""


@dataclass(slots=True)
class _Source:
    """The progress of the fetch from a member that has more pages to send."""

    rest: list[tuple[RingId, Range]]
    """The ranges that have not been read yet, in sorted order."""
    request: int
    """The random number that identifies the request for the next page."""
    pages: list[NameList] = field(default_factory=list)


class RecordFetch:
    """
    One paginated query to several members.

    The caller sends the requests from `request_for`, and passes the replies to `take`. `is_brief`,
    `origin` and `digest` are passed on in the `RecordQuery`, which documents them. A digest requires that the
    spans fit into one query.
    """

    def __init__(
        self,
        spans: Iterable[RingRanges],
        members: Collection[Peer],
        rng: Random,
        *,
        is_brief: bool,
        origin: str = "",
        digest: int | None = None,
    ) -> None:
        self.ranges = [(span.ring, part) for span in merge_spans(spans) for part in span.ranges]
        self._rng = rng
        self._is_brief = is_brief
        self._origin = origin
        self._digest = digest
        self._sources = {member: self._new_source() for member in sorted(members) if self.ranges}
        self.responses: dict[Peer, list[NameList]] = {member: [] for member in members if not self.ranges}
        """
        The pages of each member that has sent its last page. In a brief fetch, the lists stay empty.

        A member that has confirmed the digest is neither in this dictionary nor awaited.
        """

    def _new_source(self) -> _Source:
        return _Source(self.ranges, self._rng.getrandbits(63))

    @property
    def awaited(self) -> list[Peer]:
        """The members whose last page has not arrived."""
        return [*self._sources]

    def request_for(self, member: Peer, number: int) -> NameRequest:
        """Returns the request for an awaited member's next page. `number` is the last decision's number."""
        source = self._sources[member]
        spans = (RingRanges(ring, tuple(parts)) for ring, parts in by_ring(source.rest[:RANGES_MAX]).items())
        ring, first = source.rest[0]
        # The dummy entry carries the request number, and gets a reply even from a daemon that ignores the
        # query.
        record = NameRecord(ring, Range(first.start, first.start + 1), Token(0, 0))
        entry = NameEntry(source.request, NameAction.LOOKUP, record)
        digest = self._digest if source.rest is self.ranges else None
        return NameRequest(number, (entry,), RecordQuery(tuple(spans), self._is_brief, self._origin, digest))

    def take(self, member: Peer, reply: NameReply) -> Sequence[NameRecord] | None:
        """Returns the records in a reply and advances the fetch, or None if the reply is not awaited."""
        source, page = self._sources.get(member), reply.page
        if source is None or reply.done != (source.request,):
            return None
        if reply.agrees:
            del self._sources[member]
            return ()
        if page is None:
            return None
        # `listed` changes when a decision replaces all of the member's records. The earlier pages are then
        # outdated, so start over.
        if source.pages and source.pages[0].list_number != page.listed:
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
    """Returns the parts of the sorted ranges that come after the address in `place`."""
    ring, address = place
    # Only the last range that starts at or before the address can contain it, and so may need to be cut.
    index = bisect_right(ranges, (ring, address.start), key=lambda pair: (pair[0], pair[1].start))
    last_ring, last = ranges[max(0, index - 1)]
    if index > 0 and last_ring == ring and address.stop < last.stop:
        return [(ring, Range(address.stop, last.stop)), *ranges[index:]]
    return ranges[index:]
