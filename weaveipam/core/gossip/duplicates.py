"""
Detects duplicates: two processes that use the same name, or that run from copies of the same disk.

Each process generates a random ID when it starts. Seeing a name at two endpoints proves nothing, because
packets can be delayed and a daemon can move. Only a reply to a fresh query proves that two processes are
running at the same time.

A starting daemon sends `Sync` to other members to catch up. A member that knows the same name at another
endpoint does not reply. Instead, it sends a `DuplicateNotice` to the new daemon, and a `PresenceQuery` to the
other endpoint. If that endpoint replies, the member sends the proof to the new daemon, and also to the other
process if that process serves clients. If there is no reply, the member soon considers the old endpoint dead,
and lets the new daemon in. Until then the new daemon does not serve clients, not even in isolation, because
another process might allocate the same addresses.

Two processes with the same identity react to a proof as follows:

- A process that is not serving yet takes a new identity. The other process keeps the addresses on its disk.
- A process that is serving continues if the other one is not serving.
- If both are serving, as on the two sides of a network partition, both take a new identity, because each has
  allocated addresses that the other considers free. It does not matter which of them is notified first.
- If neither is serving and they can reach only each other, both wait, because no member knows which is the
  original.

If the two processes have the same name but different identities, the one that was already running keeps the
name. The other one reports the problem and waits.

A daemon whose host merely gets a new IP address continues to serve, and the members find it at the new
address.
"""

from __future__ import annotations

import math
from random import Random

from ring.ring import Peer
from weaveipam.core.gossip.members import Member, Members
from weaveipam.core.protocol.effects import Report, SendMessage, Step, TakeNewIdentity
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.identity import DuplicateNotice, PresenceQuery, PresenceReply
from weaveipam.core.protocol.values import Endpoint

QUERIES_MAX = 64
"""The most queries that await a reply. Beyond that, the oldest query is dropped."""
BLOCK_S = 12.0
"""Seconds for which a daemon does not serve clients after a member has reported a duplicate."""
QUERY_INTERVAL_S = 1.0
"""The minimum seconds between two queries to an endpoint that appears to have this daemon's identity."""
REPORT_INTERVAL_S = 60.0
"""The minimum seconds between two reports of a duplicate, so that packets cannot flood the log."""


ANY_QUERY = 0
"""The ID of a `PresenceQuery` for which any reply will do."""


