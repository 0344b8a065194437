"""
The failure detector, which follows SWIM (sections 3.1 and 4.3) and Lifeguard (section IV).

Each round pings the next member in a shuffled list. If no ack arrives within the timeout, the member is
pinged again over both UDP and TCP, and a few other members, the *helpers*, are asked to ping it and relay its
ack. If there is still no ack at the end of the round, the member becomes a suspect, and is declared dead
unless it refutes the suspicion in time. Dead members are pinged occasionally, so that the two sides of a
healed partition find each other.

A slow or badly connected daemon would suspect healthy members just because it misses their acks. Three
mechanisms prevent that:

- The daemon keeps a health score, which gets worse if the helpers do not respond either. A worse score
  lengthens rounds and timeouts, and every suspect gets the maximum timeout until the score is good again.
- If a timer fires much too late, the daemon has stalled. It abandons the current ping, and extends all
  suspicions by the length of the stall.
- While its timers are repeatedly late, the daemon waits longer for acks, and every suspect gets the maximum
  timeout.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from random import Random

from ring.ring import Peer
from weaveipam.core.gossip.bulk_probe import BulkProbe
from weaveipam.core.gossip.lateness import Lateness
from weaveipam.core.gossip.members import Member, MemberChange, Members
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.gossip.suspicions import Suspicions
from weaveipam.core.protocol.effects import Report, SendMessage
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.membership import Ack, FreeHint, Nack, Ping, PingRequest, Rumour
from weaveipam.core.protocol.values import Endpoint, MemberState

RELAYS_MAX = 1024
"""
The most pings that are tracked on behalf of other members.

Beyond that, the oldest is dropped, as if its ack had been lost.
"""

NACK_SHARE = 0.8
"""
The fraction of the probe timeout after which a helper that has no ack sends a nack.

The nack then arrives before the requester's round ends (Lifeguard, section IV-A).
"""

EXTRA_HELPER_CANDIDATES = 8
"""How many extra members are sampled when choosing helpers, because some of them may be suspects."""

HEALING_ROUNDS = 3
"""For how many rounds additional dead members are pinged after a dead member has returned."""

HEALING_PROBES_MAX = 32
"""The most dead members that one daemon pings in each of those rounds."""

DEAD_PINGERS = 20
"""Roughly how many members ping each dead member per `dead_probe_rounds`, whatever the cluster size."""

GRACE_ROUNDS = 4
"""
For how many rounds a member's missing acks are ignored after it has refuted a suspicion.

The pings and rumours of one suspicion keep a slow member busy, and would otherwise cause the next suspicion.
"""

NO_PROBE = -1
"""A placeholder that is lower than any real probe number."""

MISS_RATE_WEIGHT = 0.1
"""The weight of the latest ping in the moving average of missed acks, which spans about ten rounds."""

LOSSY_MISS_RATE = 0.19
"""The fraction of pings that get no ack if the network loses one packet in ten: 1 - 0.9 * 0.9."""


@dataclass(frozen=True, slots=True)
class Digest:
    """The summary of a daemon's state that is included in each of its pings and acks."""

    fingerprint: int
    """A 64-bit digest of all shared state."""
    hints: tuple[FreeHint, ...] = ()
    """The daemon's free space in each pool, for as many pools as fit into a datagram with a ping."""


@dataclass(slots=True)
class _PendingProbe:
    """The ping of the current round, which has not been acknowledged yet."""

    probe: int
    target: Peer
    helpers_at: float
    """When to ask the helpers, or infinity if that time has passed."""
    fail_at: float
    """When the round ends."""
    has_helpers: bool = False
    """Whether any helpers were asked."""
    unresponsive_helpers: dict[Peer, None] = field(default_factory=dict)
    """The helpers that have sent neither an ack nor a nack."""


