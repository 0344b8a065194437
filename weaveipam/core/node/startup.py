"""
Decides when a daemon that has started may serve clients.

A restarted daemon must not trust its disk immediately: addresses may have changed owners while it was down,
and the disk may have been restored from a snapshot. So the node does two things first:

- It sends a `Sync` to other members, to learn what has changed since it stopped.
- It compares its *rollback counter*, which counts its writes, with the copies that a few other members store.
  Those members are its *witnesses* (see `RollbackWitness`).

The node starts serving once it has both replies. If no member replies, a node that was a member before serves
alone after `sync_wait`. If its host has booted, it then allocates only from its boot reserve, and keeps
asking until the replies confirm its disk (see `state/boot.py`). The same applies if only a minority of
unconfirmed members replies. From then on, this module keeps trying to reach members that the node has lost
contact with.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from itertools import chain
from random import Random

from weaveipam.core.decisions.member import DecisionMember
from weaveipam.core.forming.formation import Formation
from weaveipam.core.forming.rollback import WITNESSES_ASKED
from weaveipam.core.gossip.duplicates import ANY_QUERY
from weaveipam.core.gossip.gossip import Gossip
from weaveipam.core.node.anti_entropy import AntiEntropy
from weaveipam.core.protocol.effects import Report, SendMessage, Step
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.anti_entropy import (
    MemberShare,
    ReconcileMessage,
    RingShare,
    Sync,
    Synced,
    TableDigest,
)
from weaveipam.core.protocol.messages.identity import (
    PresenceQuery,
    WitnessMessage,
    WitnessReply,
    WitnessRequest,
)
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.core.requests.address_manager import AddressManager
from weaveipam.core.retry import Retry

SYNC_PEERS = 3
"""The number of members that are sent a `Sync` in each attempt."""
PROBED_MAX = 512
"""The number of members that are probed with a small datagram per attempt, while no `Sync` gets a reply."""
WITNESS_TIMEOUT_S = 10.0
"""Seconds to wait for a witness that knows this node's last counter, while other members are responding."""
REJOIN_S = 5.0
"""Seconds between attempts to reach configured or previously known members that are not seen alive."""
AUDIT_S = 10.0
"""
Seconds between incremental checks for memory corruption. Checking 100,000 ring entries takes 70 minutes.
"""


