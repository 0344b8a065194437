"""
The interface of the gossip package, which tracks membership and disseminates updates.

`Gossip` combines the membership table, the failure detector, and two kinds of dissemination: *rumours* carry
the state of members, and *pushes* carry changes of address ownership. Both are piggybacked on other packets,
and are also sent in *bursts* of dedicated packets to a few random members.

The argument `now` is always in seconds on the monotonic clock, and must never decrease between calls.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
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
"""The minimum seconds between two reports that another daemon is using this daemon's name."""

MEMBERS_MAX = 20_000
"""
The most names in the membership table. Rumours about additional names are ignored.

Up to `GONE_MAX` of the names belong to members that are dead or have left.
"""

RUMOURS_PER_PACKET = 16
"""Roughly how many rumours fit into a datagram. If more are queued, a burst goes to more members."""

WIDE_BURST = 4
"""A burst of rumours goes to at most this many times `fan_out` members."""

TRANSMISSIONS_MAX = 2048
"""
The limit for the number of queued rumours times the transmissions of each, which is about 80 kB.

If the limit would be exceeded, as after a partition, each rumour is transmitted fewer times. Most of the
later transmissions would reach members that already know the rumour, and anti-entropy delivers the rest more
cheaply.
"""

TRANSMISSIONS_MIN = 3
"""
The minimum transmissions of each rumour when many are queued. About one member in 20 then misses it.

An epidemic protocol misses the fraction s of the members that solves s = exp(-times * (1 - s)).
"""

EXCHANGE_ROUND_TRIPS = 3
"""The round trips in one anti-entropy exchange. An overloaded daemon starts no other in that time."""

STALL_REPORT_INTERVAL_S = 60.0
"""The minimum seconds between two reports that this daemon has stalled. Each reports the longest stall."""

LEAVE_NOTICES = 8
"""How many members are notified directly when this daemon leaves or moves. They inform the others."""


@dataclass(frozen=True, slots=True)
class Reconcile:
    """A step that starts anti-entropy with a peer, because the fingerprints differ."""

    peer: Peer
    endpoint: Endpoint


Effect: TypeAlias = SendMessage | Report | Reconcile | TakeNewIdentity
"""The steps that `Gossip` returns. The node performs them in order."""


