"""
Detects that the disk of a daemon went back in time, such as after a snapshot was restored.

Lost statements about owners come back by gossip.  Lost allocations do not, as only the daemon itself knows
them. So each daemon has a *mark*: a number that it raises after a record with `raises_mark`, at most once in
`rollback_mark_s`.  It writes the mark to disk, and sends it to `WITNESSES` members, which store it. After a
restart, the daemon asks them.  If a witness knows a higher mark than its disk has, the daemon takes a new
identity, as addresses that seem to be free may be in use.

- There is no false alarm: a mark is on disk before it is sent.
- A daemon with an old disk that serves alone raises its mark above the lost one.  So each message also has
  the last *proven* mark, which was raised while witnesses confirmed the disk.
- Not detected: allocations of the last `rollback_mark_s` before the daemon ended, and all others while no
  witness can be reached.

An elector must also not forget its votes, and a witness that was away confirms an old disk too. So an elector
raises its mark at once when it has accepted a proposal, and sends its marks to all other electors as well.
After a restart it takes no part in decisions until those that have answered are a majority without it: each
majority that has counted its vote then has a member among them. It waits for them for `sync_wait` at most,
or until they are being removed.

Witnesses are chosen by rendezvous hashing (Thaler and Ravishankar, 1998).  So after a restart the daemon asks
the same ones, and a member that comes or goes changes at most one of them.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from functools import lru_cache, partial
from hashlib import blake2b
from heapq import nlargest

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.protocol.effects import Durability, Persist, Report, SendMessage, Step, TakeNewIdentity
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.identity import WitnessReply, WitnessRequest
from weaveipam.core.protocol.records import RecordKey, RollbackMark
from weaveipam.core.rules import RULES
from weaveipam.core.state.membership_view import MembershipView, MemberView, as_identity
from weaveipam.core.state.readiness import Readiness
from weaveipam.core.state.settings import AllocationSettings

WITNESSES = 3
"""Members that store the mark of a daemon.  Two of them may be lost at once."""
WITNESSES_ASKED = 2 * WITNESSES
"""Members to ask after a restart, as some witnesses may have been away when the mark was sent."""
NOTED_MAX = 20_000
"""Daemons whose marks are stored."""
REPEAT_S = 5.0
"""Seconds until a mark is sent again to a witness that does not answer."""
LOOK_S = 10.0
"""Seconds between two checks whether the witnesses are still the same."""


class RollbackWitness:
    """The mark of this daemon, and those for which it is a witness."""

    def __init__(
        self,
        me: Peer,
        settings: AllocationSettings,
        membership: MembershipView,
        process: int,
        readiness: Readiness | None = None,
    ) -> None:
        self._me = me
        self._readiness = readiness or Readiness()
        self._state: AcceptorState | None = None
        self._electors: frozenset[Peer] = frozenset()
        """All electors, if this daemon is one of them."""
        self.doubt_until = -math.inf
        """Until when the disk may lack votes, unless enough electors confirm it."""
        self._settings = settings
        self._membership = membership
        self._process = process
        """The number of this process, as in `DuplicateIdentity`."""
        self._mark = 0
        self._proven = 0
        """The last mark that was raised while members confirmed this disk."""
        self._began = 0
        """The mark on disk when this process started."""
        self.confirmed = True
        """
        Whether a member has confirmed that mark to this process, if there was one.

        After a power failure, the first members that are back may not know it.
        """
        self._weight = lru_cache(NOTED_MAX)(partial(_weight, me.name))
        """The weight of a member, by name.  It is cached, as a start needs all of them several times."""
        self._noted: dict[str, RollbackMark] = {}
        self._knows: dict[Peer, int] = {}
        """The mark that each member has confirmed to this process."""
        self._asked: dict[str, tuple[int, int | None]] = {}
        """For each name the process that sent its mark last, and the mark that was stored before."""
        self._due_at = math.inf
        """When to raise the mark."""
        self._tell_at = math.inf
        """When to check whether all witnesses know the mark.  It is not in `wake_at`: daemons wake often."""

    @property
    def mark(self) -> int:
        """The current mark."""
        return self._mark

    def restore(self, records: Iterable[RollbackMark], now: float) -> None:
        """Load the marks from the records of the store."""
        self._noted = {record.peer.name: record for record in records}
        mine = self._noted.pop(self._me.name, None)
        self.confirmed = mine is None or mine.peer != self._me  # there is nothing to confirm
        if mine is not None and mine.peer == self._me:
            self._mark, self._began, self._proven = mine.mark, mine.mark, mine.proven
        self._tell_at = now + REPEAT_S
        self.doubt_until = now + self._settings.sync_wait_s
        self._review()

    def identity_keys(self) -> tuple[RecordKey, ...]:
        """The key of the record to delete when this daemon takes a new identity."""
        return (RollbackMark(self._me, 0).record_key,) if self._mark else ()

    # Votes

    def follow(self, state: AcceptorState, now: float) -> None:
        """Take the acceptor's state. After a vote, an elector raises its mark at once."""
        before, self._state = self._state, state
        if before is not None and (state is before or state == before):
            return
        self._electors = state.electors if self._me in state.electors else frozenset()
        if before is not None and state.vote is not None and state.vote != before.vote:
            self.doubt_until = -math.inf  # it has voted as no elector, or was in no doubt
            self._due_at = now if self._electors else self._due_at
        self._review()
        if self._readiness.may_lack_votes:
            self._tell_at = min(self._tell_at, now + self._settings.inquiry_s)

    @property
    def unheard(self) -> frozenset[Peer]:
        """The electors for which this daemon waits before it votes; empty if it waits for none."""
        return self._electors.difference(self._knows, (self._me,)) if self._is_in_doubt else frozenset()

    def write_off(self, gone: Iterable[Peer]) -> None:
        """End the wait for electors if all that it waits for are being removed: they never answer."""
        if self._is_in_doubt and not self.unheard.difference(gone):
            self.doubt_until = -math.inf
            self._review()

    @property
    def _is_in_doubt(self) -> bool:
        return self.doubt_until > -math.inf and bool(self._electors)

    def _review(self) -> None:
        awaited = self.unheard.difference(() if self._state is None else self._state.fenced)
        if self._is_in_doubt and (not awaited or RULES.is_majority(self._electors, self._knows)):
            self.doubt_until = -math.inf
        self._readiness.may_lack_votes = self._is_in_doubt

    # The mark of this daemon

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: when `wake` has something to do."""
        return min(self._due_at, self.doubt_until) if self.doubt_until > -math.inf else self._due_at

    def raise_soon(self, now: float) -> None:
        """Raise the mark within `rollback_mark_s`, as others rely on a new record."""
        self._due_at = min(self._due_at, now + self._settings.rollback_mark_s)

    def wake(self, now: float) -> list[Step]:
        """Raise the mark if it is time, and send it to the witnesses that have not confirmed it."""
        steps: list[Step] = []
        if -math.inf < self.doubt_until <= now:
            self.doubt_until = -math.inf
            self._review()
        if self._due_at <= now:
            self._due_at = math.inf
            proven = self.confirmed and bool(self._knows) and (self._proven == self._mark or self.known)
            self._mark += 1
            self._proven = self._mark if proven and not self._is_in_doubt else self._proven
            steps.append(Persist((RollbackMark(self._me, self._mark, self._proven),), (), Durability.HOST))
            self._tell_at = now
        if self._tell_at <= now:
            requests = self.ask()
            repeat_s = self._settings.inquiry_s if self._is_in_doubt else REPEAT_S
            self._tell_at = now + (repeat_s if requests else LOOK_S)
            steps += requests
        return steps

    def ask(self, count: int = WITNESSES) -> list[SendMessage]:
        """Send the mark to the first `count` witnesses and the other electors, unless they know it."""
        electors = (as_identity(elector, self._membership) for elector in sorted(self._electors - {self._me}))
        present = (elector for elector in electors if elector is not None and elector.present)
        asked = {witness.peer: witness for witness in (*self._witnesses(count), *present)}
        unaware = (witness for peer, witness in asked.items() if self._knows.get(peer) != self._mark)
        return [
            SendMessage(
                neighbour.endpoint,
                WitnessRequest(self._mark, self._proven, self._process, neighbour.peer.name),
            )
            for neighbour in unaware
        ]

    @property
    def known(self) -> bool:
        """Whether all witnesses that were asked have confirmed the mark."""
        count = sum(mark == self._mark for mark in self._knows.values())
        if count < min(WITNESSES_ASKED, len(self._membership.alive())):
            return False  # a quick answer, as this runs for each packet after a start
        return all(
            self._knows.get(witness.peer) == self._mark for witness in self._witnesses(WITNESSES_ASKED)
        )

    @property
    def partly_known(self) -> bool:
        """Whether any member has answered, a witness or not."""
        return bool(self._knows)

    def receive_reply(self, header: Header, reply: WitnessReply, *, serving: bool) -> list[TakeNewIdentity]:
        """
        Handle the mark that a witness has stored. Returns `TakeNewIdentity` if this disk is outdated.

        If it knows a later identity, that matters only until this daemon serves.  Otherwise two daemons with
        the same name would replace each other for ever.
        """
        if reply.identity.name == self._me.name and reply.identity > self._me and not serving:
            return [
                TakeNewIdentity(
                    f"members know a later identity of this daemon, {reply.identity}", reply.identity
                )
            ]
        if reply.identity != self._me:
            return []
        lost = reply.before is not None and reply.before > self._began
        if lost or reply.mark > self._mark or reply.proven > self._proven:
            why = "members know of later allocations than its own store, so its disk went back in time"
            return [TakeNewIdentity(why)]
        self.confirmed = self.confirmed or reply.before == self._began
        self._knows[header.sender] = reply.mark
        self._review()
        return []

    def _witnesses(self, count: int) -> list[MemberView]:
        return nlargest(count, self._membership.alive(), key=lambda member: self._weight(member.peer.name))

    # As a witness

    def receive_mark(self, header: Header, request: WitnessRequest) -> list[Persist | Report | SendMessage]:
        """Store the mark of a member if it is new, and answer with the stored one."""
        peer = header.sender
        stored = self._noted.get(peer.name)
        if request.witness != self._me.name or (stored is not None and stored.peer > peer):
            return []  # it is for another member, or from an earlier identity
        if stored is None and len(self._noted) >= NOTED_MAX:
            return [Report.warning("marks-full", peer=str(peer))]
        known = RollbackMark(peer, 0, 0, request.process)
        if stored is not None and stored.peer == peer:
            known = stored
        if request.mark < known.mark:  # late, or of a disk that went back
            return [
                SendMessage(header.endpoint, WitnessReply(peer, known.mark, request.process, known.proven))
            ]
        if self._asked.get(peer.name, (0, None))[0] != request.process:
            self._asked[peer.name] = request.process, None if known.process == request.process else known.mark
        _, before = self._asked[peer.name]
        noted = RollbackMark(peer, request.mark, max(known.proven, request.proven), request.process)
        response = SendMessage(
            header.endpoint, WitnessReply(peer, noted.mark, request.process, noted.proven, before)
        )
        if noted == stored:
            return [response]
        self._noted[peer.name] = noted
        # It may be lost with the host, as two other members have it.
        return [Persist((noted,), (), Durability.PROCESS), response]


def _weight(me: str, name: str) -> bytes:
    # Names hold no zero bytes, and if they did, any order will do.
    return blake2b(f"{me}\0{name}".encode(), digest_size=8).digest()
