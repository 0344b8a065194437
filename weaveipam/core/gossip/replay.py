"""
Protection against replays: recognises packets that were opened before.

Each sealed packet has a session and a counter (see `seal`). For every session this module keeps the highest
counter, and which of the `WINDOW` counters up to it were seen. Source: IPsec's anti-replay window (RFC 4303,
section 3.4.3).
"""

from __future__ import annotations

from typing import Final

WINDOW: Final = 1024
"""
Counters up to a session's highest that are tracked. Packets with older ones are refused.

At 200 packets a second, as in a storm of pushes, a packet may be five seconds late.
"""
SESSIONS_MAX: Final = 1 << 14
"""Sessions that are tracked: two for each of 8,192 members. The one silent for longest is dropped."""

_WINDOW_MASK: Final = (1 << WINDOW) - 1


class ReplayWindows:
    """The counters that were seen, by session."""

    def __init__(self) -> None:
        self._windows: dict[bytes, tuple[int, int]] = {}
        """
        The highest counter, and a bit for each counter from there down that was seen.

        The session that was silent for longest comes first.
        """

    def __contains__(self, session: bytes) -> bool:
        return session in self._windows

    def refusal(self, session: bytes, counter: int) -> str | None:
        """Why a packet with this counter must not be opened; None if it is new."""
        highest, seen = self._windows.get(session, (-1, 0))
        if counter > highest:
            return None
        if highest - counter >= WINDOW:
            return f"it is older than the last {WINDOW} packets of its sender"
        return "it was opened before" if seen >> highest - counter & 1 else None

    def note(self, session: bytes, counter: int) -> None:
        """Store that a packet was opened. Call this only for packets that are authentic and not refused."""
        highest, seen = self._windows.pop(session, (counter, 0))
        if counter > highest:
            ahead = counter - highest
            seen = seen << ahead & _WINDOW_MASK if ahead < WINDOW else 0
            highest = counter
        self._windows[session] = highest, seen | 1 << highest - counter
        if len(self._windows) > SESSIONS_MAX:
            del self._windows[next(iter(self._windows))]
