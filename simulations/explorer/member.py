"""
The model checker's representation of one cluster member, and of the messages between members.

Both are immutable. A step, which `shell.Shell` executes, returns a new member state and the messages that the
member sends. A member's *ring* maps addresses to owners, and consists of *runs* of contiguous addresses.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from hashlib import blake2b
from typing import TypeAlias

from ring.address import Family
from ring.ring import Peer, Ring, Run
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.decisions.ballot import Proposal
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.names import NameReply, NameRequest
from weaveipam.core.protocol.messages.transfer import Grant, GrantAck
from weaveipam.core.protocol.messages.voting import (
    Accept,
    Accepted,
    AdmissionRequest,
    AdmissionVote,
    ConfigShare,
    Decided,
    Declined,
    Prepare,
    Promise,
    RemovalNotice,
)
from weaveipam.core.protocol.values import Pool, RingId, RingRuns
from weaveipam.core.state.name_store import NameList
from weaveipam.core.state.pools import Pools

RING = RingId("default", Family.V4)
"""The only ring in the model."""
POOL = "pool"
"""The name of the only pool in the model. A decision can delete the pool and create it again."""

Content: TypeAlias = (
    Accept
    | Accepted
    | ConfigShare
    | RemovalNotice
    | Decided
    | Declined
    | AdmissionRequest
    | AdmissionVote
    | Grant
    | GrantAck
    | NameReply
    | NameRequest
    | Ownership
    | Prepare
    | Promise
)


@dataclass(frozen=True, slots=True)
class SentMessage:
    """A message that has been sent. It may arrive late, several times, or never."""

    sender: Peer
    to: Peer | None
    """The receiver, or None for a gossiped message, which any member can receive."""
    content: Content


@dataclass(frozen=True, slots=True)
class Member:
    """The immutable state of one daemon identity."""

    acceptor: AcceptorState
    ring: Ring
    alive: bool = True
    """False once the member has crashed."""
    is_notified: bool = False
    """Whether the member has learned of its own removal."""
    stopped: bool = False
    """Whether the member has stopped because it was removed."""
    proposal: Proposal | None = None
    """The ballot that the member is leading as a proposer, if any."""
    admitted_by: frozenset[Peer] = frozenset()
    """The electors that have voted to admit the member, while it is still waiting for a quorum."""
    used: frozenset[int] = frozenset()
    """The addresses that the member's clients use."""
    unconfirmed: frozenset[tuple[Peer, Grant]] = frozenset()
    """The member's unacknowledged grants of addresses that are in use, each with its receiver."""
    names: NameList = NameList()  # noqa: RUF009 - a tuple
    """The name records and tombstones that the member stores as an elector."""
    stored_by: frozenset[tuple[int, Peer]] = frozenset()
    """The electors' confirmations of the member's name requests, as (request number, elector)."""
    failed_assertion: str = ""
    """The message of the assertion that has failed in the daemon's code, or an empty string."""

    @property
    def me(self) -> Peer:
        """The member's identity."""
        return self.acceptor.me

    @property
    def is_running(self) -> bool:
        """Whether the member is running, and so can take steps."""
        return self.alive and not self.stopped and not self.failed_assertion

    def owned(self) -> Iterator[int]:
        """Yields the addresses that the member owns according to its own ring, unless it is not running."""
        if self.is_running:
            for run in self.ring.owned_by(self.me):
                yield from range(run.start, run.stop)

    def withholds(self, address: int) -> bool:
        """Returns whether the member must not allocate an address, because a pool change may remove it."""
        return any(address in addresses for span in self.acceptor.withheld for addresses in span.ranges)

    def excludes(self, address: int) -> bool:
        """Returns whether an address is excluded from the pool, as far as the member knows."""
        parts = (part for pool in self.acceptor.pools for part in pool.ranges)
        return any(address in addresses for part in parts for addresses in part.excluded)

    @property
    def in_use(self) -> frozenset[int]:
        """The addresses that are in use at this member, or in its unacknowledged grants."""
        return self.used.union(run.start for _, grant in self.unconfirmed for run in grant.runs)


@lru_cache(maxsize=1 << 10)
def pool_index(pools: tuple[Pool, ...]) -> Pools:
    """Returns the daemon's index over the given pools."""
    return Pools(pools, 0.0)


Step: TypeAlias = tuple[Member, tuple[SentMessage, ...]]
"""The next state of a member, and the messages that it sends."""


@lru_cache(maxsize=1 << 16)
def digest(ring_runs: RingRuns) -> int:
    """Returns a digest of a part of a ring, which is the sum of the 64-bit hashes of its runs."""
    return sum(
        int.from_bytes(blake2b(repr(run).encode(), digest_size=8).digest(), "big") for run in ring_runs.runs
    )


def ownership_messages(me: Peer, runs: Iterable[Run]) -> tuple[SentMessage, ...]:
    """
    Returns the gossip messages that announce the owners of some runs.

    Each address gets its own message, so that any subset of them can be lost.
    """
    single = (run.clipped(address, address + 1) for run in runs for address in range(run.start, run.stop))
    return tuple(SentMessage(me, None, Ownership(RING, (run,))) for run in single)
