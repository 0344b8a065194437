"""
A hash over all events of a run, and the last of them as readable lines.

A line is `seconds machine event details`.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable
from dataclasses import fields, is_dataclass
from enum import Enum
from hashlib import blake2b
from struct import Struct

from weaveipam.core.gossip.seal import SESSION_BYTES, Seal
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.keyring import UNSEALED, KeyRing
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.membership import DecisionProgress
from weaveipam.core.protocol.requests.routing import RoutingView
from weaveipam.errors import PeerError

TAIL_EVENTS = 60
"""Events that a failing run prints."""
_DETAIL_CHARACTERS_MAX = 240
_TIME = Struct("<d")

_IMPLIED: dict[type, tuple[str, ...]] = {
    Refusal: ("cause", "subject"),
    DecisionProgress: ("needs_survivors",),
    RoutingView: ("missing",),
}
"""Fields that the hash leaves out, because a sentence in the same answer says the same."""


class Trace:
    """Records events in order."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self.keyring = UNSEALED
        """The keys that open packets for the readable lines."""
        self._hash = blake2b(digest_size=16)
        self._tail: deque[tuple[float, str, str, object]] = deque(maxlen=TAIL_EVENTS)
        self._frozen: tuple[str, ...] = ()

    def note(self, machine: str, event: str, detail: object = "") -> None:
        """
        Record one event.

        `detail`: a packet as bytes, or values that are the same in every process.  The hash covers their
        content, not the names of classes and fields, so renaming these does not change it.
        """
        now = self._now()
        content = detail if isinstance(detail, bytes) else json.dumps(detail, default=_plain).encode()
        self._hash.update(_TIME.pack(now) + f"{machine} {event} {len(content)} ".encode() + content)
        self._tail.append((now, machine, event, detail))

    def freeze(self) -> None:
        """Keep the last events as they are now; only the first call counts."""
        if not self._frozen:
            self._frozen = tuple(_line(*entry, self.keyring) for entry in self._tail)

    @property
    def tail(self) -> tuple[str, ...]:
        """The lines kept by `freeze`, oldest first."""
        return self._frozen

    def digest(self) -> str:
        """The hash over all events so far, as 32 hexadecimal digits."""
        return self._hash.hexdigest()


def _plain(value: object) -> object:
    """A replacement for a value that JSON cannot encode."""
    if isinstance(value, bytes):
        return value.hex()
    if is_dataclass(value):
        implied = _IMPLIED.get(type(value), ())
        return tuple(getattr(value, field.name) for field in fields(value) if field.name not in implied)
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, frozenset | set):
        return sorted(value)
    return str(value)


def _line(at: float, machine: str, event: str, detail: object, ring: KeyRing) -> str:
    text = _packet(detail, ring) if isinstance(detail, bytes) else str(detail)
    if len(text) > _DETAIL_CHARACTERS_MAX:
        text = text[:_DETAIL_CHARACTERS_MAX] + "..."
    return f"{at:12.6f} {machine:<8} {event:<10} {text}".rstrip()


def _packet(packet: bytes, ring: KeyRing) -> str:
    """The sender of a packet, and its messages."""
    try:
        content, _ = Seal(ring, bytes(SESSION_BYTES)).open(packet)
        header, messages = codec.decode_content(content)
    except PeerError as error:
        return f"{len(packet)} bytes, {error}"
    return f"{len(packet)} bytes from {header.sender}: {', '.join(map(repr, messages))}"
