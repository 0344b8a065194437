"""
Probes many members in parallel, to determine quickly which of them are dead.

This is used when an operator asks to remove a list of members. Normal probing checks one member per round,
and rounds get longer if the helpers (the members that relay indirect probes) are dead too. After the loss of
most of a cluster, the survivors would need minutes.

A bulk probe counts unanswered pings instead of seconds, so a stall of this daemon does not shorten the time
that a member has to respond. A ping counts only if other members respond in the same round, because otherwise
this daemon may be the one that is isolated. It also counts if no other member is left, as for a sole
survivor.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass

from ring.ring import Peer

PINGS = 15
"""The number of unanswered pings after which a member is dead. Normal detection takes fewer rounds."""

PINGS_MAX = 2 * PINGS
"""The number of pings after which a probe gives up without a result, because too few of them counted."""

INDIRECT_PING_EVERY = 5
"""One in this many pings is also sent over TCP and through helpers, because UDP may be blocked."""


@dataclass(slots=True)
class _PingCounts:
    """How many pings a member has been sent, and how many of them count as unanswered."""

    sent: int = 0
    unanswered: int = 0


class BulkProbe:
    """Tracks the members that are pinged in every round until they respond or are declared dead."""

    def __init__(self) -> None:
        self._pings: dict[Peer, _PingCounts] = {}
        self._helper_replied: dict[Peer, bool] = {}
        """For each helper of the current round, whether a packet from it has arrived."""
        self._round_at = -math.inf

    def __contains__(self, peer: Peer) -> bool:
        return peer in self._pings

    @property
    def wake_at(self) -> float:
        """When the next round is due, in seconds on the monotonic clock, or infinity if nobody is probed."""
        return self._round_at if self._pings else math.inf

    def begin(self, peers: Iterable[Peer], now: float) -> None:
        """Starts probing members. Those that are already being probed keep their ping counts."""
        if not self._pings:
            self._round_at = max(self._round_at, now)
        for peer in peers:
            self._pings.setdefault(peer, _PingCounts())

    def end(self, peer: Peer) -> None:
        """Stops probing a member, if it is being probed."""
        self._pings.pop(peer, None)

    def heard(self, sender: Peer) -> None:
        """Records that a packet has arrived from a member, which may be a target or a helper."""
        if self._pings:
            self.end(sender)
            if sender in self._helper_replied:
                self._helper_replied[sender] = True

    def finish_round(self, now: float) -> list[Peer]:
        """
        Ends the round if it is over, and removes and returns the members that are now dead.

        Call it once before each `next_round`.
        """
        if now < self.wake_at:
            return []
        # The round counts only if at least half of the helpers have replied.
        is_connected = 2 * sum(self._helper_replied.values()) >= len(self._helper_replied)
        dead = []
        for peer, pings in list(self._pings.items()):
            if is_connected and pings.sent:
                pings.unanswered += 1
            if pings.unanswered >= PINGS:
                dead.append(peer)
            if pings.unanswered >= PINGS or pings.sent >= PINGS_MAX:
                self.end(peer)
        return dead

    def next_round(self, helpers: Iterable[Peer], until: float) -> list[tuple[Peer, bool]]:
        """
        Starts a round. Returns each member to ping, and whether to also use TCP and the helpers for it.

        Args:
            helpers: Other members that the caller pings. The round counts if at least half of them respond.
            until: The end of the round, in seconds on the monotonic clock.
        """
        self._round_at = until
        self._helper_replied = dict.fromkeys(helpers, False)
        for pings in self._pings.values():
            pings.sent += 1
        # Most live members respond to the first ping, so it is sent only directly. The later indirect pings
        # are staggered by name, which spreads the TCP connections over the rounds.
        return [
            (peer, pings.sent > 1 and (pings.sent + sum(peer.name.encode())) % INDIRECT_PING_EVERY == 0)
            for peer, pings in self._pings.items()
        ]
