"""
Detects that a daemon's disk was rolled back, for example because a snapshot was restored.

After a rollback, gossip tells the daemon which addresses it owns, but not which of them it has allocated. It
would then allocate addresses that are in use. To detect this, each daemon keeps a *rollback counter*,
and deposits it with a few other members, its *witnesses*:

1. After it has written a record with `raises_counter`, such as an allocation, the daemon increments the
counter, at most once every `rollback_counter_s`.
2. It persists the counter, and then sends it to `WITNESSES` members, which store it too.
3. After a restart it queries the witnesses. If one of them knows a higher counter than the disk has, the disk
is outdated, and the daemon takes a new identity.

There are no false alarms, because a counter is persisted before it is sent. A rollback is not detected if it
loses only allocations from the last `rollback_counter_s` before the daemon stopped, or while no witness is
reachable.

An isolated daemon that runs from an old disk can increment its counter until it exceeds the witnesses' value.
So each message also carries the *proven* counter: the last counter that was reached while witnesses had
confirmed the disk. An isolated daemon cannot advance that value.

An elector (voting member) must not forget its Paxos votes either, and a witness that was down would wrongly
confirm an old disk. So an elector increments its counter immediately when it accepts a proposal, and also
sends its counters to all other electors. After a restart its disk is *in doubt*, and it takes no part in
decisions until enough other electors to form a quorum have responded. Every quorum that counted its vote
includes one of them. It stops waiting after `sync_wait`, or when the electors that it waits for are being
removed.

Hosts that were restored together agree with each other. So after a boot, the responses count only if one of
them comes from a *voucher*, a member whose own disk is confirmed, or if they come from a majority of the
electors, as after a power failure of the whole site.

A snapshot with memory rolls back a daemon that keeps running, and whose counter can catch up with the lost
one. Three more rules cover that:

- A witness reports the counter that it had before the first request with a given ID. So once a witness has
  responded, the daemon sends it the next counter with a new random ID, which a snapshot cannot contain.
- Each ping carries the counter, and a witness that has a higher one says so.
- At a sign of a revert, the daemon queries its witnesses immediately (`recheck`).

Witnesses are chosen by rendezvous hashing (Thaler and Ravishankar, 1998). So a daemon queries the same
witnesses after a restart, and a member that joins or leaves changes at most one of them.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from hashlib import blake2b
from heapq import nlargest
from random import Random

from ring.address import format_range
from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.protocol.effects import (
    Durability,
    Notify,
    Persist,
    Report,
    SendMessage,
    Step,
    TakeNewIdentity,
)
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.identity import WitnessReply, WitnessRequest
from weaveipam.core.protocol.messages.membership import Ping
from weaveipam.core.protocol.notifications import Loss
from weaveipam.core.protocol.records import RecordKey, RollbackMark
from weaveipam.core.protocol.requests.history import Transition
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.rules import RULES
from weaveipam.core.state.membership_view import MembershipView, MemberView, as_identity
from weaveipam.core.state.readiness import Readiness
from weaveipam.core.state.settings import AllocationSettings

WITNESSES = 3
"""The number of members that store a daemon's counter, so that two of them can be lost at the same time."""
WITNESSES_ASKED = 2 * WITNESSES
"""
The number of members to query after a restart. Some witnesses may have been down when the counter was sent.
"""
COUNTERS_MAX = 20_000
"""The maximum number of other daemons whose counters are stored."""
REPEAT_S = 5.0
"""Seconds until a counter is retransmitted to a witness that has not responded."""
WITNESS_CHECK_S = 10.0
"""Seconds between two checks of whether the witnesses have changed."""
RECHECK_S = 5.0
"""Seconds after a sign of a revert during which requests to witnesses are retransmitted quickly."""
RECENT_MAX = 1000
"""The most allocations that are reported after a revert."""
_WHY_OUTDATED = "members know of allocations that its store lacks, so it was restored from an older copy"


@dataclass(slots=True)
class _Inquiry:
    """The requests to one witness that have the same ID."""

    process: int
    """The ID, which is sent as `WitnessRequest.process`."""
    baseline: int
    """The counter when the ID was chosen. A witness that had a higher one before proves a rollback."""
    has_response: bool = False


