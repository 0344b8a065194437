"""
Spreads ownership changes immediately, by pushing them to a few random members.

Each member that learns something from a push forwards it, so a change reaches all members within a few hops
of some milliseconds each. Every push is repeated twice, or more often if the network is lossy.

Pushes are sent in *bursts* of one datagram per receiver, with a minimum interval between bursts, which bounds
their cost. An overloaded daemon uses a longer interval, and sends each push only once. Anti-entropy delivers
whatever is missed as a result.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from random import Random

from weaveipam.core.gossip.members import Member
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.messages import Message
from weaveipam.core.protocol.messages.anti_entropy import Ownership

RUNS_MAX = 1024
"""The most runs (ranges with an owner) in one push: about 40 kB. Anti-entropy suits larger changes."""


@dataclass(slots=True)
class _PendingPush:
    """A push that has transmissions left."""

    message: Ownership
    size: int
    """The encoded size of the message in bytes."""
    due: float
    """When the next transmission is due. It may be delayed by the minimum interval between bursts."""
    repeats: tuple[float, ...]
    """The times of the transmissions after the next one, in seconds after `first_sent_at`."""
    first_sent_at: float | None = None
    """When the push was first sent, or None if it has not been sent yet."""
    last_sent_at: float = -math.inf
    """When the push was last sent."""


class Push:
    """
    The queue of pending pushes, newest first.

    Args:
        settings: Provides `fan_out` and the `push_` settings.
        rng: Chooses the receivers.
        size: Returns the encoded size of a message in bytes.
        budget_bytes: The space in a datagram, which limits what one burst sends to each member.
        now: The current time, in seconds on the monotonic clock.
    """

    def __init__(
        self,
        settings: GossipSettings,
        rng: Random,
        size: Callable[[Message], int],
        budget_bytes: int,
        now: float,
    ) -> None:
        self._settings = settings
        self._rng = rng
        self._size = size
        self._budget_bytes = budget_bytes
        self._items: list[_PendingPush] = []
        self._last_burst_at = now - settings.push_coalesce_s
        self.lossy = False
        """Whether the network loses so many packets that new pushes are repeated more often."""
        self.pause_s = 0.0
        """Extra seconds between two bursts because this daemon is overloaded, or 0 if it is not."""

    @property
    def wake_at(self) -> float:
        """When the next burst is due, which may be in the past, or infinity if the queue is empty."""
        if not self._items:
            return math.inf
        due = min([item.due for item in self._items])
        return max(due, self._last_burst_at + self._settings.push_coalesce_s + self.pause_s)

    def add(self, message: Ownership) -> int:
        """
        Queues a message, and returns how many older pushes were dropped to make room for it.

        A message with more than `RUNS_MAX` runs is left to anti-entropy.
        """
        if not 0 < len(message.runs) <= RUNS_MAX:
            return 0
        repeats_s = self._settings.push_again_s + (self._settings.push_lossy_s if self.lossy else ())
        new_pushes = [
            _PendingPush(piece, size, -math.inf, repeats_s)
            for piece, size in self._pieces(message)
            if size <= self._budget_bytes  # anti-entropy delivers a run that is too large for a datagram
        ]
        self._items[:0] = new_pushes
        dropped = len(self._items) - self._settings.push_queue_max
        del self._items[self._settings.push_queue_max :]
        return max(0, dropped)

    def burst(self, members: Sequence[Member], now: float) -> list[SendMessage]:
        """
        Returns the next burst if it is due. The newest pushes come first, until the datagram is full.

        Args:
            members: The possible receivers, in a stable order.
            now: The current time, in seconds on the monotonic clock.

        Returns:
            The messages for up to `fan_out` members, grouped by member.
        """
        if now < self.wake_at:
            return []
        remaining_bytes = self._budget_bytes
        messages: list[Ownership] = []
        if self.pause_s:
            self._items = [item for item in self._items if item.first_sent_at is None]
        for item in self._items:
            if item.due <= now and item.size <= remaining_bytes:
                remaining_bytes -= item.size
                messages.append(item.message)
                _record_transmission(item, now)
        self._items = [item for item in self._items if item.due < math.inf]
        self._last_burst_at = now
        receivers = self._rng.sample(members, min(self._settings.fan_out, len(members)))
        return [SendMessage(member.endpoint, message) for member in receivers for message in messages]

    def offered(self) -> list[tuple[Ownership, int]]:
        """
        Returns the pushes that may be piggybacked on other packets, newest first, with their sizes.

        The pushes of the latest burst are omitted, because the packet may already contain them. An overloaded
        daemon piggybacks none.
        """
        if self.pause_s:
            return []
        return [(item.message, item.size) for item in self._items if item.last_sent_at < self._last_burst_at]

    def _pieces(self, message: Ownership) -> Iterator[tuple[Ownership, int]]:
        """Splits a message into pieces that fit into a datagram, and yields each with its size."""
        size = self._size(message)
        if size <= self._budget_bytes or len(message.runs) == 1:
            yield message, size
            return
        middle = len(message.runs) // 2
        yield from self._pieces(Ownership(message.ring, message.runs[:middle]))
        yield from self._pieces(Ownership(message.ring, message.runs[middle:]))


def _record_transmission(item: _PendingPush, now: float) -> None:
    """Records a transmission and schedules the next one. After the last one, `due` is infinity."""
    if item.first_sent_at is None:
        item.first_sent_at = now
    item.last_sent_at = now
    item.due = item.first_sent_at + item.repeats[0] if item.repeats else math.inf
    item.repeats = item.repeats[1:]
