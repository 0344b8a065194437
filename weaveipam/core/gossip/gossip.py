"""
Membership and the spreading of news: the interface of this package.

`Gossip` combines the table of members, failure detection, rumours and pushes. Wherever a method takes `now`,
that is seconds on the monotonic clock, and never less than in an earlier call.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from random import Random
from typing import ClassVar, TypeAlias, assert_never

from ring.ring import Peer
from weaveipam.core.gossip.duplicates import DuplicateIdentity
from weaveipam.core.gossip.member_digest import PLACES, MemberDigest
from weaveipam.core.gossip.members import Member, MemberChange, Members
from weaveipam.core.gossip.probe import Digest, FailureDetector
from weaveipam.core.gossip.profiles import Profiles
from weaveipam.core.gossip.push import Push
from weaveipam.core.gossip.rumours import Rumours
from weaveipam.core.gossip.seal import OVERHEAD_BYTES
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX, Level, Report, SendMessage, TakeNewIdentity
from weaveipam.core.protocol.messages import Header, Message
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.membership import (
    Ack,
    MembershipMessage,
    Nack,
    Ping,
    PingRequest,
    Rumour,
)
from weaveipam.core.protocol.values import Endpoint, MemberState

__all__ = ["Digest", "Effect", "Gossip", "GossipSettings", "Reconcile"]

NAME_REPORT_INTERVAL_S = 60.0
"""Seconds between two reports that another daemon uses this daemon's name."""

MEMBERS_MAX = 20_000
"""Names that are known at most, `GONE_MAX` of them dead or left. Rumours about more names are ignored."""

RUMOURS_PER_PACKET = 16
"""About as many as a datagram has room for. If more are waiting, a burst goes to more members."""

WIDE_BURST = 4
"""A burst of rumours goes to at most this many times `fan_out` members."""

TELLINGS_MAX = 2048
"""
Waiting rumours, times the packets that each travels on: some 80 kB.

If that would be more, as after a partition, each travels on fewer packets. Most of the later packets would
go to members that know the rumour, and anti-entropy delivers the rest at a lower cost.
"""

TIMES_MIN = 3
"""
Packets that each rumour travels on if many are waiting. One member of some twenty then misses it.

Source: an epidemic leaves out the share s of members that solves s = exp(-times * (1 - s)).
"""

EXCHANGE_ROUND_TRIPS = 3
"""Round trips of one exchange of anti-entropy. A daemon that is late begins no other one meanwhile."""

STALL_REPORT_INTERVAL_S = 60.0
"""Seconds between two reports that this daemon was stalled. Each names the longest stall."""

LEAVE_NOTICES = 8
"""Members that are told at once when this daemon leaves or moves. They tell the others."""


@dataclass(frozen=True, slots=True)
class Reconcile:
    """Start anti-entropy with this peer: the fingerprints differ."""

    peer: Peer
    endpoint: Endpoint


Effect: TypeAlias = SendMessage | Report | Reconcile | TakeNewIdentity
"""The steps that `Gossip` returns. The node performs them in order."""