class Startup:
    """Decides when a node starts serving. Call `begin` or `resume_membership` to activate it."""

    def __init__(
        self,
        gossip: Gossip,
        manager: AddressManager,
        decisions: DecisionMember,
        formation: Formation,
        anti_entropy: AntiEntropy,
        rng: Random,
    ) -> None:
        self._settings = settings = manager.local.settings
        self._readiness = manager.readiness
        self._decisions = decisions
        self._gossip = gossip
        self._manager = manager
        self._formation = formation
        self._anti_entropy = anti_entropy
        self._rng = rng
        self.alone_at = math.inf
        """When to start serving even without a reply, in seconds on the monotonic clock."""
        self._has_joined = False
        """Whether this node has just joined a cluster, and has not started serving yet."""
        self._sync = Retry(settings.inquiry_s, REJOIN_S)
        """The timer for the next `Sync`. It backs off, because a long reply may still be in transit."""
        self._saw_no_member = False
        """Whether no member was known to be alive at the previous `Sync` attempt."""
        self._probe_queue: list[Endpoint] = []
        """The endpoints to probe next. When the list is empty, it is refilled with all known endpoints."""
        self._synced_at = math.inf
        """When the first complete reply to a `Sync` arrived, or `math.inf` if none has."""
        self._was_in_minority = False
        """Whether only unconfirmed members, and no majority, had replied at the last check."""
        self._audit_at = 0.0
        self.began_at = math.inf
        """When this node joined or formed its cluster."""

    @property
    def newcomer(self) -> bool:
        """Whether this node has just joined, and has not yet received the full state from a member."""
        return self._has_joined and self._synced_at == math.inf

    def begin(self, now: float) -> None:
        """Schedules the first `Sync`. Call it when this node has joined or formed a cluster."""
        self.began_at = now
        self._sync.at = now + self._settings.inquiry_s

    def resume_membership(self, now: float, *, others: bool) -> None:
        """
        Starts syncing with a cluster that this node may have belonged to, and sets when it serves alone.

        Even if no other members are known (`others` is false), the node listens for a moment, because some
        may have joined since its store was written.
        """
        self._sync.soon(now)
        self.alone_at = now + (self._settings.sync_wait_s if others else self._settings.listen_s)

    def request_initial_sync(self, member: Endpoint) -> Sequence[Step]:
        """Sends a `Sync` to a member of the cluster that this node has just joined."""
        self._has_joined = True
        return self._anti_entropy.ask(member)

    def serve(self, now: float) -> list[Step]:
        """Starts serving clients."""
        self._has_joined = False
        self._gossip.duplicates.serving = True
        return self._manager.serve(now)

    def confirm_disk(self, by: str) -> list[Step]:
        """Trusts the disk of a host that has booted. `by` says who vouches for the disk, for the log."""
        is_news = self._readiness.is_unconfirmed
        return [*self._manager.confirm_disk(), *([Report.info("disk-confirmed", by=by)] if is_news else [])]

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        return self._sync.at if self._manager.serving else min(self._sync.at, self._serve_at)

    def wake(self, now: float) -> list[Step]:
        """Contacts other members if an attempt is due, and starts serving once that is allowed."""
        steps = [*self._audit(now), *self._contact_members(now), *self._serve_if_confirmed(now)]
        if not self._manager.serving and self._serve_at <= now:
            steps += self._serve_alone(now)
        if self._readiness.is_unconfirmed and self._is_only_member():
            steps += self.confirm_disk("the removal of all other members")
        return steps

    def _is_only_member(self) -> bool:
        """Returns whether the cluster has no other node, which could know more than this node's disk."""
        return next(self._other_nodes(), None) is None

    def _other_nodes(self) -> Iterator[str]:
        """Yields the names of the other nodes that this node's disk lists as members, with repeats."""
        state, local = self._decisions.acceptor.state, self._manager.local
        for peer in chain(state.electors, state.roster, local.rings.owners):
            if not (
                peer.name == local.me.name or local.trust.is_removed(peer) or local.trust.is_closed(peer)
            ):
                yield peer.name

    def _is_anybody_missing(self) -> bool:
        """Returns whether a node is not seen alive, which may be a witness that knows a later counter."""
        alive = {member.peer.name for member in self._gossip.members.alive()}
        return not alive.issuperset(self._other_nodes())

    def _audit(self, now: float) -> list[Step]:
        """Checks a few ring entries and members for memory corruption. It has no timer of its own."""
        if now < self._audit_at:
            return []
        self._audit_at = now + AUDIT_S
        if not any([self._manager.local.rings.audit(), self._gossip.audit()]):
            return []
        detail = (
            "the statements in memory have changed unexpectedly, and will be compared with those of other "
            "members"
        )
        return [Report.error("memory-damaged", detail=detail)]

    @property
    def _serve_at(self) -> float:
        return max(self.alone_at, self._gossip.duplicates.refused_until)

    def hear(self, header: Header, message: ReconcileMessage | WitnessMessage, now: float) -> Sequence[Step]:
        """Handles an anti-entropy message, or a message about a daemon's rollback counter."""
        duplicates = self._gossip.duplicates
        match message:
            case Sync() if (holder := duplicates.holder(header)) is not None:
                return duplicates.refuse(header, holder, message.process, serves=message.serves)
            case TableDigest() | Sync() | RingShare() | MemberShare():
                return self._anti_entropy.receive(header, message, now, is_newcomer=self._has_joined)
            case Synced():
                synced = self._anti_entropy.is_for_this_process(message) and not self._readiness.trusts_disk
                return self._receive_synced(header, now) if synced else ()
            case WitnessRequest():
                return self._receive_counter(header, message) if duplicates.holder(header) is None else ()
            case WitnessReply() if not self._manager.rollback.is_current(header, message):
                return self._manager.rollback.receive_other_reply(header, message)
            case WitnessReply():
                duplicates.note_admission(header)
                response = self._manager.rollback.receive_reply(
                    header, message, serving=self._readiness.trusts_disk
                )
                return response or self._serve_if_confirmed(now)

    def _receive_synced(self, header: Header, now: float) -> Sequence[Step]:
        """Handles the end of a member's reply to `Sync`, after which only the counter must be checked."""
        self._gossip.duplicates.note_admission(header)
        if self._synced_at == math.inf:
            self._synced_at = now
            self.alone_at = min(self.alone_at, now + self._settings.sync_wait_s)
            self._sync.doublings, self._sync.at = 0, now + self._settings.inquiry_s
        return self._serve_if_confirmed(now) or self._manager.rollback.ask(WITNESSES_ASKED)

    def _receive_counter(self, header: Header, request: WitnessRequest) -> Sequence[Step]:
        """Stores a member's counter as its witness, or tells it that its name has a later identity."""
        later = self._formation.known.latest_other(header.sender)
        if later is None or later < header.sender:
            return self._manager.rollback.receive_counter(header, request)
        is_own_name = later.name == self._gossip.members.me.peer.name
        return [] if is_own_name else [SendMessage(header.endpoint, WitnessReply(later, 0, request.process))]

    def _serve_if_confirmed(self, now: float) -> list[Step]:
        """Confirms the disk if all witnesses have replied, or one member has and the rest timed out."""
        rollback = self._manager.rollback
        if now < self._gossip.duplicates.refused_until:
            return []
        if self._readiness.trusts_disk or self._synced_at == math.inf:
            return []
        if rollback.is_in_minority:
            self._was_in_minority = True
            return []
        if self._was_in_minority:  # the witnesses on the other side of the partition need time to reply
            self._was_in_minority, self._synced_at = False, now
            self._sync.doublings, self._sync.at = 0, now
        timeout_s = self._settings.donor_timeout_s if rollback.is_counter_vouched else WITNESS_TIMEOUT_S
        has_timed_out = self._synced_at + timeout_s <= now
        if not (self._have_witnesses_confirmed() or (has_timed_out and rollback.has_any_response)):
            return []
        return [*self.confirm_disk("other members"), *([] if self._manager.serving else self.serve(now))]

    def _have_witnesses_confirmed(self) -> bool:
        """Returns whether all witnesses have replied, and no other member can know a later counter."""
        rollback = self._manager.rollback
        if rollback.is_counter_vouched or not self._readiness.may_be_outdated:
            return rollback.confirmed and rollback.known
        # No witness has the counter on the disk if the power failed before the daemon had sent it.
        return rollback.known and not self._is_anybody_missing()

    def _serve_alone(self, now: float) -> list[Step]:
        """Starts serving without confirmation, and logs a warning if other daemons are known."""
        steps = [*(self._manager.confirm_disk() if self._is_only_member() else ()), *self.serve(now)]
        if self._formation.endpoints():
            source = "member" if self._synced_at == math.inf else "witness of its counter"
            source = "confirmed member or majority" if self._manager.rollback.is_in_minority else source
            addresses = "its boot reserve" if self._readiness.may_be_outdated else "the ranges on its disk"
            detail = f"no {source} responded; serving from {addresses}"
            steps.insert(0, Report.warning("serving-alone", detail=detail))
        return steps

    def _contact_members(self, now: float) -> list[Step]:
        """
        Syncs with other members until this node trusts its disk, or while it sees no live member.

        Otherwise the node only announces itself to the known endpoints at which it sees no live member. That
        is necessary after restarts on both sides of a network partition, because neither side then knows a
        member of the other, and a daemon that has lost its store could form a second cluster.
        """
        members, readiness = self._gossip.members, self._readiness
        # A member that has just appeared can confirm the disk, for which clients may be waiting.
        can_confirm = readiness.is_unconfirmed and members.alive_count > 0
        if self._sync.at > now and not (can_confirm and self._saw_no_member):
            return []
        is_starting = can_confirm or not readiness.serving
        self._sync.at = now + (self._sync.pause_s if is_starting else REJOIN_S)
        if readiness.trusts_disk and members.alive_count:
            live_endpoints = frozenset(
                member.endpoint for member in members.alive() if member.state is MemberState.ALIVE
            )
            return [
                SendMessage(endpoint, members.me.rumour())
                for endpoint in sorted(self._formation.endpoints_to_greet(live_endpoints))
            ]
        if self._synced_at < math.inf and is_starting and now >= self._gossip.duplicates.refused_until:
            self._saw_no_member = False
            if self._manager.rollback.is_in_minority:
                self._sync.slow_down()  # a large minority must not flood the electors
            return [*self._manager.rollback.ask(WITNESSES_ASKED)]
        alive = [member.endpoint for member in members.alive()]
        endpoints = alive or self._formation.endpoints()
        messages = self._anti_entropy.ask(*self._rng.sample(endpoints, min(len(endpoints), SYNC_PEERS)))
        if alive:
            self._sync.slow_down()
        elif self._saw_no_member:
            # Most known members may be gone. Probe them all, and sync next time with those that reply.
            self._probe_queue = self._probe_queue or self._rng.sample(endpoints, len(endpoints))
            messages += [
                SendMessage(endpoint, PresenceQuery(ANY_QUERY)) for endpoint in self._probe_queue[:PROBED_MAX]
            ]
            del self._probe_queue[:PROBED_MAX]
        self._saw_no_member = not alive
        return [*messages]