class RollbackWitness:
    """Maintains this daemon's counter, and stores the counters of the daemons for which it is a witness."""

    def __init__(
        self,
        me: Peer,
        settings: AllocationSettings,
        membership: MembershipView,
        process: int,
        readiness: Readiness | None = None,
        entropy: Random | None = None,
    ) -> None:
        self._entropy = entropy or Random(process)
        self._me = me
        self._readiness = readiness or Readiness()
        self._state: AcceptorState | None = None
        self._electors: frozenset[Peer] = frozenset()
        """All electors if this daemon is an elector, and otherwise empty."""
        self._initial_electors: frozenset[Peer] = frozenset()
        """The electors that were on disk when this process started."""
        self.doubt_until = -math.inf
        """
        When to stop waiting for other electors to confirm that no vote was lost; `-math.inf` afterwards.
        """
        self._settings = settings
        self._membership = membership
        self._process = process
        """The number that distinguishes this process from other processes with the same identity."""
        self._counter = 0
        self._proven = 0
        """The last counter that was raised while members had confirmed this disk."""
        self._initial_counter = 0
        """The counter that was on disk when this process started."""
        self.confirmed = True
        """
        Whether a member has confirmed the counter that this process found on disk, or there was no counter.

        After a power failure, the first members to come back may not know that counter.
        """
        self._has_voucher = False
        """Whether a member whose own disk is confirmed has responded."""
        self._voucher_knows_counter = True
        """Like `confirmed`, but only the responses of such members count."""
        self._weight = lru_cache(COUNTERS_MAX)(partial(_weight, me.name))
        """
        Returns the rendezvous weight of a member name. Cached, because startup needs each one repeatedly.
        """
        self._stored_counters: dict[str, RollbackMark] = {}
        """The counters that this daemon stores as a witness, by daemon name."""
        self._confirmed_counters: dict[Peer, int] = {}
        """The counter that each member has confirmed to this process."""
        self._inquiries: dict[str, _Inquiry] = {}
        """The current inquiry of each member that has been asked, by name."""
        self._recent: deque[tuple[int, Allocation]] = deque(maxlen=RECENT_MAX)
        """The latest allocations that relied on the disk, each with the counter at that time."""
        self._recheck_until = -math.inf
        """Until when requests are retransmitted every `_recheck_pause_s`; `-math.inf` afterwards."""
        self._recheck_pause_s = 0.0
        self._last_senders: dict[str, tuple[int, int | None]] = {}
        """
        By daemon name: the process that last sent a counter, and the counter that was stored before it did.
        """
        self._raise_at = math.inf
        """When to raise the counter next."""
        self._send_at = math.inf
        """
        When to check next that all witnesses know the counter.

        `wake_at` includes this time only after `recheck`, because other timers wake the daemon often enough.
        """

    @property
    def counter(self) -> int:
        return self._counter

    def restore(self, records: Iterable[RollbackMark], now: float) -> None:
        """Loads this daemon's own counter, and the counters that it stores as a witness."""
        self._stored_counters = {record.peer.name: record for record in records}
        own_record = self._stored_counters.pop(self._me.name, None)
        self.confirmed = own_record is None or own_record.peer != self._me  # there is nothing to confirm
        self._voucher_knows_counter = self.confirmed
        if own_record is not None and own_record.peer == self._me:
            self._counter, self._initial_counter, self._proven = (
                own_record.counter,
                own_record.counter,
                own_record.proven,
            )
        self._send_at = now + REPEAT_S
        self.doubt_until = now + self._settings.sync_wait_s
        self._update_doubt()

    def identity_keys(self) -> tuple[RecordKey, ...]:
        """Returns the keys of the records to delete when this daemon takes a new identity."""
        return (RollbackMark(self._me, 0).record_key,) if self._counter else ()

    # Votes

    def follow(self, state: AcceptorState, now: float) -> None:
        """Tracks the acceptor's state, so that an elector raises its counter as soon as it has voted."""
        before, self._state = self._state, state
        if before is None:
            self._initial_electors = state.electors
        elif state is before or state == before:
            return
        self._electors = state.electors if self._me in state.electors else frozenset()
        if before is not None and state.vote is not None and state.vote != before.vote:
            self.doubt_until = -math.inf  # it voted as a non-elector, or its disk was not in doubt
            self._raise_at = now if self._electors else self._raise_at
        self._update_doubt()
        if self._readiness.may_lack_votes:
            self._send_at = min(self._send_at, now + self._settings.inquiry_s)

    @property
    def unheard(self) -> frozenset[Peer]:
        """The electors whose confirmation this daemon awaits before it votes; empty if it is not waiting."""
        return (
            self._electors.difference(self._confirmed_counters, (self._me,))
            if self._is_in_doubt
            else frozenset()
        )

    def stop_waiting_for(self, gone: Iterable[Peer]) -> None:
        """Stops waiting if all awaited electors are being removed, because they will never respond."""
        if self._is_in_doubt and not self.unheard.difference(gone):
            self.doubt_until = -math.inf
            self._update_doubt()

    @property
    def _is_in_doubt(self) -> bool:
        """Whether this daemon is an elector whose disk may have lost votes."""
        return self.doubt_until > -math.inf and bool(self._electors)

    def _update_doubt(self) -> None:
        """Stops waiting once enough electors have confirmed the counter, and updates the node's readiness."""
        awaited = self.unheard.difference(() if self._state is None else self._state.fenced)
        if self._is_in_doubt and (not awaited or RULES.is_majority(self._electors, self._confirmed_counters)):
            self.doubt_until = -math.inf
        self._readiness.may_lack_votes = self._is_in_doubt

    # This daemon's own counter

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        doubt_at = self.doubt_until if self.doubt_until > -math.inf else math.inf
        return min(self._raise_at, doubt_at, self._send_at if self._recheck_until > -math.inf else math.inf)

    def raise_soon(self, now: float) -> None:
        """Schedules an increment within `rollback_counter_s`, after a write with `raises_counter`."""
        self._raise_at = min(self._raise_at, now + self._settings.rollback_counter_s)

    def wake(self, now: float) -> list[Step]:
        """Raises the counter if that is due, and sends it to the witnesses that have not confirmed it."""
        steps: list[Step] = []
        if -math.inf < self.doubt_until <= now:
            self.doubt_until = -math.inf
            self._update_doubt()
        if self._raise_at <= now:
            self._raise_at = math.inf
            # The new counter is proven if the disk was confirmed, and the previous counter was proven or has
            # reached all witnesses.
            proven = (
                self.confirmed
                and bool(self._confirmed_counters)
                and (self._proven == self._counter or self.known)
            )
            self._renew_inquiries()
            self._counter += 1
            self._proven = self._counter if proven and not self._is_in_doubt else self._proven
            steps.append(Persist((RollbackMark(self._me, self._counter, self._proven),), (), Durability.HOST))
            self._send_at = now
        if self._send_at <= now:
            steps += self._send_counter(now)
        return steps

    def _send_counter(self, now: float) -> list[SendMessage]:
        """Sends the counter to the members that have not confirmed it, and schedules the next attempt."""
        requests = self.ask()
        if now < self._recheck_until:  # even without requests, because a witness may be about to reappear
            self._send_at = now + self._recheck_pause_s
            return requests
        self._recheck_until = -math.inf
        repeat_s = self._settings.inquiry_s if self._is_in_doubt else REPEAT_S
        self._send_at = now + (repeat_s if requests else WITNESS_CHECK_S)
        return requests

    def recheck(self, now: float, delay_s: float) -> None:
        """Queries the witnesses again after a sign of a revert. Overload delays responses by `delay_s`."""
        if not self._readiness.trusts_disk:
            return  # `Startup` is querying them
        self._renew_inquiries()
        self._send_at, self._recheck_until = now, now + RECHECK_S
        self._recheck_pause_s = self._settings.inquiry_s + delay_s

    def _renew_inquiries(self) -> None:
        """Chooses a new ID for each member that has responded. The others may yet expose the old baseline."""
        if not self._readiness.trusts_disk:
            return
        renewed = _Inquiry(self._entropy.getrandbits(64), self._counter)
        for name, inquiry in self._inquiries.items():
            if inquiry.has_response:
                self._inquiries[name] = replace(renewed)

    def _inquiry(self, name: str) -> _Inquiry:
        return self._inquiries.setdefault(name, _Inquiry(self._process, self._initial_counter))

    def stamp(self, ping: Ping) -> Ping:
        """Adds the counter to an outgoing ping."""
        return replace(ping, counter=self._counter) if self._readiness.trusts_disk else ping

    def ask(self, count: int = WITNESSES) -> list[SendMessage]:
        """Sends the counter to the first `count` witnesses and the other electors, unless they know it."""
        # In a minority, ask everyone again, because a member may have been confirmed since it responded.
        asks_all = self.is_in_minority
        asked_electors = self._state.electors if asks_all and self._state is not None else self._electors
        electors = (as_identity(elector, self._membership) for elector in sorted(asked_electors - {self._me}))
        present = (elector for elector in electors if elector is not None and elector.present)
        witnesses = {witness.peer: witness for witness in self._witnesses(count)}
        unaware = (
            member
            for peer, member in (witnesses | {elector.peer: elector for elector in present}).items()
            if asks_all
            or self._confirmed_counters.get(peer) != self._counter
            or (peer in witnesses and not self._inquiry(peer.name).has_response)
        )
        return [
            SendMessage(
                member.endpoint,
                WitnessRequest(
                    self._counter, self._proven, self._inquiry(member.peer.name).process, member.peer.name
                ),
            )
            for member in unaware
        ]

    @property
    def known(self) -> bool:
        """Whether all witnesses that are queried after a restart have confirmed the current counter."""
        count = sum(counter == self._counter for counter in self._confirmed_counters.values())
        if count < min(WITNESSES_ASKED, len(self._membership.alive())):
            return False  # a shortcut, because this runs for every packet after a start
        return all(
            self._confirmed_counters.get(witness.peer) == self._counter
            for witness in self._witnesses(WITNESSES_ASKED)
        )

    @property
    def has_any_response(self) -> bool:
        """Whether any member has responded, even if it is not a witness."""
        return bool(self._confirmed_counters)

    @property
    def is_in_minority(self) -> bool:
        """Whether the host has booted, and all members that have responded may be restored with it."""
        return self.has_any_response and not (self._has_voucher or self._counts_every_response)

    @property
    def is_counter_vouched(self) -> bool:
        """Whether the counter is `confirmed`, by a response that counts."""
        return self._voucher_knows_counter or (self.confirmed and self._counts_every_response)

    @property
    def _counts_every_response(self) -> bool:
        """Whether the host has not booted, or it and those that responded are a majority of the electors."""
        if not self._readiness.may_be_outdated or self._state is None:
            return True
        # Half of the electors can be a quorum, and replace the other half. That proves nothing about disks.
        electors = self._initial_electors.difference(self._state.config.former_peers) or self._state.electors
        return 2 * len(electors.intersection((self._me, *self._confirmed_counters))) > len(electors)

    def is_current(self, header: Header, reply: WitnessReply) -> bool:
        """Returns whether a reply is for the latest requests to its sender, which have the same ID."""
        return reply.process == self._inquiry(header.sender.name).process

    def receive_other_reply(self, header: Header, reply: WitnessReply) -> list[Step]:
        """Handles a reply that is not current. It confirms nothing, but a higher counter is still a proof."""
        if reply.identity == self._me and reply.counter > self._counter and self._readiness.trusts_disk:
            return self.end_outdated_identity(_WHY_OUTDATED, header.sender)
        return []

    def receive_reply(self, header: Header, reply: WitnessReply, *, serving: bool) -> list[Step]:
        """
        Handles a current reply, and returns `TakeNewIdentity` if it shows that this disk is outdated.

        The disk is also outdated if the witness knows a later identity of this daemon. That is ignored once
        this daemon serves requests, because two daemons with the same name would otherwise keep replacing
        each other.
        """
        if reply.identity.name == self._me.name and reply.identity > self._me and not serving:
            return [
                TakeNewIdentity(
                    f"members know a later identity of this daemon, {reply.identity}", reply.identity
                )
            ]
        if reply.identity != self._me:
            return []
        # The disk is outdated if the witness had a higher counter before the inquiry, or has one now.
        inquiry = self._inquiry(header.sender.name)
        lost = reply.before is not None and reply.before > inquiry.baseline
        if lost or reply.counter > self._counter or reply.proven > self._proven:
            return self.end_outdated_identity(_WHY_OUTDATED, header.sender)
        inquiry.has_response = True
        self._has_voucher |= not reply.may_be_outdated
        if inquiry.process == self._process and reply.before == self._initial_counter:
            self.confirmed = True
            self._voucher_knows_counter |= not reply.may_be_outdated
        self._confirmed_counters[header.sender] = reply.counter
        self._update_doubt()
        return []

    def note_allocations(self, transitions: Iterable[Transition]) -> None:
        """Remembers new allocations, so that they can be reported if the daemon turns out to be outdated."""
        if self._readiness.trusts_disk:
            self._recent.extend((self._counter, it.allocation) for it in transitions if it.ending is None)

    def end_outdated_identity(self, why: str, witness: Peer | None = None) -> list[Step]:
        """
        Returns the steps after the proof of a rollback: a report of possible duplicates, and a new identity.

        The moment of the rollback is unknown, so the report lists the allocations since the last counter
        that `witness` has confirmed, or that any member has if the proof is not a witness's reply.
        """
        confirmed = self._confirmed_counters
        since = max(confirmed.values(), default=0) if witness is None else confirmed.get(witness, 0)
        subjects = [_describe(allocation) for counter, allocation in self._recent if counter >= since]
        steps: list[Step] = [Notify(Loss("allocated-after-revert", subject)) for subject in subjects]
        if subjects:
            steps.append(Report.error("allocated-after-revert", allocations=", ".join(subjects)))
        return [*steps, TakeNewIdentity(why)]

    def _witnesses(self, count: int) -> list[MemberView]:
        return nlargest(count, self._membership.alive(), key=lambda member: self._weight(member.peer.name))

    # Acting as a witness for other daemons

    def check_ping(self, header: Header, ping: Ping) -> list[SendMessage]:
        """Tells the sender of a ping if this daemon stores a higher counter for it."""
        stored = self._stored_counters.get(header.sender.name)
        if stored is None or stored.peer != header.sender or ping.counter is None:
            return []
        if ping.counter >= stored.counter:
            return []
        return [self._reply(header, stored, 0)]

    def receive_counter(
        self, header: Header, request: WitnessRequest
    ) -> list[Persist | Report | SendMessage]:
        """Stores a member's counter if it is new, and responds with the stored counter."""
        peer = header.sender
        stored = self._stored_counters.get(peer.name)
        if request.witness != self._me.name or (stored is not None and stored.peer > peer):
            return []  # the request is for another member, or from an earlier identity
        if stored is None and len(self._stored_counters) >= COUNTERS_MAX:
            return [Report.warning("marks-full", peer=str(peer))]
        previous = RollbackMark(peer, 0, 0, request.process)
        if stored is not None and stored.peer == peer:
            previous = stored
        if request.counter < previous.counter:  # a delayed request, or the sender's disk was rolled back
            return [self._reply(header, previous, request.process)]
        # On the first request of a process, remember the counter that earlier processes left. All replies to
        # that process report it, so that it can compare the counter with its disk.
        if self._last_senders.get(peer.name, (0, None))[0] != request.process:
            self._last_senders[peer.name] = (
                request.process,
                None if previous.process == request.process else previous.counter,
            )
        _, before = self._last_senders[peer.name]
        updated = RollbackMark(peer, request.counter, max(previous.proven, request.proven), request.process)
        response = self._reply(header, updated, request.process, before)
        if updated == stored:
            return [response]
        self._stored_counters[peer.name] = updated
        # No fsync is needed: if this host fails, two other witnesses still have the counter.
        return [Persist((updated,), (), Durability.PROCESS), response]

    def _reply(
        self, header: Header, mark: RollbackMark, process: int, before: int | None = None
    ) -> SendMessage:
        reply = WitnessReply(
            mark.peer, mark.counter, process, mark.proven, before, not self._readiness.can_vouch
        )
        return SendMessage(header.endpoint, reply)


def _describe(allocation: Allocation) -> str:
    addresses = " and ".join(format_range(address.family, address.range) for address in allocation.addresses)
    return f"{allocation.key} ({addresses})"


def _weight(me: str, name: str) -> bytes:
    # Names contain no zero bytes, and even if they did, any order of witnesses would work.
    return blake2b(f"{me}\0{name}".encode(), digest_size=8).digest()