class Gossip:
    """
    Membership and dissemination of one daemon.

    Args:
        me: The identity of this daemon.
        endpoint: Where peers reach it.
        settings: Intervals and limits.
        rng: The only source of random numbers.
        now: Seconds on the monotonic clock.
        size: Returns the bytes that a message adds to a packet.
    """

    _PUSH: ClassVar[type[Push]] = Push
    """Benchmarks replace this to measure another way of spreading."""

    def __init__(
        self,
        me: Peer,
        endpoint: Endpoint,
        settings: GossipSettings,
        rng: Random,
        now: float,
        *,
        size: Callable[[Message], int] = codec.encoded_size,
    ) -> None:
        self.members = Members(me, endpoint, now)
        self._settings = settings
        self._rng = rng
        self._size = size
        self._probe = FailureDetector(self.members, settings, rng, now)
        self.lateness = self._probe.lateness
        self._rumours = Rumours(size)
        room = DATAGRAM_BYTES_MAX - OVERHEAD_BYTES - codec.HEADER_BYTES_MAX
        self._push = self._PUSH(settings, rng, size, room, now)
        self.duplicates = DuplicateIdentity(self.members, rng)
        self.profiles = Profiles(self.members, settings, rng)
        self._rumoured_at = now - settings.rumour_interval_s
        """When the last burst of rumours was sent."""
        self._awake = False
        """Whether `wake` was called before, so that a late call is a stall."""
        self._stall_s = 0.0
        """The longest stall that was not reported yet."""
        self._stall_reported_at = now - STALL_REPORT_INTERVAL_S
        self._reconciled_at = now - settings.reconcile_interval_s
        self._name_reported_at = now - NAME_REPORT_INTERVAL_S
        self._corrected_at: dict[str, float] = {}
        """When a member was last sent the rumour about itself, by name."""
        self._rumours.add(self.members.me.rumour())
        self.bind(b"")

    def bind(self, key: bytes) -> None:
        """Use this key, of at most 64 bytes, for the digests that members compare."""

        def digests(peer: Peer, endpoint: Endpoint, refutation: int) -> tuple[int, int]:
            place, digest = codec.member_digest(peer, endpoint, refutation, key)
            return place % PLACES, digest

        self.member_digest = MemberDigest(self.members, digests)

    @property
    def wake_at(self) -> float:
        """When `wake` is due, in seconds on the monotonic clock. In the past: at once."""
        if self._left:
            return self._push.wake_at
        return min(self._probe.wake_at, self._push.wake_at, self._rumours_at)

    @property
    def health(self) -> int:
        """This daemon's own health: 0 is good, `health_max` the worst (Lifeguard, section IV-A)."""
        return self._probe.health

    def wake(self, digest: Digest, now: float) -> list[Effect]:
        """Do all that is due. Calling it too early does no harm."""
        effects: list[Effect] = []
        if not self._left:
            effects += self._stalled(self._probe.detect_stall(now), now)
            self._push.pause_s = self.lateness.pause_s
            for verdict in self._probe.verdicts(now):
                effects += self._apply(verdict, now)
            effects += self._probe.pings(digest, now)
            effects += self._burst(now)
            for name in self.members.forget(now - self._settings.remember_s):
                self._corrected_at.pop(name, None)
        if self._push.wake_at <= now:
            effects += self._push.burst(self.members.alive(), now)
        return effects

    def receive_header(self, header: Header, now: float) -> list[Effect]:
        """
        Handle the header of any packet of the same cluster, before its messages: the sender is alive.

        An unknown sender, or a newer identity, is added to the members. If the table says something else
        about the sender, this daemon tells it so and pings it, and the sender refutes. The packet alone
        proves nothing, as it may be late.
        """
        me, sender = self.members.me, header.sender
        if sender == me.peer and header.endpoint == me.endpoint:
            return []
        if sender.name == me.peer.name:
            called = self.duplicates.query_endpoint(header.endpoint, now) if sender == me.peer else []
            return [*self._name_in_use(sender, header.endpoint, now), *called]
        self._probe.bulk.heard(sender)
        known = self.members.get(sender.name)
        if (
            known is not None
            and known.present
            and known.peer != sender
            and not self.member_digest.holds(known, sender.name)
        ):
            self._drop(known)  # it may name an identity that never existed
            known = None
        later = known is not None and known.peer.incarnation < sender.incarnation
        if known is None or (later and self.duplicates.holder(header) is None):
            return [*self._apply(Rumour(sender, header.endpoint, MemberState.ALIVE, 0), now)]
        if (known.peer, known.endpoint, known.state) == (sender, header.endpoint, MemberState.ALIVE):
            return []
        return self._correct(header, known.rumour(), now)

    def receive(
        self,
        header: Header,
        message: MembershipMessage,
        digest: Digest,
        now: float,
    ) -> list[Effect]:
        """
        Handle a message about membership.

        Args:
            header: Of its packet. The answer goes to its endpoint.
            message: The message.
            digest: What this daemon knows, to compare and to send.
            now: Seconds on the monotonic clock.
        """
        match message:
            case Ping():
                self.members.note_hints(header.sender, message.hints)
                response = self._probe.answer(header, message, digest)
                summary = self.profiles.summary(header)
                return [response, *summary, *self._compare(header, message.fingerprint, digest, now)]
            case Ack():
                subject = message.subject or header.sender
                self.members.note_hints(subject, message.hints)
                return [*self._probe.acked(replace(message, subject=subject), now)]
            case PingRequest():
                return [*self._probe.relay(header, message, digest, now)]
            case Nack():
                self._probe.nacked(header.sender, message)
                return []
            case Rumour():
                return [*self.receive_rumour(header, message, now)]
            case _:
                assert_never(message)

    def probe_at_once(self, peers: Iterable[Peer], now: float) -> None:
        """Ping these members in each round, until they answer or count as dead. `wake` may be due at once."""
        self._probe.probe_at_once(peers, now)

    def push(self, message: Ownership) -> list[Report]:
        """
        Spread statements of ownership at once. `wake_at` may be in the past afterwards.

        Call it for statements that this daemon made or just learned. Returns a report if older pushes were
        dropped.
        """
        self._push.lossy = self._probe.lossy
        dropped = self._push.add(message)
        return [Report.debug("push-dropped", pushes=dropped)] if dropped else []

    def piggyback(self, budget_bytes: int) -> tuple[Message, ...]:
        """
        Messages that travel on a packet with this much room. Call it once for each packet that is sent.

        While ownership is being pushed, rumours take at most half of the room, so that many changes of
        members cannot delay it.

        Invariant: the encoded sizes add up to at most `budget_bytes`.
        """
        offered = self._push.offered()
        if not offered:
            return self._rumours.fill(budget_bytes, self._rumour_times)
        messages: list[Message] = [*self._rumours.fill(budget_bytes // 2, self._rumour_times)]
        left = budget_bytes - sum(map(self._size, messages))
        for ownership, size in offered:
            if size <= left:
                left -= size
                messages.append(ownership)
        return tuple(messages)

    def audit(self) -> bool:
        """
        Check some members against corruption in memory. Returns whether any was damaged.

        Damaged entries are dropped, and learned again from other members.
        """
        wrong = self.member_digest.audit()
        for name in wrong:
            self.members.drop(name)
            self.profiles.members_changed()
        if self.members.me.peer.name in wrong:
            self.member_digest.note(MemberChange(None, self.members.me))
        return bool(wrong)

    def _drop(self, member: Member) -> None:
        """Remove a member whose entry was damaged in memory."""
        self.member_digest.drop(member)
        self.members.drop(member.peer.name)
        self.profiles.members_changed()

    def move(self, endpoint: Endpoint) -> list[Report | SendMessage]:
        """
        Use another endpoint from now on, and tell some members.

        A daemon that does not serve yet refutes only rumours that it is dead, as it may be a duplicate.
        """
        before = self.members.me
        if endpoint == before.endpoint:
            return []
        self.members.move(endpoint, refute=self.duplicates.serving)
        report = Report.info("endpoint-changed", was=str(before.endpoint), endpoint=str(endpoint))
        return [report, *self._spread_own_change(before)]

    def leave(self, now: float) -> list[Effect]:
        """
        Tell some members that this daemon has left.

        After that it sends only acks, and pushes under way.
        """
        before = self.members.me
        self.members.leave(now)
        return [*self._spread_own_change(before)]

    def _spread_own_change(self, before: Member) -> list[SendMessage]:
        """Spread the new entry of this daemon, and send it to some members at once."""
        alive, rumour = self.members.alive(), self.members.me.rumour()
        self.member_digest.note(MemberChange(before, self.members.me))
        self._rumours.add(rumour)
        chosen = self._rng.sample(alive, min(LEAVE_NOTICES, len(alive)))
        return [SendMessage(member.endpoint, rumour) for member in chosen]

    def receive_rumour(
        self, header: Header, rumour: Rumour, now: float, *, bulk: bool = False
    ) -> list[SendMessage | Report | TakeNewIdentity]:
        """
        Handle a rumour: apply it if it is news, and refute it if it is a wrong one about this daemon.

        Args:
            header: Of its packet.
            rumour: The rumour.
            now: Seconds on the monotonic clock.
            bulk: Whether it is one of many at once. New names are then not spread. Otherwise a new daemon
                that learns of a thousand members would tell all of them about each other.
        """
        if rumour.peer.name == self.members.me.peer.name:
            return self._receive_rumour_of_self(header, rumour, now)
        holder = self.duplicates.holder_of(rumour.peer.name, rumour.endpoint)
        if holder is not None:
            # The rumour may come from a duplicate, so it needs a refutation of the member that is present.
            refuted = rumour.peer == holder.peer and rumour.refutation > holder.refutation
            if rumour.peer.name == header.sender.name or not refuted:
                return []
        weakened = self._weakened(rumour)
        effects = self._apply(weakened, now, bulk=bulk)
        if weakened is not rumour:
            self._probe.suspicions.expire_soon(rumour.peer.name, now)
        return [*effects]

    def _receive_rumour_of_self(
        self, header: Header, rumour: Rumour, now: float
    ) -> list[SendMessage | Report | TakeNewIdentity]:
        """The answer to a rumour about this daemon's name."""
        me = self.members.me
        if rumour.peer.incarnation > me.peer.incarnation:
            if rumour.endpoint == me.endpoint:
                return [
                    TakeNewIdentity(
                        f"members know a newer identity of this daemon, {rumour.peer}", rumour.peer
                    )
                ]
            return [*self._name_in_use(rumour.peer, rumour.endpoint, now)]
        if header.sender.name == me.peer.name:
            return []  # `receive_header` has reported it, and two duplicates would refute each other forever
        called: list[SendMessage | Report] = []
        if rumour.endpoint != me.endpoint and rumour.state <= MemberState.SUSPECT:
            if not self.duplicates.serving:
                return []  # the process at that endpoint keeps the name until it is dead
            if rumour.peer == me.peer:
                called += self.duplicates.query_endpoint(rumour.endpoint, now)
            else:
                called += self._name_in_use(rumour.peer, rumour.endpoint, now)
        if rumour.peer.incarnation < me.peer.incarnation:
            # An earlier identity of this daemon: the new one supersedes it.
            self._rumours.add(me.rumour())
            return [SendMessage(header.endpoint, me.rumour()), *called]
        effects: list[SendMessage | Report | TakeNewIdentity] = [*called, *self._apply(rumour, now)]
        mine = self.members.me.rumour()
        return effects if rumour == mine else [SendMessage(header.endpoint, mine), *effects]

    @property
    def _rumour_times(self) -> int:
        """
        Packets that carry one rumour; fewer if many are waiting.

        Dead members count too, as many of them may be coming back.
        """
        most = self._settings.retransmissions(1 + self.members.alive_count + self.members.gone_count)
        return min(most, max(TIMES_MIN, TELLINGS_MAX // max(1, len(self._rumours))))

    @property
    def _left(self) -> bool:
        return self.members.me.state is MemberState.LEFT

    def _weakened(self, rumour: Rumour) -> Rumour:
        """
        The rumour. A death becomes a suspicion if this daemon does not even suspect the member.

        Every death follows a suspicion that all members were to hear. A member from the other side of a
        partition considers all members on this side dead, and they need time to refute that.
        """
        if rumour.state is not MemberState.DEAD:
            return rumour
        known = self.members.get(rumour.peer.name)
        undoubted = known is not None and (known.peer, known.state) == (rumour.peer, MemberState.ALIVE)
        return replace(rumour, state=MemberState.SUSPECT) if undoubted else rumour

    def _apply(self, rumour: Rumour, now: float, *, bulk: bool = False) -> list[SendMessage | Report]:
        """Put a rumour into the table, and spread and report it if it is news."""
        if self.members.known_count >= MEMBERS_MAX and self.members.get(rumour.peer.name) is None:
            return [Report.warning("members-full", peer=str(rumour.peer))]
        change = self.members.hear(rumour, now)
        if change is None:
            if rumour.state is MemberState.SUSPECT:
                self._confirm(rumour, now)
            return []
        sound = self.member_digest.note(change)
        self.profiles.members_changed()
        me = self.members.me.peer
        if not sound and change.after.peer.name != me.name:
            self._drop(change.after)  # it was damaged in memory, and must not be spread
            return []
        if change.after.peer == me:
            self._rumours.add(change.after.rumour())
            if rumour.state is MemberState.SUSPECT:
                self._probe.worsen()
            elif rumour.state is MemberState.DEAD:
                self._probe.returned(now)
        else:
            if change.after.witnessed and not (bulk and change.before is None):
                self._rumours.add(rumour)
            self._probe.note(change, now, rumour.accuser)
        return [*_reports(change, me, rumour.accuser)]

    def _confirm(self, rumour: Rumour, now: float) -> None:
        """Count another accuser of a suspect, and spread that if it is one of the first."""
        known = self.members.get(rumour.peer.name)
        suspicion = (rumour.peer, rumour.state, rumour.refutation)
        if known is None or (known.peer, known.state, known.refutation) != suspicion:
            return
        if self._probe.suspicions.confirm(rumour.peer.name, rumour.accuser, now):
            self._rumours.add(replace(known.rumour(), accuser=rumour.accuser))

    @property
    def _rumours_at(self) -> float:
        """When the next burst of rumours is due. Infinity if there are no rumours or no members."""
        if not self._rumours or not self.members.alive_count:
            return math.inf
        return self._rumoured_at + self._settings.rumour_interval_s + self.lateness.pause_s

    def _burst(self, now: float) -> list[SendMessage]:
        """The first rumour, to some members, if a burst is due. Others travel on the same packets."""
        if now < self._rumours_at:
            return []
        self._rumoured_at = now
        width = min(1 + len(self._rumours) // RUMOURS_PER_PACKET, WIDE_BURST)
        chosen = self.members.sample(self._rng, width * self._settings.fan_out)
        rumour = self._rumours.lead(len(chosen), self._rumour_times)
        return [] if rumour is None else [SendMessage(member.endpoint, rumour) for member in chosen]

    def _stalled(self, stall_s: float, now: float) -> list[Report]:
        """A report that this daemon was stalled or its clock jumped, limited to one in an interval."""
        if self._awake and stall_s > self._settings.probe_interval_s:
            self._stall_s = max(self._stall_s, stall_s)
        self._awake = True
        if not self._stall_s or now < self._stall_reported_at + STALL_REPORT_INTERVAL_S:
            return []
        detail = (
            "the clock jumped, or the daemon could not run. It suspects no member because of missed packets"
        )
        report = Report.warning("stalled", longest_s=f"{self._stall_s:.1f}", detail=detail)
        self._stall_s, self._stall_reported_at = 0.0, now
        return [report]

    def _correct(self, header: Header, rumour: Rumour, now: float) -> list[Effect]:
        """Send a member the rumour about itself, so that it refutes. At most once in each probe time-out."""
        name = rumour.peer.name
        if now < self._corrected_at.get(name, -math.inf) + self._settings.probe_timeout_s:
            return []
        self._corrected_at[name] = now
        if rumour.peer == header.sender and rumour.state is not MemberState.LEFT:
            self._probe.ping_soon(name, now)
        return [SendMessage(header.endpoint, rumour)]

    def _compare(self, header: Header, fingerprint: int, digest: Digest, now: float) -> list[Effect]:
        """
        Start anti-entropy with the sender, if fingerprints differ and the last exchange was long ago.

        Only the member that was pinged begins: its first digests travel on the ack.
        """
        pause_s = self._settings.reconcile_interval_s + EXCHANGE_ROUND_TRIPS * self.lateness.round_trip_s
        if fingerprint == digest.fingerprint or now < self._reconciled_at + pause_s:
            return []
        self._reconciled_at = now
        return [Reconcile(header.sender, header.endpoint)]

    def _name_in_use(self, other: Peer, endpoint: Endpoint, now: float) -> list[SendMessage | Report]:
        """Report that another daemon has this daemon's name, and tell it, at most once in an interval."""
        if now < self._name_reported_at + NAME_REPORT_INTERVAL_S:
            return []
        self._name_reported_at = now
        mine = self.members.me
        report = Report.error(
            "name-in-use",
            peer=str(other),
            endpoint=str(endpoint),
            mine=str(mine.peer),
            mine_endpoint=str(mine.endpoint),
            detail=f"{other.name} runs at {mine.endpoint} and at {endpoint}. Give one of them another --name",
        )
        return [report, SendMessage(endpoint, mine.rumour())]


def _reports(change: MemberChange, me: Peer, accuser: str) -> list[Report]:
    """The log events of a change. Members that were dead when first heard of cause none."""
    before, after = change.before, change.after
    fields: tuple[tuple[str, str | int], ...] = (("peer", str(after.peer)), ("endpoint", str(after.endpoint)))
    if after.peer == me:
        return [Report(Level.INFO, "suspicion-refuted", (*fields, ("refutation", after.refutation)))]
    if before is None or before.peer != after.peer:
        replaced = () if before is None else (("replaces", str(before.peer)),)
        return [Report(Level.INFO, "member-joined", (*fields, *replaced))] if after.present else []
    reports = []
    if before.state is not after.state:
        by = (("accuser", accuser),) if accuser else ()
        reports.append(Report(*_REPORTS[after.state], (*fields, *by)))
    if before.endpoint != after.endpoint:
        reports.append(Report(Level.INFO, "member-moved", (*fields, ("was", str(before.endpoint)))))
    return reports


_REPORTS: dict[MemberState, tuple[Level, str]] = {
    MemberState.ALIVE: (Level.INFO, "member-alive"),
    MemberState.SUSPECT: (Level.INFO, "member-suspect"),
    MemberState.DEAD: (Level.WARNING, "member-dead"),
    MemberState.LEFT: (Level.INFO, "member-left"),
}
