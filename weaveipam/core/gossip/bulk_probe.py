"""
Probes all members that a removal names at once, to find out quickly which of them are dead.

The usual rounds probe one member each, and become longer if the helpers are dead too. After most of a cluster
is lost, the survivors would need minutes.

This counts pings, not seconds. So a stall of this daemon takes no time from a member. And a ping counts only
if other members answer meanwhile, as this daemon may be the one that is cut off.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass

from ring.ring import Peer

PINGS = 15
"""A member is dead after so many pings without an answer. Usual detection needs fewer rounds."""

PINGS_MAX = 2 * PINGS
"""A probe ends without a result after so many pings, if too few of them have counted."""

DETOUR_EVERY = 5
"""One of so many pings is also sent by stream and through helpers, as datagrams may be blocked."""


@dataclass(slots=True)
class _Pings:
    """The pings to one member."""

    sent: int = 0
    counted: int = 0


class BulkProbe:
    """The members that get a ping in each round, until they answer or count as dead."""

    def __init__(self) -> None:
        self._pings: dict[Peer, _Pings] = {}
        self._answered: dict[Peer, bool] = {}
        """For each helper of this round, whether a packet of it has come."""
        self._round_at = -math.inf

    def __contains__(self, peer: Peer) -> bool:
        return peer in self._pings

    @property
    def wake_at(self) -> float:
        """When the next round is due, in seconds on the monotonic clock. Infinity without members."""
        return self._round_at if self._pings else math.inf

    def begin(self, peers: Iterable[Peer], now: float) -> None:
        """Add members. Those that are being probed keep their count."""
        if not self._pings:
            self._round_at = max(self._round_at, now)
        for peer in peers:
            self._pings.setdefault(peer, _Pings())

    def end(self, peer: Peer) -> None:
        """Stop probing a member, if it is being probed."""
        self._pings.pop(peer, None)

    def heard(self, sender: Peer) -> None:
        """Note a packet of any member."""
        if self._pings:
            self.end(sender)
            if sender in self._answered:
                self._answered[sender] = True

    def finish_round(self, now: float) -> list[Peer]:
        """If the round is over, remove and return the dead members. Call it once before `next_round`."""
        if now < self.wake_at:
            return []
        is_connected = 2 * sum(self._answered.values()) >= len(self._answered)
        dead = []
        for peer, pings in list(self._pings.items()):
            if is_connected and pings.sent:
                pings.counted += 1
            if pings.counted >= PINGS:
                dead.append(peer)
            if pings.counted >= PINGS or pings.sent >= PINGS_MAX:
                self.end(peer)
        return dead

    def next_round(self, helpers: Iterable[Peer], until: float) -> list[tuple[Peer, bool]]:
        """
        Begin a round. Returns each member, and whether to try other paths too.

        Args:
            helpers: Other members that the caller pings. The round counts if at least half of them answer.
            until: The end of the round, in seconds on the monotonic clock.
        """
        self._round_at = until
        self._answered = dict.fromkeys(helpers, False)
        for pings in self._pings.values():
            pings.sent += 1
        # Most live members answer the first ping. The others take turns, which spreads the connections.
        return [
            (peer, pings.sent > 1 and (pings.sent + sum(peer.name.encode())) % DETOUR_EVERY == 0)
            for peer, pings in self._pings.items()
        ]
