"""
The wire formats of the simulated releases, for testing upgrades and downgrades.

The simulator has only the current code, so it imitates another release by giving that code a different wire
format. The two entries of `RELEASES` differ as this release and the next one might: the newer one has a
higher wire version, an extra message and a few extra fields. The older one ignores packets of the higher
version.
"""

from __future__ import annotations

from typing import Literal, TypeAlias

from weaveipam.core.protocol.codec import SCHEMA, WIRE_VERSION, PacketCodec, Schema, Wire
from weaveipam.core.protocol.messages import Header, Message

Release: TypeAlias = Literal["older", "newer"]

_SINCE = {
    **SCHEMA.since,
    "PingRequest": WIRE_VERSION + 1,
    "Ping.stream": WIRE_VERSION + 1,
    "Ack.hints": WIRE_VERSION + 1,
}
"""
The wire version that introduces each message or field.

The last three entries really exist already. Declaring them as new hides them from the older release, which
must still satisfy all checkers. So `Ping.hints` stays visible, because refills depend on free-space hints.
"""


class Strict(Wire):
    """A wire format that asserts that each packet contains only what the packet's version allows."""

    def decode_content(self, content: bytes) -> tuple[Header, tuple[Message, ...]]:
        """Decodes a packet, and raises `AssertionError` unless encoding it again gives the same bytes."""
        header, messages = super().decode_content(content)
        dialect = self.current if content[0] == self.current.version else self.previous
        assert dialect.encode_content(header, messages) == content, (
            f"{messages} is not of version {content[0]}"
        )
        return header, messages


RELEASES: dict[Release, Wire] = {
    "older": Strict(Schema(WIRE_VERSION, since=_SINCE)),
    "newer": Strict(Schema(WIRE_VERSION + 1, since=_SINCE)),
}
"""The wire format of each simulated release."""

PREVIOUS = Strict(SCHEMA)
"""COMPAT(0.7.0, running): the wire format of that release, which writes version 4 to an unknown peer."""
PREVIOUS.previous = PacketCodec(SCHEMA, WIRE_VERSION - 1)
