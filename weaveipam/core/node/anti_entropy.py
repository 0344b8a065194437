"""
Anti-entropy: two members compare their rings and membership tables, and exchange the differences.

This repairs whatever gossip has failed to deliver. A *ring* maps the addresses of one network and family to
their owners. Each of its entries is a `Run`, which assigns a range of consecutive addresses to one owner.

`weaveipam.core.gossip.reconcile` implements the comparison, and this module supplies the *tables* to compare:
one for each ring, and the membership table, whose name is None. The members first exchange digests of the
tables, and then deltas with the entries that differ (the messages `RingShare` and `MemberShare`). A starting
node uses the same mechanism to request everything that it lacks, with a `Sync` message.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from random import Random

from ring.ring import TOTALS
from weaveipam.core.decisions.member import DecisionMember
from weaveipam.core.gossip import reconcile
from weaveipam.core.gossip.gossip import Effect, Gossip, Reconcile
from weaveipam.core.protocol.effects import Publish, SendMessage, Step
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.anti_entropy import (
    MemberShare,
    Ownership,
    RingShare,
    Sync,
    Synced,
    TableDigest,
)
from weaveipam.core.protocol.messages.voting import Decided
from weaveipam.core.protocol.values import Endpoint, RingId
from weaveipam.core.requests.address_manager import AddressManager

REPLY_MARGIN = 4096
"""
The fixed part of the limit on the entries and fingerprints that are sent in reply to one packet.

