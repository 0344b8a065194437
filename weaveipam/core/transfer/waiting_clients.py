"""Allocation requests of clients that wait for addresses, in the order in which they came."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass, field

from ring.ring import Peer
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.transfer.space_query import Search, SpaceQuery


@dataclass(slots=True)
class WaitingClient:
    """A client's request that waits."""

    request_id: int
    request: Allocate
    deadline: float
    """Seconds on the monotonic clock: when the request is refused."""
    query: SpaceQuery | None = None
    """The addresses that it waits for. None: this daemon does not serve requests yet."""
    failed: dict[SpaceQuery, Search] = field(default_factory=dict)
    """Searches that failed while the request waited."""
    lowest: dict[SpaceQuery, int] = field(default_factory=dict)
    """For sequential pools: by query, an address below which no reachable owner had a free one."""
    asked: set[tuple[Peer, int]] = field(default_factory=set)
    """
    The requests that were sent to owners while it waited, by owner and number.

    Only their answers apply to this client. The answer to an earlier request may be from before a release.
    """
    unconfirmed: bool = False
    """Whether it waits for the owner of an address that the key has already."""
    late: bool = False
    """Whether to use any address that is here, because there is no time left to ask others."""


class WaitingClients:
    """The waiting requests by number. The first that came is tried first."""

    def __init__(self) -> None:
        self.needs_name_pool = False
        """Whether a request has begun to wait for a pool for names, and `NamePools` has not noticed yet."""
        self._waiting: dict[int, WaitingClient] = {}

    def __len__(self) -> int:
        return len(self._waiting)

    def __iter__(self) -> Iterator[WaitingClient]:
        return iter(list(self._waiting.values()))

    def __contains__(self, waiting: WaitingClient) -> bool:
        return self._waiting.get(waiting.request_id) is waiting

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: the earliest deadline."""
        return min([waiting.deadline for waiting in self._waiting.values()]) if self._waiting else math.inf

    def add(self, waiting: WaitingClient) -> None:
        """Add a request. One that waits already keeps its place."""
        self._waiting.setdefault(waiting.request_id, waiting)

    def drop(self, request_id: int) -> WaitingClient | None:
        """Remove a request that is answered or cancelled, and return it."""
        return self._waiting.pop(request_id, None)

    def of_key(self, network: str, key: str) -> list[WaitingClient]:
        """The waiting requests of a key."""
        return [
            waiting for waiting in self if waiting.request.network == network and waiting.request.key == key
        ]

    def of_query(self, query: SpaceQuery) -> list[WaitingClient]:
        """The requests that wait for a query."""
        return [waiting for waiting in self._waiting.values() if waiting.query == query]

    def of_answer(self, owner: Peer, request: int) -> list[WaitingClient]:
        """The requests to which an answer of an owner applies, by the number of the request to it."""
        return [waiting for waiting in self._waiting.values() if (owner, request) in waiting.asked]

    def awaits(self, query: SpaceQuery) -> bool:
        """Whether a request waits for a query."""
        return any(waiting.query == query for waiting in self._waiting.values())
