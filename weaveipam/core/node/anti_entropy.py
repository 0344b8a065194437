"""
Anti-entropy: two members compare what they know of the rings and of each other, and exchange the differences.

`weaveipam.core.gossip.reconcile` finds the differences. Here are the tables that it compares.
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

SPARE = 4096
"""Statements and fingerprints that may answer one packet, besides two for each statement in the tables."""
RINGS_IN_TURN = 32
"""Unchanged rings that a comparison includes while other rings change."""
DECISION_WEIGHT = 0x9E3779B97F4A7C15
"""Weight of each decision in the fingerprint. Odd, so that different numbers of decisions always differ."""


class AntiEntropy:
    """Compares the knowledge of one node with that of other members."""

    def __init__(
        self, gossip: Gossip, manager: AddressManager, decisions: DecisionMember, rng: Random
    ) -> None:
        self._gossip = gossip
        self._decisions = decisions
        self._manager = manager
        self._rng = rng
        self._answered = 0
        """Statements and fingerprints that have answered the current packet."""
        self._merge_counts: dict[RingId, int] = {}
        """Those of the rings when this node last began a comparison."""
        self._turn = 0
        self._statements: int | None = None
        """Those in all tables. They are counted at most once for a packet."""

    @property
    def fingerprint(self) -> int:
        """A 64-bit hash of the rings, members and decisions. Members that know the same have the same."""
        rings, members = self._manager.local.rings.fingerprint, self._gossip.member_digest.fingerprint
        return (rings + members + self._decisions.number * DECISION_WEIGHT) % TOTALS

    def follow(self, effects: Iterable[Effect]) -> list[Step]:
        """
        Turn the effects of gossip into steps. Each `Reconcile` becomes the start of a comparison.

        Call this before the next message is handled: only what earlier steps have stored may be sent.
        """
        steps: list[Step] = []
        for effect in effects:
            if isinstance(effect, Reconcile):
                steps += self.begin(effect.endpoint)
            else:
                steps.append(effect)
        return steps

    def begin(self, partner: Endpoint) -> list[SendMessage]:
        """The first messages of a comparison with a member whose fingerprint differs."""
        number = SendMessage(partner, Decided(self._decisions.number))
        tables = [(name, self._table(name)) for name in (*self._rings_to_compare(), None)]
        return [number, *(SendMessage(partner, outline) for outline in reconcile.begin(tables))]

    def _rings_to_compare(self) -> list[RingId]:
        """
        The rings that changed since the last call, and some others in turn. All if none changed.

        While rings change, fingerprints mostly differ because of news that is on its way.
        """
        rings = self._manager.local.rings
        before, self._merge_counts = self._merge_counts, dict(rings.merge_counts)
        changed = [ring for ring, count in self._merge_counts.items() if count != before.get(ring)]
        if not changed:
            return sorted(rings.all())
        first = self._turn if self._turn < len(rings.all()) else 0
        self._turn = first + RINGS_IN_TURN
        return sorted({*changed, *islice(rings.all(), first, self._turn)})

    def ask(self, *partners: Endpoint) -> list[SendMessage]:
        """Ask each of these members for everything that this node lacks."""
        if not partners:
            return []
        duplicates = self._gossip.duplicates
        outlines = reconcile.sync(self._tables())  # once for all, as it takes milliseconds for large tables
        sync = Sync(duplicates.process, outlines, self._decisions.number, duplicates.serving)
        return [SendMessage(partner, sync, stream=True) for partner in partners]

    def answers(self, message: Synced) -> bool:
        """Whether a `Synced` answers a `Sync` of this process, and not of one before a restart."""
        return message.asked == self._gossip.duplicates.process

    def next_packet(self) -> None:
        """Reset the limit on answers. Call it before the messages of each packet."""
        self._answered, self._statements = 0, None

    def receive(
        self,
        header: Header,
        message: TableDigest | Sync | RingShare | MemberShare,
        now: float,
        *,
        is_newcomer: bool,
    ) -> list[Step]:
        """
        Learn what a member shares, and share what it lacks.

        A newcomer does not know everything: it never says that its answer to a `Sync` is complete.
        """
        steps: list[Step]
        match message:
            case TableDigest():
                if self._enough():
                    return []
                rng = self._rng if message.ring is None else None  # rumours tell of members too
                responses = reconcile.answer(message, self._table(message.ring), rng)
                return [self._tell(header, response) for response in responses]
            case Sync():
                # Decisions first: without them the sender may reject what the answer says of the rings.
                steps = [] if self._answered else [*self._decisions.missing_config(header, message.number)]
                steps += [self._tell(header, share, stream=True) for share in self._all_beyond(message)]
                if is_newcomer or self._enough():
                    return steps
                return [*steps, SendMessage(header.endpoint, Synced(message.asked), stream=True)]
            case RingShare():
                learned = self._manager.learn(Ownership(message.ring, message.runs), now)
                asks = message.asks and not self._enough()
                lacking = self._manager.local.rings.missing_from(message) if asks else None
                # Not published: the few other members that lack it find out by comparing too.
                steps = [step for step in learned if not isinstance(step, Publish)]
                return steps if lacking is None else [*steps, self._tell(header, lacking)]
            case MemberShare():
                return self._members_shared(header, message, now)

    def _members_shared(self, header: Header, message: MemberShare, now: float) -> list[Step]:
        steps: list[Step] = []
        for rumour in message.rumours:
            steps += self._gossip.receive_rumour(header, rumour, now, bulk=True)
        lacking = None if self._enough() else self._gossip.member_digest.lacking(message)
        return steps if lacking is None else [*steps, self._tell(header, lacking)]

    def _all_beyond(self, message: Sync) -> Iterator[reconcile.Share]:
        """The entries that the sender of a `Sync` may lack: parts that differ, and tables it left out."""
        for outline in message.outlines:
            if self._enough():
                return
            yield from reconcile.shares(outline, self._table(outline.ring))
        named = frozenset(outline.ring for outline in message.outlines)
        for name, table in self._tables():
            if name not in named and not self._enough():
                yield table.share(0, table.places)

    def _tell(
        self, header: Header, response: TableDigest | reconcile.Share, *, stream: bool = False
    ) -> SendMessage:
        match response:
            case TableDigest():
                self._answered += 1 + len(response.lengths)
            case RingShare():
                self._answered += 1 + len(response.runs)
            case MemberShare():
                self._answered += 1 + len(response.rumours)
        return SendMessage(header.endpoint, response, stream)

    def _enough(self) -> bool:
        """
        Whether the current packet has got more answers than a full `Sync` would need.

        This caps the replies that one packet can trigger. A `Sync` that is cut off gets no `Synced`, and the
        next difference in fingerprints begins a comparison again.
        """
        beyond = self._answered - SPARE
        if beyond > 0 and self._statements is None:
            self._statements = sum(table.count(0, table.places) for _, table in self._tables())
        return beyond > 2 * (self._statements or 0)

    def _tables(self) -> list[tuple[reconcile.Name, reconcile.SharedTable]]:
        return [*self._manager.local.rings.tables(), (None, self._gossip.member_digest)]

    def _table(self, name: reconcile.Name) -> reconcile.SharedTable:
        return self._gossip.member_digest if name is None else self._manager.local.rings.table(name)
