"""
Assembles an aligned block from the pieces of several owners, when no single owner has a whole one free.

For example, a client requests a /26, and the only free one is half owned by node A and half by node B. The
daemon first *surveys* the owners of some candidate blocks, which means that it asks which of their pieces are
free. It then requests the pieces of the best candidate one by one. Nothing is reserved in between. If an
owner has used its piece in the meantime, the daemon keeps the other pieces as free addresses, and
defragmentation merges them later.

If two daemons compete for the same block, the one whose name sorts first wins, because it grants none of its
pieces to the other; see `PoolSpace.collecting`.
"""

from __future__ import annotations

from collections.abc import Container
from enum import Enum, auto

from ring.address import Range, format_range
from ring.ring import Peer
from weaveipam.core.protocol.effects import Report, Step
from weaveipam.core.protocol.messages.transfer import (
    PIECES_MAX,
    Grant,
    PieceAvailability,
    PieceSurvey,
    RefusalReason,
)
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.transfer.block_candidates import BlockPiece, Candidate, candidates
from weaveipam.core.transfer.peer_requests import PeerRequest, PeerRequests, PeerResponse, Requester
from weaveipam.core.transfer.space_query import Search

BATCH_PIECES = 128
"""The number of pieces to survey in one batch. A candidate block is never split across batches."""


class AssemblyOutcome(Enum):
    """How an assembly ended."""

    FOUND = auto()
    """This daemon owns a whole block."""
    NONE_FREE = auto()
    """No candidate is completely free."""
    RETRY = auto()
    """The ring has changed, or an owner did not grant its piece. Another attempt may succeed."""


class Assembly:
    """One attempt to assemble a block. It runs until `outcome` is set."""

    def __init__(
        self,
        requester: Requester,
        search: Search,
        requests: PeerRequests,
        local: LocalState,
        reachable: Container[Peer],
    ) -> None:
        """
        Finds the candidate blocks. Call `advance` to send the first requests.

        Args:
            requester: Receives the owners' responses, and must pass them to `handle_response`.
            search: The search that found no owner with a whole free block.
            requests: Sends the requests to the owners.
            local: This daemon's state.
            reachable: The reachable members.
        """
        self._requester = requester
        self._search = search
        self._requests = requests
        self._rings = local.rings
        pool_slice = search.query.pool_slice
        self._pool_space = local.pools.spaces[pool_slice]
        self._merge_count = self._rings.merge_counts.get(pool_slice.ring, 0)
        """How often the ring had changed at the start, to detect whether it changes during the assembly."""
        area, space = self._pool_space.assignable, self._pool_space.space
        self._queue = candidates(search.query, self._rings[pool_slice.ring], area, space, local.me, reachable)
        self._batch: list[Candidate] = []
        """The candidates whose owners are currently being surveyed."""
        self._free: set[BlockPiece] = set()
        """The pieces that their owners have reported as free."""
        self._target: Candidate | None = None
        """The candidate whose pieces are being requested, or None while the survey is still in progress."""
        self.outcome: AssemblyOutcome | None = None

    @property
    def is_whole(self) -> bool:
        """Whether this daemon owns the whole target block. The block may already be allocated to a client."""
        ring, target = self._search.query.pool_slice.ring, self._target
        return target is not None and self._rings.owns(ring, target.block)

    def end(self) -> None:
        """Allows this daemon to grant pieces of the block to other daemons again."""
        self._pool_space.collecting = None

    def handle_response(self, request: PeerRequest, response: PeerResponse | None, now: float) -> list[Step]:
        """Handles an owner's response to a survey or to the request for a piece."""
        owner = request.peer
        if isinstance(response, PieceAvailability):
            self._free.update(BlockPiece(addresses, owner) for addresses in response.free)
        elif not isinstance(response, Grant):
            if response is None or response.reason is RefusalReason.NOT_READY:
                self._search.unresponsive.append(owner)
            if self._target is not None:
                why = "did not respond" if response is None else "refused"
                return self._fail(self._target, f"{owner} {why}")
        return self.advance(now)

    def advance(self, now: float) -> list[Step]:
        """Sends the next requests or sets `outcome`. Does nothing while a response is outstanding."""
        while not self._requests.awaits(self._requester, self._search.query):
            if self._target is None:
                self._choose_target()
            if self._target is not None:
                return self._collect(self._target, now)
            if not self._queue:
                has_changed = self._merge_count != self._rings.merge_counts.get(
                    self._search.query.pool_slice.ring, 0
                )
                self.outcome = AssemblyOutcome.RETRY if has_changed else AssemblyOutcome.NONE_FREE
                return []
            if requests := self._survey(now):
                return requests
        return []

    def _choose_target(self) -> None:
        """
        Makes the best completely free candidate of the surveyed batch the target, if there is one.

        The candidate with the most free addresses is also recorded in the search, for the error message if
        the search fails.
        """
        for candidate in self._batch:
            free = [piece.addresses.size for piece in candidate.pieces if piece in self._free]
            count = sum(free) + sum(own.size for own in candidate.own)
            if self._search.best_candidate is None or count > self._search.best_candidate[1]:
                self._search.best_candidate = candidate.block, count
            if self._target is None and len(free) == len(candidate.pieces):
                self._target = candidate
        self._batch = []

    def _survey(self, now: float) -> list[Step]:
        """Asks the owners which pieces of the next batch of candidates are free."""
        query = self._search.query
        pieces: dict[Peer, list[Range]] = {}
        count = 0
        while self._queue and (not count or count + len(self._queue[0].pieces) <= BATCH_PIECES):
            candidate = self._queue.pop(0)
            self._batch.append(candidate)
            count += len(candidate.pieces)
            for piece in candidate.pieces:
                pieces.setdefault(piece.owner, []).append(piece.addresses)
        steps: list[Step] = []
        for owner, ranges in pieces.items():
            for first in range(0, len(ranges), PIECES_MAX):
                batch = tuple(ranges[first : first + PIECES_MAX])
                survey = PieceSurvey(0, query.pool_slice.pool, query.pool_slice.ring, batch)
                steps += self._requests.ask(self._requester, query, owner, survey, now)
        return steps

    def _collect(self, target: Candidate, now: float) -> list[Step]:
        """Requests the next piece, or finishes if this daemon owns the whole block."""
        self._pool_space.collecting = target.block
        requests = self._requests.collect(self._requester, self._search.query, target.block, now)
        if requests is None:
            self.outcome = AssemblyOutcome.FOUND
            text = format_range(self._search.query.pool_slice.ring.family, target.block)
            donors = ",".join(sorted({str(piece.owner) for piece in target.pieces}))
            return [Report.info("block-assembled", range=text, peers=donors)]
        return requests or self._fail(target, "an owner is gone")

    def _fail(self, target: Candidate, why: str) -> list[Step]:
        self.outcome = AssemblyOutcome.RETRY
        text = format_range(self._search.query.pool_slice.ring.family, target.block)
        return [Report.info("block-given-up", range=text, why=why)]
