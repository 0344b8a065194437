"""
Rumours that are being spread, and how often each was sent.

Each rumour travels on a bounded number of packets. Those sent least often go first (SWIM, section 4.1), and
of these the newest, as others may have spread the older ones. There are also bursts: packets that are sent
only because there are rumours.
"""

from __future__ import annotations

from collections.abc import Callable

from weaveipam.core.protocol.messages import Message
from weaveipam.core.protocol.messages.membership import Rumour

MISSES_MAX = 8
"""Rumours too large for the rest of a packet that are skipped in search of a smaller one."""


class Rumours:
    """The rumours that are being spread; at most one for each member's name."""

    def __init__(self, size: Callable[[Message], int]) -> None:
        self._size = size
        self._told: dict[str, int] = {}
        """How often each rumour was sent: the index of its queue below."""
        self._queues: list[dict[str, tuple[Rumour, int]]] = [{}]
        """By how often they were sent: rumour and encoded size by name, oldest first."""
        self._leading = ""
        """The name in the rumour that the latest burst began with."""

    def __len__(self) -> int:
        return len(self._told)

    def add(self, rumour: Rumour) -> None:
        """Spread this rumour. It replaces an older one about the same name."""
        self._forget(rumour.peer.name)
        self._place(rumour.peer.name, 0, (rumour, self._size(rumour)))
        if self._leading == rumour.peer.name:
            self._leading = ""

    def lead(self, packets_count: int, times_max: int) -> Rumour | None:
        """
        The first rumour of a burst, which counts as sent `packets_count` times; None if there is none.

        Until the next burst `fill` leaves it out, as it may be in the packet already.
        """
        self._trim(times_max)
        name = next((next(reversed(queue)) for queue in self._queues if queue), None)
        if name is None:
            return None
        self._leading = name
        times = self._told[name] + packets_count
        entry = self._forget(name)
        assert entry is not None, "just found there"
        if times < times_max:
            self._place(name, times, entry)
        return entry[0]

    def fill(self, budget_bytes: int, times_max: int) -> tuple[Rumour, ...]:
        """
        The rumours for one packet. They count as sent.

        Args:
            budget_bytes: The sum of their encoded sizes is at most this. May be negative.
            times_max: Rumours that were sent this often are dropped.

        Cost: linear in the rumours returned.
        """
        self._trim(times_max)
        chosen: list[str] = []
        misses = 0
        for queue in self._queues:
            for name in reversed(queue):
                if name == self._leading:
                    continue
                size = queue[name][1]
                if size <= budget_bytes:
                    chosen.append(name)
                    budget_bytes -= size
                else:
                    misses += 1
                if misses > MISSES_MAX:
                    return self._tell(chosen, times_max)
        return self._tell(chosen, times_max)

    def _trim(self, times_max: int) -> None:
        """Drop the rumours that were sent this often."""
        while len(self._queues) > max(1, times_max):
            for name in self._queues.pop():
                del self._told[name]

    def _tell(self, names: list[str], times_max: int) -> tuple[Rumour, ...]:
        """The rumours about these names, each moved to the next queue, or out of the last one."""
        rumours = []
        # Backwards, so that the newest stays the newest of its next queue.
        for name in reversed(names):
            times = self._told[name] + 1
            entry = self._forget(name)
            assert entry is not None, "chosen from the queues"
            rumours.append(entry[0])
            if times < times_max:
                self._place(name, times, entry)
        return tuple(reversed(rumours))

    def _place(self, name: str, times: int, entry: tuple[Rumour, int]) -> None:
        """Put a rumour at the newest end of a queue."""
        while len(self._queues) <= times:
            self._queues.append({})
        self._queues[times][name] = entry
        self._told[name] = times

    def _forget(self, name: str) -> tuple[Rumour, int] | None:
        """Remove the rumour about a name, if there is one."""
        times = self._told.pop(name, None)
        if times is None:
            return None
        entry = self._queues[times].pop(name)
        if not self._queues[times]:
            self._queues[times] = {}  # a dictionary that was large never shrinks
        return entry