class DuplicateIdentity:
    """
    Detects duplicates of this process, and helps other members to detect theirs.

    Args:
        members: The membership table.
        rng: Generates the IDs of this process and of its queries.
    """

    def __init__(self, members: Members, rng: Random) -> None:
        self._members = members
        self._rng = rng
        self.process = rng.getrandbits(64)
        """The random ID of this process."""
        self.serving = True
        """Whether this process serves clients, or other members must assume that it does."""
        self.why = ""
        """Why this process is not serving: a description of the last duplicate, with advice."""
        self._blocked_until: dict[Peer, float] = {}
        """For each member that has reported a duplicate, the time at which its report expires."""
        self.may_be_duplicate = False
        """
        Whether a reported duplicate has this daemon's identity or a newer one.

        It is reset when a member lets this daemon in.
        """
        self._queries: dict[int, tuple[Header, int, bool]] = {}
        """
        The queries that await a reply, by ID.

        Each value describes the process to notify of the reply: its header, its ID, and whether it is
        serving.
        """
        self._own_query = -1
        self._queried_at = -math.inf
        self._reported_at = -math.inf

    # The role of a member that sees one name at two endpoints

    def holder(self, header: Header) -> Member | None:
        """Returns the live or suspect member that has the sender's name at another endpoint, or None."""
        return self.holder_of(header.sender.name, header.endpoint)

    def holder_of(self, name: str, endpoint: Endpoint) -> Member | None:
        """Returns the live or suspect member that has `name` at another endpoint, or None."""
        member = self._members.get(name)
        is_elsewhere = member is not None and member.present and member.endpoint != endpoint
        return member if is_elsewhere else None

    def refuse(self, header: Header, holder: Member, process: int, *, serves: bool) -> list[SendMessage]:
        """Rejects a process whose name `holder` is using, and checks whether `holder` is still running."""
        query = self._rng.getrandbits(63)
        self._queries[query] = (header, process, serves)
        if len(self._queries) > QUERIES_MAX:
            del self._queries[next(iter(self._queries))]
        notice = DuplicateNotice(process, holder.peer, holder.endpoint)
        return [SendMessage(header.endpoint, notice), SendMessage(holder.endpoint, PresenceQuery(query))]

    # The role of a process that may be a duplicate

    def query_endpoint(self, endpoint: Endpoint, now: float) -> list[SendMessage]:
        """Asks whether another process with this identity is running at `endpoint`. This is rate-limited."""
        if now < self._queried_at + QUERY_INTERVAL_S:
            return []
        self._queried_at = now
        self._own_query = self._rng.getrandbits(63)
        return [SendMessage(endpoint, PresenceQuery(self._own_query))]

    @property
    def refused_until(self) -> float:
        """
        The time until which this daemon must not serve clients, in seconds on the monotonic clock.

        It is infinity if the daemon must wait until a member lets it in.
        """
        return math.inf if self.may_be_duplicate else max(self._blocked_until.values(), default=-math.inf)

    def note_admission(self, header: Header) -> None:
        """Records that a member has replied to a `Sync` or `WitnessRequest`, and so knows no duplicate."""
        self._blocked_until.pop(header.sender, None)
        self.may_be_duplicate = False

    def receive(
        self, header: Header, message: PresenceQuery | PresenceReply | DuplicateNotice, now: float
    ) -> list[Step]:
        """Handles a duplicate detection message. Its sender may have this daemon's own identity."""
        match message:
            case PresenceQuery():
                return [
                    SendMessage(header.endpoint, PresenceReply(message.query, self.process, self.serving))
                ]
            case PresenceReply():
                return self._receive_reply(header, message, now)
            case DuplicateNotice():
                return self._receive_notice(header, message, now) if message.process == self.process else []

    def _receive_reply(self, header: Header, reply: PresenceReply, now: float) -> list[Step]:
        me = self._members.me
        if reply.query == self._own_query and header.sender == me.peer and reply.process != self.process:
            if not self.serving and not reply.serves:
                return self._wait_for_operator(header.endpoint, now)
            return self._handle_proof(header.endpoint, now, serves=reply.serves)
        pending = self._queries.pop(reply.query, None)
        if pending is None or header.sender.name != pending[0].sender.name:
            return []  # the query is unknown, or another daemon now uses the endpoint
        asker, process, serves = pending
        to_asker = DuplicateNotice(process, header.sender, header.endpoint, proved=True, serves=reply.serves)
        steps: list[Step] = [SendMessage(asker.endpoint, to_asker)]
        if reply.serves:
            to_holder = DuplicateNotice(
                reply.process, asker.sender, asker.endpoint, proved=True, serves=serves
            )
            steps.append(SendMessage(header.endpoint, to_holder))
        return steps

    def _receive_notice(self, header: Header, notice: DuplicateNotice, now: float) -> list[Step]:
        me = self._members.me.peer
        if notice.identity == me and notice.proved:
            return self._handle_proof(notice.endpoint, now, serves=notice.serves)
        if self.serving:
            detail = f"{notice.identity} has the same name. Give it another --name"
            return self._report("name-in-use", notice.endpoint, detail, now) if notice.proved else []
        self._blocked_until[header.sender] = now + BLOCK_S
        self.may_be_duplicate = self.may_be_duplicate or notice.identity >= me
        if notice.identity == me:
            self.why = (
                f"members see this daemon at {notice.endpoint}, and admit it here once that endpoint stops "
                "responding. If these members have stopped too, restart this daemon"
            )
            return []
        self.why = (
            f"the name {me.name} is in use by {notice.identity} at {notice.endpoint}. "
            "Give this daemon another --name and its own --data-dir"
        )
        return self._report("name-in-use", notice.endpoint, self.why, now) if notice.proved else []

    def _wait_for_operator(self, endpoint: Endpoint, now: float) -> list[Step]:
        """Makes this process wait, because neither duplicate is serving or known to be the original."""
        self._blocked_until[self._members.me.peer] = now + BLOCK_S
        self.why = (
            f"the daemon at {endpoint} runs with a copy of this disk, so neither of them serves clients. "
            "Stop one, and give it another --name and its own --data-dir"
        )
        return self._report("clone", endpoint, self.why, now)

    def _handle_proof(self, endpoint: Endpoint, now: float, *, serves: bool) -> list[Step]:
        """Handles the proof that another process with this identity is running at `endpoint`."""
        if not self.serving:
            return [TakeNewIdentity(f"the daemon at {endpoint} runs with a copy of this disk")]
        if serves:
            return [
                TakeNewIdentity(
                    f"the disk was copied, and the daemon at {endpoint} has allocated the same addresses"
                )
            ]
        detail = "its disk is a copy of this daemon's. Give it another --name and its own --data-dir"
        return self._report("clone", endpoint, detail, now)

    def _report(self, event: str, endpoint: Endpoint, detail: str, now: float) -> list[Step]:
        if now < self._reported_at + REPORT_INTERVAL_S:
            return []
        self._reported_at = now
        return [Report.error(event, mine=str(self._members.me.peer), endpoint=str(endpoint), detail=detail)]