class FailureDetector:
    """
    The failure detector of one daemon.

    Args:
        members: The membership table. The detector only reads it.
        settings: The intervals and limits for probes and suspicions.
        rng: Chooses the order of probes, the helpers, and the jitter of rounds.
        now: The current time, in seconds on the monotonic clock.
    """

    def __init__(self, members: Members, settings: GossipSettings, rng: Random, now: float) -> None:
        self._members = members
        self._settings = settings
        self._rng = rng
        self._number = rng.getrandbits(32)  # acks for an earlier process must not match
        self._rounds = rng.randrange(settings.dead_probe_rounds)
        # A random offset staggers the probes of daemons that start at the same time.
        self._round_at = now + rng.random() * settings.probe_interval_s
        self._order: list[str] = []
        """The names that remain to be probed before the list is reshuffled. The next target is last."""
        self._in_order: set[str] = set()
        """The names in `_order`, as a set."""
        self._health = 0
        self.lateness = Lateness(settings.probe_interval_s)
        self.missed_acks = 0
        """How many pings of a round were not acknowledged in time."""
        self._miss_rate = 0.0
        """
        A moving average of the fraction of pings to live members that are not acknowledged in time.

        It ignores members that cannot be reached through helpers or over TCP either, because those failures
        say nothing about packet loss.
        """
        self._pending: _PendingProbe | None = None
        self.suspicions = Suspicions(settings)
        self.bulk = BulkProbe()
        self._accused: dict[str, int] = {}
        """
        The suspects that this daemon has accused itself. It pings them every round, so that they can refute.

        Each value is the number of the last ping whose ack has improved this daemon's health. It prevents
        counting a ping twice if it has several acks.
        """
        self._extra_pings: dict[str, None] = {}
        self._extra_pings_at = now
        self._healing_at = math.inf
        """When to ping more dead members, because one of them has returned."""
        self._healing_rounds = 0
        """How many rounds of those pings remain. The count is reset if another dead member returns."""
        self._relays: dict[int, tuple[int, Endpoint]] = {}
        """The requester's probe number and endpoint for each relayed ping, by the number of that ping."""
        self._nacks: deque[tuple[float, int]] = deque()
        """The due time and the number of each relayed ping that may need a nack, in ascending order."""

    @property
    def wake_at(self) -> float:
        """The next deadline, in seconds on the monotonic clock. It is in the past if it was missed."""
        while self._nacks and self._nacks[0][1] not in self._relays:
            self._nacks.popleft()
        nack_at = self._nacks[0][0] if self._nacks else math.inf
        extra_at = self._extra_pings_at if self._extra_pings else math.inf
        pings_at = min(extra_at, self._healing_at, self.bulk.wake_at)
        return min(self._deadline(), nack_at, pings_at, self.lateness.wake_at)

    @property
    def health(self) -> int:
        """This daemon's health score, from 0 (good) to `health_max` (Lifeguard, section IV-A)."""
        return self._health

    def worsen(self) -> None:
        """Records a sign that this daemon is slow or badly connected, such as being suspected by others."""
        self._health = min(self._health + 1, self._settings.health_max)

    def note(self, change: MemberChange, now: float, accuser: str = "") -> None:
        """
        Updates the suspicions and the probe order after another member's entry has changed.

        Args:
            change: The change to the membership table.
            now: The current time, in seconds on the monotonic clock.
            accuser: If the member is now a suspect, the name of its accuser, or empty if that is unknown.
        """
        name, state = change.after.peer.name, change.after.state
        if state is MemberState.SUSPECT:
            self.suspicions.begin(name, accuser, 1 + self._members.alive_count, now)
        else:
            self.suspicions.end(name)
            self._accused.pop(name, None)
        if change.before is not None and (
            state is not MemberState.SUSPECT or change.before.refutation != change.after.refutation
        ):
            self.bulk.end(change.before.peer)
        if change.after.present and name not in self._in_order:
            self._insert_in_order(name)
        moved = change.before is not None and change.before.endpoint != change.after.endpoint
        if moved and self._pending is not None and self._pending.target == change.after.peer:
            self._pending = None  # the ping went to the old endpoint
        if (
            state is MemberState.ALIVE
            and change.before is not None
            and change.before.state is MemberState.DEAD
        ):
            self._note_healing(now)

    def ping_soon(self, name: str, now: float) -> None:
        """Schedules an immediate ping to a member, in addition to the target of the round."""
        self._extra_pings[name] = None
        self._extra_pings_at = now

    def start_bulk_probe(self, peers: Iterable[Peer], now: float) -> None:
        """Starts a bulk probe of those `peers` that are currently alive or suspect."""
        self.bulk.begin((member.peer for member in self._present_members(peers)), now)

    def detect_stall(self, now: float) -> float:
        """
        Abandons the current ping and extends all suspicions if a timer has fired much too late.

        It also measures `lateness`. Call it once in each wake, before the other methods.

        Returns:
            The length of the stall or clock jump in seconds, or 0 if there was none.
        """
        self.lateness.measure(self._deadline(), now)
        stall_s = now - self._deadline()
        if stall_s <= self._settings.probe_timeout_s:
            return 0.0
        self._pending = None
        self.suspicions.postpone(stall_s, now)
        return stall_s

    def verdicts(self, now: float) -> list[Rumour]:
        """Returns rumours that declare members suspect or dead because their deadlines have passed."""
        due = self.suspicions.due(now, unhealthy=self._health > 0 or self.lateness.seconds > 0)
        rumours = [
            Rumour(member.peer, member.endpoint, MemberState.DEAD, member.refutation)
            for member in (*map(self._members.get, due), *self._present_members(self.bulk.finish_round(now)))
            if member is not None
        ]
        if self._pending is not None and self._is_in_grace_period(self._pending, now):
            self._pending = None
        if self._pending is not None and self._pending.fail_at <= now:
            rumours += self._fail_probe(self._pending, now)
            self._pending = None
        return rumours

    def pings(self, digest: Digest, now: float) -> list[SendMessage]:
        """Returns all pings, ping requests and nacks that are due."""
        sends: list[SendMessage] = []
        if self._pending is not None and self._pending.helpers_at <= now:
            self.missed_acks += 1
            sends += self._ask_helpers(self._pending, digest)
        if self._round_at <= now:
            sends += self._next_round(digest, now)
        if self.bulk.wake_at <= now:
            sends += self._bulk_round(digest, now)
        if self._healing_at <= now:
            self._ping_after_healing(now)
        for name in self._extra_pings:
            member = self._members.get(name)
            if member is not None and member.state is not MemberState.LEFT:
                sends += self._ping(member, self._next_number(), digest)
        self._extra_pings.clear()
        return [*sends, *self._overdue_nacks(now)]

    def respond(self, header: Header, ping: Ping, digest: Digest) -> SendMessage:
        """Returns the ack for a ping, or this daemon's own rumour if the ping is for another identity."""
        me = self._members.me
        if ping.target == me.peer:
            # Only the receiver of a ping compares fingerprints, and 0 takes eight bytes less.
            ack = Ack(ping.probe, None, 0, digest.hints)
            return SendMessage(header.endpoint, ack, stream=ping.stream)
        return SendMessage(header.endpoint, me.rumour())

    def relay(
        self, header: Header, request: PingRequest, digest: Digest, now: float
    ) -> list[SendMessage | Report]:
        """
        Pings a member on behalf of the sender.

        Later, `receive_ack` relays the ack, or `pings` sends a nack if no ack has arrived.
        """
        number = self._next_number()
        self._relays[number] = (request.probe, header.endpoint)
        self._nacks.append((now + NACK_SHARE * self._settings.probe_timeout_s, number))
        ping = Ping(number, request.target, digest.fingerprint, digest.hints)
        steps: list[SendMessage | Report] = [SendMessage(request.endpoint, ping)]
        if len(self._relays) > RELAYS_MAX:
            del self._relays[next(iter(self._relays))]
            steps.append(Report.debug("relay-dropped"))
        return steps

    def receive_ack(self, ack: Ack, now: float) -> list[SendMessage]:
        """
        Records that the subject of an ack is alive, and relays the ack if another daemon asked for it.

        The caller must have filled in `ack.subject`.
        """
        assert ack.subject is not None, "named by the caller"
        self.bulk.end(ack.subject)
        pending = self._pending
        is_current_probe = pending is not None and (ack.probe, ack.subject) == (pending.probe, pending.target)
        if pending is not None and is_current_probe:
            # An infinite `helpers_at` means that the ack has missed the timeout, and helpers were asked.
            self._miss_rate += MISS_RATE_WEIGHT * ((pending.helpers_at == math.inf) - self._miss_rate)
            self._pending = None
        # The default makes this false for a member that this daemon has not accused.
        is_from_accused = ack.probe > self._accused.get(ack.subject.name, ack.probe)
        if is_current_probe or is_from_accused:
            self._recover(now)
        if is_from_accused:
            self._accused[ack.subject.name] = ack.probe
        relay = self._relays.pop(ack.probe, None)
        if relay is None:
            return []
        probe, endpoint = relay
        return [SendMessage(endpoint, Ack(probe, ack.subject, ack.fingerprint, ack.hints))]

    @property
    def lossy(self) -> bool:
        """Whether so many acks are missing that the network appears to lose more than 10% of packets."""
        return self._miss_rate > LOSSY_MISS_RATE

    def note_reconnection(self, now: float) -> None:
        """Schedules pings to accused and dead members, after this daemon learns that it was isolated."""
        for name in self._accused:
            self.ping_soon(name, now)
        self._note_healing(now)

    def receive_nack(self, sender: Peer, nack: Nack) -> None:
        """Records that a helper is alive, although it has not received an ack."""
        if self._pending is not None and self._pending.probe == nack.probe:
            self._pending.unresponsive_helpers.pop(sender, None)

    def _recover(self, now: float) -> None:
        """Improves this daemon's health score, and moves the next round forward to match."""
        if not self._health:
            return
        self._health -= 1
        if self._pending is None:
            self._round_at = min(self._round_at, now + self._interval_s())

    def _is_in_grace_period(self, pending: _PendingProbe, now: float) -> bool:
        """Returns whether to ignore an overdue ack, because its member has just refuted a suspicion."""
        member = self._members.get(pending.target.name)
        if now < min(pending.helpers_at, pending.fail_at) or member is None or not member.refutation:
            return False
        grace_s = GRACE_ROUNDS * self._settings.probe_interval_s
        return member.state is MemberState.ALIVE and now < member.since + grace_s

    def _fail_probe(self, pending: _PendingProbe, now: float) -> list[Rumour]:
        """Suspects the target of a failed probe, and worsens the health score unless all helpers replied."""
        if pending.unresponsive_helpers or not pending.has_helpers:
            self.worsen()
        member = self._members.get(pending.target.name)
        if member is None or member.peer != pending.target or not member.present:
            return []
        self._accused[member.peer.name] = NO_PROBE
        self.ping_soon(member.peer.name, now)
        me = self._members.me.peer.name
        return [Rumour(member.peer, member.endpoint, MemberState.SUSPECT, member.refutation, me)]

    def _present_members(self, peers: Iterable[Peer]) -> Iterator[Member]:
        """Yields the other members that have these identities and are alive or suspect."""
        for peer in peers:
            member = self._members.get(peer.name)
            if member is not None and member.peer == peer != self._members.me.peer and member.present:
                yield member

    def _bulk_round(self, digest: Digest, now: float) -> Iterator[SendMessage]:
        """Yields the pings of a bulk probe round. It ignores the health score, which dead helpers worsen."""
        interval_s = self._settings.probe_interval_s + 3 * self.lateness.round_trip_s
        others = [member for member in self._members.alive() if member.peer not in self.bulk]
        helpers = self._rng.sample(others, min(self._settings.helpers, len(others)))
        is_indirect = dict(self.bulk.next_round((helper.peer for helper in helpers), now + interval_s))
        for helper in helpers:
            yield from self._ping(helper, self._next_number(), digest)
        for target in self._present_members(is_indirect):
            number = self._next_number()
            yield from self._ping(target, number, digest)
            if is_indirect[target.peer]:
                ping = Ping(number, target.peer, digest.fingerprint, digest.hints, stream=True)
                yield SendMessage(target.endpoint, ping, stream=True)
                for helper in helpers:
                    yield SendMessage(helper.endpoint, PingRequest(number, target.peer, target.endpoint))

    def _overdue_nacks(self, now: float) -> Iterator[SendMessage]:
        """Yields nacks for the relayed pings that have not been acknowledged in time."""
        while self._nacks and self._nacks[0][0] <= now:
            _, number = self._nacks.popleft()
            if number in self._relays:
                probe, endpoint = self._relays[number]
                yield SendMessage(endpoint, Nack(probe))

    def _deadline(self) -> float:
        """Returns the next deadline of a round or a suspicion."""
        pending = self._pending
        pending_at = math.inf if pending is None else min(pending.helpers_at, pending.fail_at)
        return min(self._round_at, pending_at, self.suspicions.wake_at)

    def _interval_s(self) -> float:
        """Returns a round's length in seconds. The ping needs one round trip, and the helpers two."""
        seconds = self._health_multiplier() * self._settings.probe_interval_s + 3 * self.lateness.round_trip_s
        return seconds * (0.9 + 0.2 * self._rng.random())

    def _health_multiplier(self) -> int:
        """
        Returns the factor by which the health score lengthens rounds and timeouts.

        The factor is 1 if there are no other live members, because nobody can then be accused falsely.
        """
        return 1 + self._health if self._members.alive_count else 1

    def _next_number(self) -> int:
        self._number += 1
        return self._number

    def _next_round(self, digest: Digest, now: float) -> list[SendMessage]:
        """Pings the next member, the members that this daemon has accused, and occasionally a dead member."""
        self._rounds += 1
        for name in self._accused:
            self.ping_soon(name, now)
        self._round_at = now + self._interval_s()
        target = self._next_target()
        if target is None or self._is_round_for_dead():
            self._ping_dead(1, now)
        if target is None:
            return []
        number = self._next_number()
        helpers_at = (
            now + self._health_multiplier() * self._settings.probe_timeout_s + self.lateness.round_trip_s
        )
        self._pending = _PendingProbe(number, target.peer, helpers_at, self._round_at)
        return self._ping(target, number, digest)

    def _is_round_for_dead(self) -> bool:
        """Returns whether to ping a dead member. In a large cluster few do, as it may just be overloaded."""
        if self._rounds % self._settings.dead_probe_rounds:
            return False
        per_member = DEAD_PINGERS * len(self._members.dead()) / self._members.alive_count
        return per_member >= 1 or (per_member > 0 and self._rng.random() < per_member)

    def _next_target(self) -> Member | None:
        """Returns the next member in the list that is alive or suspect, and reshuffles an exhausted list."""
        for _ in range(2):
            while self._order:
                name = self._order.pop()
                self._in_order.discard(name)
                member = self._members.get(name)
                if member is not None and member.present:
                    return member
            self._order = [member.peer.name for member in self._members.alive()]
            self._in_order = set(self._order)
            self._rng.shuffle(self._order)
        return None

    def _insert_in_order(self, name: str) -> None:
        """Inserts a new member at a random position in the probe order (SWIM, section 4.3)."""
        self._in_order.add(name)
        self._order.append(name)
        index = self._rng.randrange(len(self._order))
        self._order[index], self._order[-1] = self._order[-1], self._order[index]

    def _ping(self, member: Member, number: int, digest: Digest) -> list[SendMessage]:
        """Returns a ping, and any rumour that its target should refute (Lifeguard's buddy system, IV-C)."""
        ping = Ping(number, member.peer, digest.fingerprint, digest.hints)
        sends = [SendMessage(member.endpoint, ping)]
        if member.state is not MemberState.ALIVE:
            sends.append(SendMessage(member.endpoint, member.rumour()))
        return sends

    def _ask_helpers(self, pending: _PendingProbe, digest: Digest) -> Iterator[SendMessage]:
        """
        Asks some live members to ping the target, and repeats the direct ping over both UDP and TCP.

        False suspicions are expensive, because every member hears of each suspicion and its refutation. At
        10% packet loss, the second datagram avoids four out of five of them.
        """
        pending.helpers_at = math.inf
        target = self._members.get(pending.target.name)
        if target is None or target.peer != pending.target:
            return
        for helper in self._choose_helpers(target.peer):
            pending.unresponsive_helpers[helper.peer] = None
            yield SendMessage(helper.endpoint, PingRequest(pending.probe, target.peer, target.endpoint))
        pending.has_helpers = bool(pending.unresponsive_helpers)
        yield from self._ping(target, pending.probe, digest)
        ping = Ping(pending.probe, target.peer, digest.fingerprint, digest.hints, stream=True)
        yield SendMessage(target.endpoint, ping, stream=True)

    def _choose_helpers(self, target: Peer) -> list[Member]:
        """Returns random live members other than the target. There may be few if most are suspects."""
        candidates = self._members.sample(self._rng, self._settings.helpers + EXTRA_HELPER_CANDIDATES)
        eligible = [
            member for member in candidates if member.state is MemberState.ALIVE and member.peer != target
        ]
        return eligible[: self._settings.helpers]

    def _note_healing(self, now: float) -> None:
        """Schedules pings to more dead members, because one has returned and a partition may have healed."""
        self._healing_rounds = HEALING_ROUNDS
        if self._healing_at == math.inf:
            self._healing_at = now

    def _ping_after_healing(self, now: float) -> None:
        """
        Pings some dead members, so that this side of a partition together covers all of them, within limits.

        These pings do not wait for the next round, because a daemon that was isolated has poor health and
        therefore long rounds.
        """
        self._healing_rounds -= 1
        self._healing_at = now + self._settings.probe_interval_s if self._healing_rounds else math.inf
        per_member = self._members.gone_count // (1 + self._members.alive_count)
        self._ping_dead(max(self._settings.healing_probes, min(per_member, HEALING_PROBES_MAX)), now)

    def _ping_dead(self, count: int, now: float) -> None:
        """Schedules pings to up to `count` random dead members."""
        dead = self._members.dead()
        for name in self._rng.sample(dead, min(count, len(dead))):
            self.ping_soon(name, now)
