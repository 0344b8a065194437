"""
The trace of a run: a hash of all its events, and the latest events as readable lines.

The hash shows whether two runs are identical, and the lines are printed when a run fails. Each line has the
format `seconds machine event details`.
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
"""The number of events that are printed for a failed run."""
_DETAIL_CHARACTERS_MAX = 240
_TIME = Struct("<d")

_IMPLIED: dict[type, tuple[str, ...]] = {
    Refusal: ("cause", "subject"),
    DecisionProgress: ("needs_survivors",),
    RoutingView: ("missing",),
}
"""The fields that the hash omits, by response type, because the response's text has the same information."""


class Trace:
    """Records events in order."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self.keyring = UNSEALED
        """The keys with which packets are decrypted for the readable lines."""
        self._hash = blake2b(digest_size=16)
        self._tail: deque[tuple[float, str, str, object]] = deque(maxlen=TAIL_EVENTS)
        """The latest events as (time, machine, event, detail)."""
        self._frozen: tuple[str, ...] = ()

    def note(self, machine: str, event: str, detail: object = "") -> None:
        """
        Records one event.

        `detail` is either a packet as bytes, or a value that is the same in every process. The hash covers
        only its content, so renaming a class or a field does not change the hash.
        """
        now = self._now()
        content = detail if isinstance(detail, bytes) else json.dumps(detail, default=_to_json).encode()
        self._hash.update(_TIME.pack(now) + f"{machine} {event} {len(content)} ".encode() + content)
        self._tail.append((now, machine, event, detail))

    def freeze(self) -> None:
        """Saves the latest events as `tail`. Repeated calls have no effect."""
        if not self._frozen:
            self._frozen = tuple(_format_line(*entry, self.keyring) for entry in self._tail)

    @property
    def tail(self) -> tuple[str, ...]:
        """The lines that `freeze` has saved, oldest first."""
        return self._frozen

    def digest(self) -> str:
        """Returns the hash of all events so far, as 32 hexadecimal digits."""
        return self._hash.hexdigest()


class NullTrace(Trace):
    """A trace that records nothing, which saves time in measurements."""

    def __init__(self) -> None:
        super().__init__(lambda: 0.0)

    def note(self, machine: str, event: str, detail: object = "") -> None:
        """Discards the event."""


def _to_json(value: object) -> object:
    """Converts a value that JSON cannot encode into one that it can."""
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


def _format_line(at: float, machine: str, event: str, detail: object, ring: KeyRing) -> str:
    text = _describe_packet(detail, ring) if isinstance(detail, bytes) else str(detail)
    if len(text) > _DETAIL_CHARACTERS_MAX:
        text = text[:_DETAIL_CHARACTERS_MAX] + "..."
    return f"{at:12.6f} {machine:<8} {event:<10} {text}".rstrip()


def _describe_packet(packet: bytes, ring: KeyRing) -> str:
    """Returns a description of a packet: its size, its sender and its messages."""
    try:
        content, _ = Seal(ring, bytes(SESSION_BYTES)).open(packet)
        header, messages = codec.decode_content(content)
    except PeerError as error:
        return f"{len(packet)} bytes, {error}"
    return f"{len(packet)} bytes from {header.sender}: {', '.join(map(repr, messages))}"
