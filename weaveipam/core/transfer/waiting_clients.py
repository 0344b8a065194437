"""
The allocation requests that cannot be served yet, usually for lack of local addresses.

While such a request waits, the daemon searches other daemons for addresses that match the request's *query*
(see `search`).
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass, field

from ring.ring import Peer
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.transfer.space_query import Search, SpaceQuery


@dataclass(slots=True)
class WaitingClient:
    """A client's allocation request that is waiting, and what it has learned so far."""

    request_id: int
    request: Allocate
    deadline: float
    """When the request times out and is rejected, in seconds on the monotonic clock."""
    query: SpaceQuery | None = None
    """
    The addresses that the request is waiting for, or None if it waits for something else, such as startup.
    """
    failed: dict[SpaceQuery, Search] = field(default_factory=dict)
    """The searches that failed while the request was waiting, by query."""
    lowest: dict[SpaceQuery, int] = field(default_factory=dict)
    """For each query in a sequential pool, an address below which no reachable owner had a free one."""
    asked: set[tuple[Peer, int]] = field(default_factory=set)
    """
    The owner and number of each request that was sent to an owner while this client was waiting.

    Only the responses to those requests apply to this client, because the response to an earlier request may
    predate a release.
    """
    unconfirmed: bool = False
    """
    Whether the request is waiting for confirmation from the electors, or from the owner of its address.
    """
    why_not_from_reserve: str = ""
    """Why the boot reserve cannot serve the request, if it is waiting until the disk is confirmed."""
    late: bool = False
    """Whether to use any local address, because there is no time left to ask other daemons."""


class WaitingClients:
    """The waiting requests by request ID. They are retried in the order of their arrival."""

    def __init__(self) -> None:
        self.needs_name_pool = False
        """
        Whether a waiting request uses a sticky name, but its network has no pool for names yet.

        `NamePools`, which creates such pools, resets this flag.
        """
        self._waiting: dict[int, WaitingClient] = {}

    def __len__(self) -> int:
        return len(self._waiting)

    def __iter__(self) -> Iterator[WaitingClient]:
        return iter(list(self._waiting.values()))

    def __contains__(self, waiting: WaitingClient) -> bool:
        return self._waiting.get(waiting.request_id) is waiting

    @property
    def wake_at(self) -> float:
        """The earliest deadline, in seconds on the monotonic clock."""
        return min([waiting.deadline for waiting in self._waiting.values()]) if self._waiting else math.inf

    def add(self, waiting: WaitingClient) -> None:
        """Adds a request. A request that is already waiting keeps its place in the queue."""
        self._waiting.setdefault(waiting.request_id, waiting)

    def drop(self, request_id: int) -> WaitingClient | None:
        """Removes and returns a request that was served or cancelled. Returns None if it was not waiting."""
        return self._waiting.pop(request_id, None)

    def of_key(self, network: str, key: str) -> list[WaitingClient]:
        """Returns the waiting requests for a key."""
        return [
            waiting for waiting in self if waiting.request.network == network and waiting.request.key == key
        ]

    def of_query(self, query: SpaceQuery) -> list[WaitingClient]:
        """Returns the requests that are waiting for a query."""
        return [waiting for waiting in self._waiting.values() if waiting.query == query]

    def of_response(self, owner: Peer, request: int) -> list[WaitingClient]:
        """Returns the waiting clients to which an owner's response applies, given its request number."""
        return [waiting for waiting in self._waiting.values() if (owner, request) in waiting.asked]

    def awaits(self, query: SpaceQuery) -> bool:
        """Returns whether any request is waiting for a query."""
        return any(waiting.query == query for waiting in self._waiting.values())