The limit is this margin plus twice the total number of entries in this node's tables.
"""
RINGS_PER_ROTATION = 32
"""How many unchanged rings a comparison includes besides the changed ones. The rings take turns."""
DECISION_WEIGHT = 0x9E3779B97F4A7C15
"""The weight of each decision in the fingerprint. It is odd, so different decision counts never collide."""


class AntiEntropy:
    """The component that reconciles one node's rings and membership table with those of other members."""

    def __init__(
        self, gossip: Gossip, manager: AddressManager, decisions: DecisionMember, rng: Random
    ) -> None:
        self._gossip = gossip
        self._decisions = decisions
        self._manager = manager
        self._rng = rng
        self._reply_size = 0
        """The number of entries and fingerprints sent in reply to the current packet."""
        self._merge_counts: dict[RingId, int] = {}
        """The merge count of each ring when this node last started a comparison."""
        self._rotation_start = 0
        """The index of the first ring in the next rotation."""
        self._entry_count: int | None = None
        """The number of entries in all tables, or None if they have not been counted for this packet."""

    @property
    def fingerprint(self) -> int:
        """A 64-bit hash of the rings, members and decision number, equal on members that are in sync."""
        rings, members = self._manager.local.rings.fingerprint, self._gossip.member_digest.fingerprint
        return (rings + members + self._decisions.number * DECISION_WEIGHT) % TOTALS

    def follow(self, effects: Iterable[Effect]) -> list[Step]:
        """
        Converts gossip effects into steps, replacing each `Reconcile` with the start of a comparison.

        Call this before handling the next message, because only state that earlier steps have persisted may
        be sent.
        """
        steps: list[Step] = []
        for effect in effects:
            if isinstance(effect, Reconcile):
                steps += self.begin(effect.endpoint)
            else:
                steps.append(effect)
        return steps

    def begin(self, partner: Endpoint) -> list[SendMessage]:
        """Returns the first messages of a comparison with a member whose fingerprint differs."""
        last_decision = SendMessage(partner, Decided(self._decisions.number))
        tables = [(name, self._table(name)) for name in (*self._rings_to_compare(), None)]
        return [last_decision, *(SendMessage(partner, digest) for digest in reconcile.begin(tables))]

    def _rings_to_compare(self) -> list[RingId]:
        """
        Returns the rings that have changed since the last call, plus some others in rotation.

        If no ring has changed, returns all rings. While rings are changing, fingerprints mostly differ
        because of updates that are still in transit, so a full comparison would be wasted.
        """
        rings = self._manager.local.rings
        before, self._merge_counts = self._merge_counts, dict(rings.merge_counts)
        changed = [ring for ring, count in self._merge_counts.items() if count != before.get(ring)]
        if not changed:
            return sorted(rings.all())
        first = self._rotation_start if self._rotation_start < len(rings.all()) else 0
        self._rotation_start = first + RINGS_PER_ROTATION
        return sorted({*changed, *islice(rings.all(), first, self._rotation_start)})

    def ask(self, *partners: Endpoint) -> list[SendMessage]:
        """Sends a `Sync` to each of the members, which requests everything that this node lacks."""
        if not partners:
            return []
        duplicates = self._gossip.duplicates
        table_digests = reconcile.sync(self._tables())  # computed once, as large tables take milliseconds
        sync = Sync(duplicates.process, table_digests, self._decisions.number, duplicates.serving)
        return [SendMessage(partner, sync, stream=True) for partner in partners]

    def is_for_this_process(self, message: Synced) -> bool:
        """Returns whether a `Synced` replies to a `Sync` from this process, not from before a restart."""
        return message.process == self._gossip.duplicates.process

    def reset_reply_limit(self) -> None:
        """Resets the limit on replies. Call it before handling the messages of each packet."""
        self._reply_size, self._entry_count = 0, None

    def receive(
        self,
        header: Header,
        message: TableDigest | Sync | RingShare | MemberShare,
        now: float,
        *,
        is_newcomer: bool,
    ) -> list[Step]:
        """
        Handles an anti-entropy message: merges any entries in it, and replies with what its sender lacks.

        `is_newcomer` means that this node's own state is still incomplete. In that case, it does not end its
        reply to a `Sync` with the confirmation `Synced`.
        """
        steps: list[Step]
        match message:
            case TableDigest():
                if self._is_over_limit():
                    return []
                rng = self._rng if message.ring is None else None  # rumours also spread the membership table
                responses = reconcile.respond(message, self._table(message.ring), rng)
                return [self._reply(header, response) for response in responses]
            case Sync():
                # Send decisions first, because without them the sender may reject the ring entries that
                # follow.
                steps = [] if self._reply_size else [*self._decisions.missing_config(header, message.number)]
                steps += [self._reply(header, delta, stream=True) for delta in self._deltas_for_sync(message)]
                if is_newcomer or self._is_over_limit():
                    return steps
                return [*steps, SendMessage(header.endpoint, Synced(message.process), stream=True)]
            case RingShare():
                learned = self._manager.learn(Ownership(message.ring, message.runs), now)
                wants_reply = message.asks and not self._is_over_limit()
                lacking = self._manager.local.rings.missing_from(message) if wants_reply else None
                # Do not gossip these entries. The few other members that lack them get them through their own
                # comparisons.
                steps = [step for step in learned if not isinstance(step, Publish)]
                return steps if lacking is None else [*steps, self._reply(header, lacking)]
            case MemberShare():
                return self._receive_members(header, message, now)

    def _receive_members(self, header: Header, message: MemberShare, now: float) -> list[Step]:
        steps: list[Step] = []
        for rumour in message.rumours:
            steps += self._gossip.receive_rumour(header, rumour, now, bulk=True)
        lacking = None if self._is_over_limit() else self._gossip.member_digest.lacking(message)
        return steps if lacking is None else [*steps, self._reply(header, lacking)]

    def _deltas_for_sync(self, message: Sync) -> Iterator[reconcile.Share]:
        """Yields the deltas for a `Sync`: the parts of tables that differ, and all tables that it omits."""
        for digest in message.digests:
            if self._is_over_limit():
                return
            yield from reconcile.shares(digest, self._table(digest.ring))
        listed_tables = frozenset(digest.ring for digest in message.digests)
        for name, table in self._tables():
            if name not in listed_tables and not self._is_over_limit():
                yield table.share(0, table.places)

    def _reply(
        self, header: Header, response: TableDigest | reconcile.Share, *, stream: bool = False
    ) -> SendMessage:
        """Wraps a reply for sending, and counts it towards the limit for the current packet."""
        match response:
            case TableDigest():
                self._reply_size += 1 + len(response.lengths)
            case RingShare():
                self._reply_size += 1 + len(response.runs)
            case MemberShare():
                self._reply_size += 1 + len(response.rumours)
        return SendMessage(header.endpoint, response, stream)

    def _is_over_limit(self) -> bool:
        """
        Returns whether the current packet has triggered more replies than a full `Sync` would need.

        This caps the traffic that one packet can cause. A truncated reply to a `Sync` does not end with
        `Synced`, and the next fingerprint mismatch starts a new comparison.
        """
        excess = self._reply_size - REPLY_MARGIN
        if excess > 0 and self._entry_count is None:
            self._entry_count = sum(table.count(0, table.places) for _, table in self._tables())
        return excess > 2 * (self._entry_count or 0)

    def _tables(self) -> list[tuple[reconcile.Name, reconcile.SharedTable]]:
        return [*self._manager.local.rings.tables(), (None, self._gossip.member_digest)]

    def _table(self, name: reconcile.Name) -> reconcile.SharedTable:
        return self._gossip.member_digest if name is None else self._manager.local.rings.table(name)
