"""
Replay protection: recognizes encrypted packets that have been received before.

Each encrypted packet has a session ID and a counter (see `seal`). For each session, this module keeps the
highest counter, and a bitmap of which of the last `WINDOW` counters were seen. This is IPsec's anti-replay
window (RFC 4303, section 3.4.3).
"""

from __future__ import annotations

from typing import Final

WINDOW: Final = 1024
"""
How many of a session's most recent counters are tracked. Packets with older counters are rejected.

At 200 packets per second, as in a storm of pushes, this allows a packet to be five seconds late.
"""
SESSIONS_MAX: Final = 1 << 14
"""The most sessions to track, which is two each for 8,192 members. The least recently used is dropped."""

_WINDOW_MASK: Final = (1 << WINDOW) - 1


class ReplayWindows:
    """The anti-replay windows of all known sessions."""

    def __init__(self) -> None:
        self._windows: dict[bytes, tuple[int, int]] = {}
        """
        For each session, the highest counter and a bitmap in which bit n means that `highest - n` was seen.

        The least recently used session comes first.
        """

    def __contains__(self, session: bytes) -> bool:
        return session in self._windows

    def refusal(self, session: bytes, counter: int) -> str | None:
        """Returns why a packet with this counter must be rejected, or None if the packet is new."""
        highest, seen = self._windows.get(session, (-1, 0))
        if counter > highest:
            return None
        if highest - counter >= WINDOW:
            return f"it is older than the last {WINDOW} packets of its sender"
        # Test bit `highest - counter` of the bitmap.
        return "it was already received" if seen >> highest - counter & 1 else None

    def note(self, session: bytes, counter: int) -> None:
        """Records a packet's counter. Call it only for authentic packets that were not rejected."""
        highest, seen = self._windows.pop(session, (counter, 0))
        if counter > highest:
            # Slide the window forward. A jump beyond its width clears it.
            ahead = counter - highest
            seen = seen << ahead & _WINDOW_MASK if ahead < WINDOW else 0
            highest = counter
        self._windows[session] = highest, seen | 1 << highest - counter
        if len(self._windows) > SESSIONS_MAX:
            del self._windows[next(iter(self._windows))]
