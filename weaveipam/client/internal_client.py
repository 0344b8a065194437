"""The client of our own processes with asyncio. The daemon's `openapi.json` describes each request."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, cast

from weaveipam.client import operations, responses, watch
from weaveipam.client.async_client import AsyncClient, method_of
from weaveipam.client.async_transport import AsyncTransport
from weaveipam.client.documents import Document
from weaveipam.client.endpoint import Endpoint
from weaveipam.client.operations import Call
from weaveipam.client.results import Allocation, SilentMember, allocation_of, silent_member_of


class Listed(NamedTuple):
    """The allocations of all members that have answered."""

    allocations: list[Allocation]
    unanswered: list[SilentMember]


class InternalClient(AsyncClient):
    """
    `AsyncClient` for a socket or an endpoint, with the requests that are not public.

    It does not wait for a daemon that is away, because the work queues and callers of our processes do.
    `wait_s` is how long the daemon may wait for other members; None leaves this to the daemon.
    """

    def __init__(self, endpoint: Endpoint | str) -> None:
        super().__init__(retry_for=0)
        # Its messages name flags.
        self._transport = AsyncTransport(Endpoint(endpoint) if isinstance(endpoint, str) else endpoint)

    # State

    async def status(self) -> responses.Status:
        """The state of the daemon, with all pools."""
        return cast("responses.Status", await self._call("GET", "status"))

    async def require_ready(self) -> None:
        """Raises unless the daemon can allocate."""
        await self.ask("GET", "/readyz")

    async def last_event(self, after: int | None = None, wait_s: float = 0.0) -> int:
        """The id of the daemon's latest event. With `after`, it first waits for a later one."""
        events: responses.Events = await self._call("GET", "events", after=after, wait_s=wait_s)
        return events["last"]

    async def announcements(self) -> responses.Announcements:
        """The nodes that announce the addresses of Services."""
        return cast("responses.Announcements", await self._call("GET", "announcements"))

    async def changes(
        self, after: str | None = None, wait_s: float | None = None
    ) -> responses.AllocationChanges:
        """The changes of this daemon's allocations after a position, and `last`, the next position."""
        return await self._run(watch.changes(after, wait_s))

    async def ring(self, network: str | None = None) -> list[responses.Run]:
        """The owners of addresses, in one network or in all."""
        return cast("list[responses.Run]", await self._call("GET", "ring", network=network))

    # Members

    async def members(self) -> list[responses.Member]:
        """All members that the daemon knows, including removed ones."""
        return cast("list[responses.Member]", await self._call("GET", "members"))

    async def decisions(self) -> responses.RollCall:
        """The progress of removals and of changes of pools: a roll call."""
        return cast("responses.RollCall", await self._call("GET", "decisions"))

    async def remove_members(self, names: Sequence[str], survivors: Sequence[str] = ()) -> responses.RollCall:
        """
        Begins or repeats the removal of at least one identity, and returns `decisions`.

        `survivors` are the names of all other daemons. They are needed if most electors are removed.
        """
        body = {"also": names[1:], **({"survivors": survivors} if survivors else {})}
        return cast("responses.RollCall", await self._call("POST", "peers", names[0], "remove", body=body))

    async def replace_electors(self, names: Sequence[str]) -> None:
        """Chooses other electors than these members."""
        await self._call("POST", "electors", "replace", body={"names": names})

    # Allocations

    release = method_of(operations.release_at)  # our processes know where their keys are

    async def listing(self, **arguments: Any) -> Listed:
        """All of `allocations` at once. It is no error if members do not answer."""
        response: responses.ClusterAllocations = await self.document(
            operations.allocations(**arguments).request()
        )
        found, silent = (
            map(allocation_of, response["allocations"]),
            map(silent_member_of, response["unanswered"]),
        )
        return Listed([*found], [*silent])

    async def release_by(self, key: str = "", wait_s: float | None = None, **query: str | None) -> Document:
        """As `release`, with the whole answer. `query` has `network`, `node`, or `address` for no key."""
        path = ("cluster", "allocations") if query.get("node") else ("allocations",)
        return cast(
            "Document", await self._call("DELETE", *path, *filter(None, [key]), wait_s=wait_s, **query)
        )

    # Pools

    async def networks(self) -> list[responses.Network]:
        """All networks, with the names of their pools."""
        return cast("list[responses.Network]", await self._call("GET", "networks"))

    async def pool_documents(self) -> list[responses.Pool]:
        """As `pools`, with the blocks and counts of this daemon."""
        return cast("list[responses.Pool]", await self.document(operations.pools()))

    async def usage_document(self, wait_s: float | None = None) -> responses.ClusterPools:
        """As `usage`, with the counts of each member in `pools`, and with `unanswered`."""
        return cast("responses.ClusterPools", await self.document(operations.usage(wait=wait_s)))

    async def pool_changes(self, after: str | None = None) -> responses.PoolChanges:
        """The changes after `last` of an earlier answer, or after `ALL_POOLS`. None: only the state."""
        return cast("responses.PoolChanges", await self._call("GET", "changes", "pools", after=after))

    async def report_netbox(self, details: Mapping[str, str], ttl_s: int) -> None:
        """Replaces the NetBox problems that the daemon's checks list. `details` has a text for each kind."""
        await self._call("PUT", "netbox", "problems", body={"problems": dict(details), "ttl": ttl_s})

    async def report_unserved(self, details: Sequence[str], objects: int) -> None:
        """Replaces the daemon's `object-unserved` findings, and the number of objects that they cover."""
        await self._call("PUT", "controller", "problems", body={"problems": [*details], "objects": objects})

    # Any request

    async def document(self, call: Call[Any]) -> Any:
        """The whole answer to an operation, for callers that pass it on, or need more than the result has."""
        return await self._answer(call)

    async def _answer(self, call: Call[Any]) -> Any:
        return await self.ask(call.method, call.target, call.body, waits_s=call.waits_s)

    async def _call(
        self, method: str, *path: str, body: object = None, wait_s: float | None = None, **query: object
    ) -> Any:
        return await self._answer(operations.call(dict, method, *path, body=body, wait=wait_s, **query))

    async def ask(self, method: str, target: str, body: object = None, *, waits_s: float = 0.0) -> Any:
        """As `Transport.ask`. All requests pass here, except that of `allocations`."""
        return await self._transport.ask(method, target, body, waits_s)
