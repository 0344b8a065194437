"""
A gossip variant that mimics the LAN preset of HashiCorp's memberlist, for comparison under the same load.

A *statement* is an ownership change. Every 200 ms, a node sends as many queued statements as fit into a
datagram to 3 random members, and it also piggybacks them on other packets. A statement leaves the queue after
`4 * ceil(log10(n + 1))` transmissions in a cluster of n members.

Every 30 s, or less often above 32 members, a node exchanges its full state with one random member. There are
no fingerprints, so nodes do not compare their state between these exchanges.

Failure detection remains weaveipam's own, which probes at the same interval as memberlist.

Source: github.com/hashicorp/memberlist, `config.go` (DefaultLANConfig), `queue.go` (TransmitLimitedQueue),
`state.go` (gossip, pushPull), `util.go` (retransmitLimit, pushPullScale).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from random import Random

from weaveipam.core.gossip.gossip import Digest, Effect, Gossip, Reconcile
from weaveipam.core.gossip.members import Member
from weaveipam.core.gossip.push import Push
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.node.anti_entropy import AntiEntropy
from weaveipam.core.node.node import Node
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.messages import Message
from weaveipam.core.protocol.messages.anti_entropy import Ownership, Sync
from weaveipam.core.protocol.values import Endpoint

GOSSIP_S = 0.2
"""Seconds between gossip ticks (memberlist's GossipInterval)."""
GOSSIP_NODES = 3
"""The number of receivers per tick (GossipNodes)."""
RETRANSMIT_MULTIPLIER = 4
"""The multiplier for the number of transmissions (RetransmitMult)."""
PUSH_PULL_S = 30.0
"""Seconds between full exchanges in a small cluster (PushPullInterval)."""
PUSH_PULL_SCALE_FROM = 32
"""The largest cluster in which the exchange interval is not scaled (pushPullScaleThreshold)."""


def transmissions(members_count: int) -> int:
    """Returns how many times each member transmits a statement (retransmitLimit)."""
    return RETRANSMIT_MULTIPLIER * math.ceil(math.log10(members_count + 1))


def push_pull_s(members_count: int) -> float:
    """Returns the seconds between two full exchanges of one member (pushPullScale)."""
    if members_count <= PUSH_PULL_SCALE_FROM:
        return PUSH_PULL_S
    return PUSH_PULL_S * (math.ceil(math.log2(members_count)) - math.log2(PUSH_PULL_SCALE_FROM) + 1)


@dataclass(slots=True)
class _Queued:
    """A statement in the transmit queue."""

    message: Ownership
    size: int
    """The encoded size in bytes."""
    sent: int = 0
    """The number of transmissions so far."""
    ticked: bool = False
    """Whether the most recent tick transmitted the statement."""


class MemberlistPush(Push):
    """
    A replacement for `Push` that prefers the least transmitted statements, and among those the newest.

    Args:
        settings: Only passed on to `Push`.
        rng: Chooses the receivers, and the phase of the ticks.
        size: Returns the encoded size of a message in bytes.
        budget_bytes: The space in a datagram, which limits what one member receives per tick.
        now: Seconds on the monotonic clock.
    """

    def __init__(
        self,
        settings: GossipSettings,
        rng: Random,
        size: Callable[[Message], int],
        budget_bytes: int,
        now: float,
    ) -> None:
        super().__init__(settings, rng, size, budget_bytes, now)
        self._queue: list[_Queued] = []
        self._tick_at = now + rng.random() * GOSSIP_S
        self._members_count = 1
        self._idle = True
        """Whether ticks were skipped because there was nothing to send."""

    @property
    def wake_at(self) -> float:
        """The time of the next tick, which may be in the past, or infinity if the queue is empty."""
        return self._tick_at if self._queue else math.inf

    def add(self, message: Ownership) -> int:
        """Queues a message for the next tick, split to fit datagrams. Returns 0, as it evicts nothing."""
        pieces = [_Queued(piece, size) for piece, size in self._pieces(message) if size <= self._budget_bytes]
        self._idle = self._idle or not self._queue
        self._queue[:0] = pieces
        return 0

    def burst(self, members: Sequence[Member], now: float) -> list[SendMessage]:
        """Returns the messages of a tick if one is due, preferring the least transmitted statements."""
        self._members_count = 1 + len(members)
        if now < self.wake_at:
            return []
        # If the tick passed while the queue was empty, wait for the next one, as a periodic timer would.
        late, self._idle = self._idle and now > self._tick_at, False
        self._tick_at = self._next_tick(now)
        if late:
            return []
        for queued in self._queue:
            queued.ticked = False
        chosen = self._rng.sample(members, min(GOSSIP_NODES, len(members)))
        return [
            SendMessage(member.endpoint, queued.message)
            for member in chosen
            for queued in self._select(tick=True)
        ]

    def offered(self) -> list[tuple[Ownership, int]]:
        """
        Returns statements to piggyback on another packet, and counts them as transmitted.

        Statements that the most recent tick transmitted are omitted.
        """
        return [(queued.message, queued.size) for queued in self._select(tick=False)]

    def _next_tick(self, now: float) -> float:
        """Returns the time of the first tick after `now`. Ticks keep their phase while the queue is empty."""
        missed = math.floor((now - self._tick_at) / GOSSIP_S) + 1
        return self._tick_at + max(1, missed) * GOSSIP_S

    def _select(self, *, tick: bool) -> list[_Queued]:
        """
        Selects the statements for one datagram, and counts them as transmitted.

        Statements that have reached the transmission limit leave the queue.
        """
        remaining_bytes = self._budget_bytes
        selected: list[_Queued] = []
        for queued in self._queue:
            if queued.size <= remaining_bytes and (tick or not queued.ticked):
                remaining_bytes -= queued.size
                queued.sent += 1
                queued.ticked = tick
                selected.append(queued)
        times_max = transmissions(self._members_count)
        # The sort is stable, so among statements with equal counts the newest stays first.
        self._queue = sorted(
            (queued for queued in self._queue if queued.sent < times_max), key=lambda queued: queued.sent
        )
        return selected


class MemberlistGossip(Gossip):
    """weaveipam's gossip, with memberlist's dissemination and anti-entropy."""

    _PUSH = MemberlistPush
    _exchange_at = math.inf

    @property
    def wake_at(self) -> float:
        """The next deadline of `Gossip`, or the time of the next full exchange if that is earlier."""
        return min(super().wake_at, self._exchange_at)

    def wake(self, digest: Digest, now: float) -> list[Effect]:
        """Runs the timers of `Gossip`, and starts a full exchange with a random member if one is due."""
        effects = super().wake(digest, now)
        if self._exchange_at == math.inf:
            self._exchange_at = now + self._rng.random() * PUSH_PULL_S
        elif self._exchange_at <= now:
            members = self.members.alive()
            self._exchange_at = now + push_pull_s(1 + len(members))
            if members:
                chosen = self._rng.choice(members)
                effects.append(Reconcile(chosen.peer, chosen.endpoint))
        return effects

    def _compare_fingerprints(self, *_arguments: object) -> list[Effect]:
        """Ignores fingerprints, because only the periodic exchanges reconcile state."""
        return []


class FullExchange(AntiEntropy):
    """Anti-entropy that exchanges the full state with a member, instead of searching for differences."""

    def begin(self, partner: Endpoint) -> list[SendMessage]:
        """Returns the messages that send this node's full state and request the partner's."""
        shares = (replace(table.share(0, table.places), asks=False) for _, table in self._tables())
        # The partner responds to a `Sync` without outlines by sending its full state.
        return [SendMessage(partner, message, stream=True) for message in (*shares, Sync(0, ()))]


class MemberlistNode(Node):
    """A node that uses full exchanges for anti-entropy."""

    _ANTI_ENTROPY = FullExchange
