"""
The queue of membership rumours that this daemon is spreading.

Each rumour is transmitted a limited number of times. The rumours with the fewest transmissions go first
(SWIM, section 4.1). Among those, the newest goes first, because other members may already have spread the
older ones.

Rumours are usually piggybacked on other packets. They are also sent in *bursts*: dedicated packets that start
with one rumour and are filled up with others.
"""

from __future__ import annotations

from collections.abc import Callable

from weaveipam.core.protocol.messages import Message
from weaveipam.core.protocol.messages.membership import Rumour

MISSES_MAX = 8
"""How many rumours that do not fit into a packet are skipped in search of a smaller one."""


class Rumours:
    """The rumours that are being spread, at most one for each member name."""

    def __init__(self, size: Callable[[Message], int]) -> None:
        self._size = size
        self._send_counts: dict[str, int] = {}
        """How often the rumour about each name has been sent, which is its index in `_queues`."""
        self._queues: list[dict[str, tuple[Rumour, int]]] = [{}]
        """One queue per transmission count. Each maps names to a rumour and its size, oldest first."""
        self._burst_name = ""
        """The member name of the rumour that started the latest burst."""

    def __len__(self) -> int:
        return len(self._send_counts)

    def add(self, rumour: Rumour) -> None:
        """Queues a rumour, replacing any older rumour about the same name."""
        self._remove(rumour.peer.name)
        self._enqueue(rumour.peer.name, 0, (rumour, self._size(rumour)))
        if self._burst_name == rumour.peer.name:
            self._burst_name = ""

    def lead(self, packets_count: int, times_max: int) -> Rumour | None:
        """
        Returns the rumour that starts a burst, or None, and counts it as sent `packets_count` times.

        `fill` skips this rumour until the next burst, because the packet may already contain it.
        """
        self._trim(times_max)
        name = next((next(reversed(queue)) for queue in self._queues if queue), None)
        if name is None:
            return None
        self._burst_name = name
        times = self._send_counts[name] + packets_count
        entry = self._remove(name)
        assert entry is not None, "just found there"
        if times < times_max:
            self._enqueue(name, times, entry)
        return entry[0]

    def fill(self, budget_bytes: int, times_max: int) -> tuple[Rumour, ...]:
        """
        Returns the rumours to piggyback on one packet, and counts them as sent.

        The cost is linear in the number of rumours returned.

        Args:
            budget_bytes: The limit for the sum of their encoded sizes. It may be negative.
            times_max: The number of transmissions after which a rumour is dropped.
        """
        self._trim(times_max)
        names_to_send: list[str] = []
        misses = 0
        for queue in self._queues:
            for name in reversed(queue):
                if name == self._burst_name:
                    continue
                size = queue[name][1]
                if size <= budget_bytes:
                    names_to_send.append(name)
                    budget_bytes -= size
                else:
                    misses += 1
                if misses > MISSES_MAX:
                    return self._mark_sent(names_to_send, times_max)
        return self._mark_sent(names_to_send, times_max)

    def _trim(self, times_max: int) -> None:
        """Drops the rumours that have been sent `times_max` times or more."""
        while len(self._queues) > max(1, times_max):
            for name in self._queues.pop():
                del self._send_counts[name]

    def _mark_sent(self, names: list[str], times_max: int) -> tuple[Rumour, ...]:
        """Returns the rumours about `names`, and moves each to the next queue or drops it after the last."""
        rumours = []
        # Iterate backwards, so that the newest rumour is still the newest in its next queue.
        for name in reversed(names):
            times = self._send_counts[name] + 1
            entry = self._remove(name)
            assert entry is not None, "chosen from the queues"
            rumours.append(entry[0])
            if times < times_max:
                self._enqueue(name, times, entry)
        return tuple(reversed(rumours))

    def _enqueue(self, name: str, times: int, entry: tuple[Rumour, int]) -> None:
        """Appends a rumour to the queue for its transmission count."""
        while len(self._queues) <= times:
            self._queues.append({})
        self._queues[times][name] = entry
        self._send_counts[name] = times

    def _remove(self, name: str) -> tuple[Rumour, int] | None:
        """Removes and returns the entry for a name, if there is one."""
        times = self._send_counts.pop(name, None)
        if times is None:
            return None
        entry = self._queues[times].pop(name)
        if not self._queues[times]:
            self._queues[times] = {}  # free the memory, because a dict never shrinks
        return entry
