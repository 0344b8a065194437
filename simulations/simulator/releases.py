"""
Releases to upgrade and downgrade between.

`RELEASES` differ as this release and the next one would: the newer one has another message, some more fields,
and its own version, which the older one ignores. `PREVIOUS` has the wire version before that of this release.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Literal, TypeAlias

from weaveipam.core.protocol.codec import OPTIONAL_KINDS, SINCE, WIRE_VERSION, Schema, Wire
from weaveipam.core.protocol.messages import Header, Message
from weaveipam.core.protocol.records import ConfigRecord, Promised, Record, Voted

Release: TypeAlias = Literal["older", "newer"]

_SINCE = {
    **SINCE,
    "PingRequest": WIRE_VERSION + 1,
    "Ping.hints": WIRE_VERSION + 1,
    "Ping.stream": WIRE_VERSION + 1,
    "Ack.hints": WIRE_VERSION + 1,
}


class Strict(Wire):
    """A wire format that accepts only what it would have encoded itself."""

    def decode_content(self, content: bytes) -> tuple[Header, tuple[Message, ...]]:
        """As of `Wire`; raises an AssertionError for contents that its version does not have."""
        header, told = super().decode_content(content)
        dialect = self.own if content[0] == self.own.version else self.common
        assert dialect.encode_content(header, told) == content, f"{told} is not of version {content[0]}"
        return header, told


RELEASES: dict[Release, Wire] = {
    "older": Strict(Schema(WIRE_VERSION, since=_SINCE)),
    "newer": Strict(Schema(WIRE_VERSION + 1, since=_SINCE)),
}
PREVIOUS = Strict(Schema(WIRE_VERSION - 1))


def as_read_before(records: Iterable[Record]) -> tuple[Record, ...]:
    """The records as the previous release reads them: without the kinds and fields that it lacks."""
    return tuple(_as_before(record) for record in records if record.record_key.kind not in OPTIONAL_KINDS)


def _as_before(record: Record) -> Record:
    match record:
        case ConfigRecord(config):
            return ConfigRecord(replace(config, by_majority=False, closed=(), statements=(), kept=()))
        case Voted(vote):
            command = replace(vote.command, by_majority=False, closes=(), all_promised=False)
            return Voted(replace(vote, command=replace(command, skips=0, kept=())))
        case Promised():
            return replace(record, names=False)
        case _:
            return record