class Gossip:
    """
    One daemon's part in the gossip protocol.

    Args:
        me: The identity of this daemon.
        endpoint: Where peers reach this daemon.
        settings: The intervals and limits.
        rng: The only source of random numbers.
        now: The current time.
    """

    _PUSH: ClassVar[type[Push]] = Push
    """The class that spreads ownership changes. Benchmarks replace it to measure alternatives."""

    def __init__(
        self,
        me: Peer,
        endpoint: Endpoint,
        settings: GossipSettings,
        rng: Random,
        now: float,
    ) -> None:
        self.members = Members(me, endpoint, now)
        self._settings = settings
        self._rng = rng
        self._probe = FailureDetector(self.members, settings, rng, now)
        self.lateness = self._probe.lateness
        self._rumours = Rumours(codec.encoded_size)
        room = DATAGRAM_BYTES_MAX - OVERHEAD_BYTES - codec.HEADER_BYTES_MAX
        self._push = self._PUSH(settings, rng, codec.encoded_size, room, now)
        self.duplicates = DuplicateIdentity(self.members, rng)
        self.profiles = Profiles(self.members, settings, rng)
        self._last_burst_at = now - settings.rumour_interval_s
        """When the last burst of rumours was sent."""
        self.interruptions = 0
        """How often this daemon has stalled, or has refuted a rumour about itself."""
        self._has_woken = False
        """Whether `wake` has been called before. A late first call does not count as a stall."""
        self._stall_s = 0.0
        """The longest stall that has not been reported yet."""
        self._stall_reported_at = now - STALL_REPORT_INTERVAL_S
        self._reconciled_at = now - settings.reconcile_interval_s
        self._name_reported_at = now - NAME_REPORT_INTERVAL_S
        self._corrected_at: dict[str, float] = {}
        """When each member was last sent the rumour about itself, by name."""
        self._rumours.add(self.members.me.rumour())
        self.bind(b"")

    def bind(self, key: bytes) -> None:
        """Sets the key, of at most 64 bytes, for the membership digests that members compare."""

        def digests(peer: Peer, endpoint: Endpoint, refutation: int) -> tuple[int, int]:
            bucket, digest = codec.member_digest(peer, endpoint, refutation, key)
            return bucket % PLACES, digest

        self.member_digest = MemberDigest(self.members, digests)

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock. The time may be in the past."""
        if self._has_left:
            return self._push.wake_at
        return min(self._probe.wake_at, self._push.wake_at, self._next_burst_at)

    @property
    def health(self) -> int:
        """This daemon's health score, from 0 (good) to `health_max` (Lifeguard, section IV-A)."""
        return self._probe.health

    @property
    def missed_acks(self) -> int:
        """How many of this daemon's regular pings were not acknowledged in time."""
        return self._probe.missed_acks

    def wake(self, digest: Digest, now: float) -> list[Effect]:
        """Runs the timers that are due. Calling it early is harmless."""
        effects: list[Effect] = []
        if not self._has_left:
            effects += self._report_stall(self._probe.detect_stall(now), now)
            self._push.pause_s = self.lateness.pause_s
            for verdict in self._probe.verdicts(now):
                effects += self._apply(verdict, now)
            effects += self._probe.pings(digest, now)
            effects += self._send_burst(now)
            for name in self.members.forget(now - self._settings.remember_s):
                self._corrected_at.pop(name, None)
                self.profiles.members_changed()
        if self._push.wake_at <= now:
            effects += self._push.burst(self.members.alive(), now)
        return effects

    def receive_header(self, header: Header, now: float) -> list[Effect]:
        """
        Handles the header of a packet from this cluster. Call it before handling the packet's messages.

        An unknown sender or a newer identity is added to the membership table. If the table disagrees with
        the header, for example because it lists the sender as dead, this daemon sends its entry to the sender
        and pings it, so that the sender can refute the entry. The packet alone is no proof, because it may
        have been delayed.
        """
        me, sender = self.members.me, header.sender
        if sender == me.peer and header.endpoint == me.endpoint:
            return []
        if sender.name == me.peer.name:
            queries = self.duplicates.query_endpoint(header.endpoint, now) if sender == me.peer else []
            return [*self._report_name_in_use(sender, header.endpoint, now), *queries]
        self._probe.bulk.heard(sender)
        entry = self.members.get(sender.name)
        if (
            entry is not None
            and entry.present
            and entry.peer != sender
            and not self.member_digest.holds(entry, sender.name)
        ):
            self._drop(entry)  # the entry is corrupt, and may name an identity that never existed
            entry = None
        is_newer = entry is not None and entry.peer.incarnation < sender.incarnation
        if entry is None or (is_newer and self.duplicates.holder(header) is None):
            return [*self._apply(Rumour(sender, header.endpoint, MemberState.ALIVE, 0), now)]
        if (entry.peer, entry.endpoint, entry.state) == (sender, header.endpoint, MemberState.ALIVE):
            return []
        return self._send_correction(header, entry.rumour(), now)

    def receive(
        self,
        header: Header,
        message: MembershipMessage,
        digest: Digest,
        now: float,
    ) -> list[Effect]:
        """
        Handles a membership message.

        Args:
            header: The header of the message's packet. Replies go to its endpoint.
            message: The message to handle.
            digest: The summary of this daemon's state, which is compared with the sender's and included in
                replies.
            now: The current time.
        """
        match message:
            case Ping():
                self.members.note_hints(header.sender, message.hints)
                response = self._probe.respond(header, message, digest)
                summary = self.profiles.summary(header)
                return [
                    response,
                    *summary,
                    *self._compare_fingerprints(header, message.fingerprint, digest, now),
                ]
            case Ack():
                subject = message.subject or header.sender
                self.members.note_hints(subject, message.hints)
                return [*self._probe.receive_ack(replace(message, subject=subject), now)]
            case PingRequest():
                return [*self._probe.relay(header, message, digest, now)]
            case Nack():
                self._probe.receive_nack(header.sender, message)
                return []
            case Rumour():
                return [*self.receive_rumour(header, message, now)]
            case _:
                assert_never(message)

    def start_bulk_probe(self, peers: Iterable[Peer], now: float) -> None:
        """Pings these members in every round until they respond or are dead. `wake` may become due."""
        self._probe.start_bulk_probe(peers, now)

    def push(self, message: Ownership) -> list[Report]:
        """
        Spreads an ownership change immediately. Afterwards, `wake_at` may be in the past.

        Call it for statements that this daemon has made or has just learned. Returns a report if older pushes
        were dropped to make room.
        """
        self._push.lossy = self._probe.lossy
        dropped = self._push.add(message)
        return [Report.debug("push-dropped", pushes=dropped)] if dropped else []

    def piggyback(self, budget_bytes: int) -> tuple[Message, ...]:
        """
        Returns rumours and pushes to piggyback on a packet. Call it once for each outgoing packet.

        Their encoded sizes add up to at most `budget_bytes`. While ownership changes are being pushed,
        rumours get at most half of that space, so that membership churn cannot delay the pushes.
        """
        offered = self._push.offered()
        if not offered:
            return self._rumours.fill(budget_bytes, self._transmission_limit)
        messages: list[Message] = [*self._rumours.fill(budget_bytes // 2, self._transmission_limit)]
        remaining_bytes = budget_bytes - sum(map(codec.encoded_size, messages))
        for ownership, size in offered:
            if size <= remaining_bytes:
                remaining_bytes -= size
                messages.append(ownership)
        return tuple(messages)

    def audit(self) -> bool:
        """
        Checks some entries of the membership table for memory corruption, and returns whether it found any.

        Corrupt entries are dropped, and are learned again from other members.
        """
        corrupt = self.member_digest.audit()
        for name in corrupt:
            self.members.drop(name)
            self.profiles.members_changed()
        if self.members.me.peer.name in corrupt:
            self.member_digest.note(MemberChange(None, self.members.me))
        return bool(corrupt)

    def _drop(self, member: Member) -> None:
        """Removes a member whose entry was corrupted in memory."""
        self.member_digest.drop(member)
        self.members.drop(member.peer.name)
        self.profiles.members_changed()

    def move(self, endpoint: Endpoint) -> list[Report | SendMessage]:
        """
        Changes this daemon's endpoint, and notifies some members.

        A daemon that is not serving yet may be a duplicate, so it does not override its old endpoint, and
        only refutes rumours that it is dead.
        """
        before = self.members.me
        if endpoint == before.endpoint:
            return []
        self.members.move(endpoint, refute=self.duplicates.serving)
        report = Report.info("endpoint-changed", was=str(before.endpoint), endpoint=str(endpoint))
        return [report, *self._spread_own_change(before)]

    def leave(self, now: float) -> list[Effect]:
        """
        Notifies some members that this daemon has left the cluster.

        Afterwards, the daemon only sends acks and finishes the pushes that are in progress.
        """
        before = self.members.me
        self.members.leave(now)
        return [*self._spread_own_change(before)]

    def _spread_own_change(self, before: Member) -> list[SendMessage]:
        """Queues a rumour with this daemon's new entry, and also sends it directly to some members."""
        alive, rumour = self.members.alive(), self.members.me.rumour()
        self.member_digest.note(MemberChange(before, self.members.me))
        self._rumours.add(rumour)
        receivers = self._rng.sample(alive, min(LEAVE_NOTICES, len(alive)))
        return [SendMessage(member.endpoint, rumour) for member in receivers]

    def receive_rumour(
        self, header: Header, rumour: Rumour, now: float, *, bulk: bool = False
    ) -> list[SendMessage | Report | TakeNewIdentity]:
        """
        Applies a rumour if it is new, or refutes it if it is a false rumour about this daemon.

        Args:
            header: The header of the rumour's packet.
            rumour: The rumour to handle.
            now: The current time.
            bulk: Whether the rumour is part of a large batch, in which case new names are not spread.
                Otherwise a new daemon that learns of a thousand members would tell all of them about each
                other.
        """
        if rumour.peer.name == self.members.me.peer.name:
            return self._receive_rumour_of_self(header, rumour, now)
        holder = self.duplicates.holder_of(rumour.peer.name, rumour.endpoint)
        if holder is not None:
            # The rumour may come from a duplicate. Accept the new endpoint only if another member reports it
            # for the same identity, with a higher refutation count.
            refuted = rumour.peer == holder.peer and rumour.refutation > holder.refutation
            if rumour.peer.name == header.sender.name or not refuted:
                return []
        downgraded = self._downgrade_death(rumour)
        effects = self._apply(downgraded, now, bulk=bulk)
        if downgraded is not rumour:
            self._probe.suspicions.expire_soon(rumour.peer.name, now)
        return [*effects]

    def _receive_rumour_of_self(
        self, header: Header, rumour: Rumour, now: float
    ) -> list[SendMessage | Report | TakeNewIdentity]:
        """Handles a rumour about this daemon's name, which may concern another identity."""
        me = self.members.me
        if rumour.peer.incarnation > me.peer.incarnation:
            if rumour.endpoint == me.endpoint:
                return [
                    TakeNewIdentity(
                        f"members know a newer identity of this daemon, {rumour.peer}", rumour.peer
                    )
                ]
            return [*self._report_name_in_use(rumour.peer, rumour.endpoint, now)]
        if header.sender.name == me.peer.name:
            return []  # `receive_header` has reported it, and two duplicates would refute each other forever
        duplicate_steps: list[SendMessage | Report] = []
        if rumour.endpoint != me.endpoint and rumour.state <= MemberState.SUSPECT:
            if not self.duplicates.serving:
                return []  # the process at that endpoint keeps the name until it is dead
            if rumour.peer == me.peer:
                duplicate_steps += self.duplicates.query_endpoint(rumour.endpoint, now)
            else:
                duplicate_steps += self._report_name_in_use(rumour.peer, rumour.endpoint, now)
        if rumour.peer.incarnation < me.peer.incarnation:
            # The rumour is about an earlier identity of this daemon, which the current one supersedes.
            self._rumours.add(me.rumour())
            return [SendMessage(header.endpoint, me.rumour()), *duplicate_steps]
        effects: list[SendMessage | Report | TakeNewIdentity] = [*duplicate_steps, *self._apply(rumour, now)]
        own_rumour = self.members.me.rumour()
        return effects if rumour == own_rumour else [SendMessage(header.endpoint, own_rumour), *effects]

    @property
    def _transmission_limit(self) -> int:
        """
        How many times each rumour is transmitted. The number is lower if many rumours are queued.

        Dead members count towards the cluster size, because many of them may be about to return.
        """
        limit = self._settings.retransmissions(1 + self.members.alive_count + self.members.gone_count)
        return min(limit, max(TRANSMISSIONS_MIN, TRANSMISSIONS_MAX // max(1, len(self._rumours))))

    @property
    def _has_left(self) -> bool:
        return self.members.me.state is MemberState.LEFT

    def _downgrade_death(self, rumour: Rumour) -> Rumour:
        """
        Returns the rumour, with a death downgraded to a suspicion if the member is alive in this table.

        A real death is preceded by a suspicion, which all members should have heard. But a member from the
        other side of a partition considers everyone on this side dead, and those members need time to refute
        that.
        """
        if rumour.state is not MemberState.DEAD:
            return rumour
        entry = self.members.get(rumour.peer.name)
        is_alive = entry is not None and (entry.peer, entry.state) == (rumour.peer, MemberState.ALIVE)
        return replace(rumour, state=MemberState.SUSPECT) if is_alive else rumour

    def _apply(self, rumour: Rumour, now: float, *, bulk: bool = False) -> list[SendMessage | Report]:
        """Applies a rumour to the membership table. If the rumour is new, spreads it and logs the change."""
        if self.members.known_count >= MEMBERS_MAX and self.members.get(rumour.peer.name) is None:
            return [Report.warning("members-full", peer=str(rumour.peer))]
        change = self.members.hear(rumour, now)
        if change is None:
            if rumour.state is MemberState.SUSPECT:
                self._confirm(rumour, now)
            return []
        was_intact = self.member_digest.note(change)
        self.profiles.members_changed(rumour.peer.name)
        me = self.members.me.peer
        if not was_intact and change.after.peer.name != me.name:
            self._drop(change.after)  # the entry was corrupted in memory, and must not be spread
            return []
        if change.after.peer == me:
            self.interruptions += 1
            self._rumours.add(change.after.rumour())
            if rumour.state is MemberState.SUSPECT:
                self._probe.worsen()
            elif rumour.state is MemberState.DEAD:
                self._probe.note_reconnection(now)
        else:
            if change.after.witnessed and not (bulk and change.before is None):
                self._rumours.add(rumour)
            self._probe.note(change, now, rumour.accuser)
        return [*_change_reports(change, me, rumour.accuser)]

    def _confirm(self, rumour: Rumour, now: float) -> None:
        """Counts another accuser of a suspect, and spreads the accusation if it is one of the first few."""
        entry = self.members.get(rumour.peer.name)
        suspicion = (rumour.peer, rumour.state, rumour.refutation)
        if entry is None or (entry.peer, entry.state, entry.refutation) != suspicion:
            return
        if self._probe.suspicions.confirm(rumour.peer.name, rumour.accuser, now):
            self._rumours.add(replace(entry.rumour(), accuser=rumour.accuser))

    @property
    def _next_burst_at(self) -> float:
        """When the next burst of rumours is due, or infinity if there are no rumours or no other members."""
        if not self._rumours or not self.members.alive_count:
            return math.inf
        return self._last_burst_at + self._settings.rumour_interval_s + self.lateness.pause_s

    def _send_burst(self, now: float) -> list[SendMessage]:
        """Sends the first queued rumour to some members if a burst is due. More rumours are piggybacked."""
        if now < self._next_burst_at:
            return []
        self._last_burst_at = now
        width = min(1 + len(self._rumours) // RUMOURS_PER_PACKET, WIDE_BURST)
        receivers = self.members.sample(self._rng, width * self._settings.fan_out)
        rumour = self._rumours.lead(len(receivers), self._transmission_limit)
        return [] if rumour is None else [SendMessage(member.endpoint, rumour) for member in receivers]

    def _report_stall(self, stall_s: float, now: float) -> list[Report]:
        """Returns a rate-limited report if this daemon has stalled or its clock has jumped."""
        if self._has_woken and stall_s > self._settings.probe_interval_s:
            self.interruptions += 1
            self._stall_s = max(self._stall_s, stall_s)
        self._has_woken = True
        if not self._stall_s or now < self._stall_reported_at + STALL_REPORT_INTERVAL_S:
            return []
        detail = (
            "the clock jumped, or the daemon was stalled. Packets that it missed are not counted against "
            "members"
        )
        report = Report.warning("stalled", longest_s=f"{self._stall_s:.1f}", detail=detail)
        self._stall_s, self._stall_reported_at = 0.0, now
        return [report]

    def _send_correction(self, header: Header, rumour: Rumour, now: float) -> list[Effect]:
        """Sends a member the rumour about itself so that it can refute it, at most once per probe timeout."""
        name = rumour.peer.name
        if now < self._corrected_at.get(name, -math.inf) + self._settings.probe_timeout_s:
            return []
        self._corrected_at[name] = now
        if rumour.peer == header.sender and rumour.state is not MemberState.LEFT:
            self._probe.ping_soon(name, now)
        return [SendMessage(header.endpoint, rumour)]

    def _compare_fingerprints(
        self, header: Header, fingerprint: int, digest: Digest, now: float
    ) -> list[Effect]:
        """
        Starts anti-entropy with the sender if the fingerprints differ, unless an exchange started recently.

        Only the member that was pinged starts an exchange, so that its first digests share a packet with the
        ack.
        """
        pause_s = self._settings.reconcile_interval_s + EXCHANGE_ROUND_TRIPS * self.lateness.round_trip_s
        if fingerprint == digest.fingerprint or now < self._reconciled_at + pause_s:
            return []
        self._reconciled_at = now
        return [Reconcile(header.sender, header.endpoint)]

    def _report_name_in_use(self, other: Peer, endpoint: Endpoint, now: float) -> list[SendMessage | Report]:
        """Logs that another daemon is using this daemon's name, and notifies it. This is rate-limited."""
        if now < self._name_reported_at + NAME_REPORT_INTERVAL_S:
            return []
        self._name_reported_at = now
        me = self.members.me
        report = Report.error(
            "name-in-use",
            peer=str(other),
            endpoint=str(endpoint),
            mine=str(me.peer),
            mine_endpoint=str(me.endpoint),
            detail=f"{other.name} runs at {me.endpoint} and at {endpoint}. Give one of them another --name",
        )
        return [report, SendMessage(endpoint, me.rumour())]


def _change_reports(change: MemberChange, me: Peer, accuser: str) -> list[Report]:
    """Returns the log events for a change. A member that is first heard of as dead causes none."""
    before, after = change.before, change.after
    fields: tuple[tuple[str, str | int], ...] = (("peer", str(after.peer)), ("endpoint", str(after.endpoint)))
    if after.peer == me:
        return [Report(Level.INFO, "suspicion-refuted", (*fields, ("refutation", after.refutation)))]
    if before is None or before.peer != after.peer:
        replaced = () if before is None else (("replaces", str(before.peer)),)
        return [Report(Level.INFO, "member-joined", (*fields, *replaced))] if after.present else []
    reports = []
    if before.state is not after.state:
        accuser_field = (("accuser", accuser),) if accuser else ()
        reports.append(Report(*_REPORTS[after.state], (*fields, *accuser_field)))
    if before.endpoint != after.endpoint:
        reports.append(Report(Level.INFO, "member-moved", (*fields, ("was", str(before.endpoint)))))
    return reports


_REPORTS: dict[MemberState, tuple[Level, str]] = {
    MemberState.ALIVE: (Level.INFO, "member-alive"),
    MemberState.SUSPECT: (Level.INFO, "member-suspect"),
    MemberState.DEAD: (Level.WARNING, "member-dead"),
    MemberState.LEFT: (Level.INFO, "member-left"),
}
