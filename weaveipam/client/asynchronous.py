"""The client of the daemon on this host, for asyncio. `docs/reference/http.md` describes each request."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Any, cast

from weaveipam.client.async_transport import AsyncTransport
from weaveipam.client.blocking import target_of
from weaveipam.client.documents import Allocation, Document, Listing, Pool, PoolChanges, Run, Status
from weaveipam.client.endpoint import Endpoint
from weaveipam.client.errors import RefusedError
from weaveipam.client.previous_release import with_new_fields
from weaveipam.core.protocol.refusals import Reason


class Daemon:
    """
    Keeps connections to a daemon, and opens new ones after its restart. Create it in the event loop.

    Each request raises `RefusedError` or `UnreachableError`, and a cancelled one ends at the daemon too.
    `wait_s` is how long the daemon may wait for other members; None leaves this to the daemon.
    """

    def __init__(self, socket: str) -> None:
        self._transport = AsyncTransport(Endpoint(socket))

    async def aclose(self) -> None:
        """Closes all connections."""
        await self._transport.aclose()

    # State

    async def status(self) -> Status:
        """The state of the daemon, with all pools."""
        return cast("Status", await self._call("GET", "status"))

    async def require_ready(self) -> None:
        """Raises unless the daemon can allocate."""
        await self.ask("GET", "/readyz")

    async def last_event(self, after: int | None = None, wait_s: float = 0.0) -> int:
        """The id of the daemon's latest event. With `after`, it first waits for a later one."""
        return int((await self._call("GET", "events", after=after, wait_s=wait_s))["last"])

    async def announcements(self) -> Document:
        """The nodes that announce the addresses of Services."""
        return cast("Document", await self._call("GET", "announcements"))

    async def changes(self, after: str | None = None, wait_s: float | None = None) -> Document:
        """The changes of this daemon's allocations after a position, and `last`, the next position."""
        return cast("Document", await self._call("GET", "changes", after=after, wait_s=wait_s))

    async def ring(self, network: str | None = None) -> list[Run]:
        """The owners of addresses, in one network or in all."""
        return cast("list[Run]", await self._call("GET", "ring", network=network))

    # Members

    async def members(self) -> list[Document]:
        """All members that the daemon knows, including removed ones."""
        return cast("list[Document]", await self._call("GET", "members"))

    async def decisions(self) -> Document:
        """The progress of removals and of changes of pools: a roll call, always with `needs_survivors`."""
        return with_new_fields(await self._call("GET", "decisions"))

    async def remove_members(self, names: Sequence[str]) -> Document:
        """Begins or repeats the removal of at least one identity, and returns `decisions`."""
        return with_new_fields(
            await self._call("POST", "peers", names[0], "remove", body={"also": names[1:]})
        )

    async def replace_electors(self, names: Sequence[str]) -> None:
        """Chooses other electors than these members."""
        await self._call("POST", "electors", "replace", body={"names": names})

    # Allocations

    async def allocate(self, request: Document, wait_s: float | None = None) -> Allocation:
        """Allocates addresses, or returns those that the key of the request has already."""
        return cast("Allocation", await self._call("POST", "allocations", body=request, wait_s=wait_s))

    async def release(
        self, key: str, network: str, node: str = "", wait_s: float | None = None
    ) -> list[Document]:
        """Releases a key at a member, by default at this daemon. Returns the members that did not answer."""
        answer = await self.release_by(key, wait_s if node else None, network=network, node=node or None)
        return list(answer.get("unanswered", ()))

    async def release_by(self, key: str = "", wait_s: float | None = None, **query: str | None) -> Document:
        """As `release`, with the whole answer. `query` has `network`, `node`, or `address` for no key."""
        path = ("cluster", "allocations") if query.get("node") else ("allocations",)
        return cast(
            "Document", await self._call("DELETE", *path, *filter(None, [key]), wait_s=wait_s, **query)
        )

    async def allocations(self, wait_s: float | None = None, **filters: str | None) -> Listing:
        """The allocations of all members. The filters are `pool`, `network`, `label`, `node` and `range`."""
        return cast("Listing", await self._call("GET", "cluster", "allocations", wait_s=wait_s, **filters))

    async def stream_allocations(self, pool: str | None) -> AsyncIterator[tuple[str, Document]]:
        """
        Yields the entries of the lists of `allocations`, each with the name of its list.

        They are yielded while the answer arrives, so it can be larger than the memory.
        """
        async for entry in self._transport.entries(target_of("cluster", "allocations", pool=pool)):
            yield entry

    async def lookup(
        self, subject: str, network: str | None = None, wait_s: float | None = None, *, cluster: bool = False
    ) -> Document:
        """The allocation, owner and pool of an address or key. `cluster` adds `found` and `unanswered`."""
        path = ("cluster", "lookup") if cluster else ("lookup",)
        return cast("Document", await self._call("GET", *path, subject, network=network, wait_s=wait_s))

    async def find(self, subject: str, wait_s: float | None = None) -> Listing:
        """The allocations of an address, a key or `NAMESPACE/POD`, at all members."""
        answer = await self.lookup(subject, wait_s=wait_s, cluster=True)
        return {"allocations": answer["found"], "unanswered": answer["unanswered"]}

    async def owner(self, address: str, network: str) -> str | None:
        """The name of the member that owns an address; None if no member does yet."""
        return cast("str | None", (await self.lookup(address, network))["owner"])

    # Pools and networks

    async def pools(self) -> list[Pool]:
        """All pools."""
        return cast("list[Pool]", await self._call("GET", "pools"))

    async def pool_changes(self, after: str | None = None) -> PoolChanges:
        """The changes after `last` of an earlier answer, or after `ALL_POOLS`. None: only the state."""
        try:
            return cast("PoolChanges", await self._call("GET", "changes", "pools", after=after))
        except RefusedError as error:
            if error.reason != Reason.NOT_FOUND:  # an earlier release lacks the route
                raise
        return cast("PoolChanges", {**await self.status(), "deleted": [], "complete": True, "last": ""})

    async def usage(self, wait_s: float | None = None) -> Document:
        """The counts of addresses in the whole cluster: `pools`, one for each family, and `unanswered`."""
        return cast("Document", await self._call("GET", "cluster", "pools", wait_s=wait_s))

    async def create_pool(self, table: Document, wait_s: float | None = None) -> Pool:
        """Creates a pool from the keys of the configuration."""
        return cast("Pool", (await self._call("POST", "pools", body=table, wait_s=wait_s))["pool"])

    async def replace_pool(self, name: str, table: Document, wait_s: float | None = None) -> Pool:
        """Replaces all settings of a pool."""
        return cast("Pool", (await self._call("PUT", "pools", name, body=table, wait_s=wait_s))["pool"])

    async def patch_pool(self, name: str, change: Document, wait_s: float | None = None) -> Pool:
        """Changes some settings of a pool. None returns a setting to its default."""
        return cast("Pool", (await self._call("PATCH", "pools", name, body=change, wait_s=wait_s))["pool"])

    async def delete_pool(self, name: str, wait_s: float | None = None) -> None:
        """Deletes a pool that is not in use."""
        await self._call("DELETE", "pools", name, wait_s=wait_s)

    async def create_network(self, name: str, wait_s: float | None = None) -> None:
        """Creates a network, unless it exists."""
        await self._call("POST", "networks", body={"name": name}, wait_s=wait_s)

    async def delete_network(self, name: str) -> None:
        """Deletes a network that has no pools."""
        await self._call("DELETE", "networks", name)

    async def _call(
        self, method: str, *path: str, body: object = None, wait_s: float | None = None, **query: object
    ) -> Any:
        waits_s = wait_s if wait_s and wait_s > 0 else 0.0  # the daemon refuses other values
        return await self.ask(method, target_of(*path, wait_s=wait_s, **query), body, waits_s=waits_s)

    async def ask(self, method: str, target: str, body: object = None, *, waits_s: float = 0.0) -> Any:
        """
        Sends a request that can be repeated, and returns the decoded answer.

        Args:
            method: Of HTTP.
            target: Path and query, quoted.
            body: Sent as JSON, unless it is None.
            waits_s: How long the daemon may wait before it answers, in addition to `TIMEOUT_S`.
        """
        return await self._transport.ask(method, target, body, waits_s)
