"""
The asyncio client that weaveipam's own processes, such as the controller, use to call the daemon.

It adds the requests that are not part of the public Python API. The daemon's `openapi.json` documents each
request.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple, TypedDict, Unpack, cast

from weaveipam.client import api, operations, responses, watch
from weaveipam.client.api import Call
from weaveipam.client.async_client import AsyncClient, method_of
from weaveipam.client.async_transport import AsyncTransport
from weaveipam.client.endpoint import Endpoint
from weaveipam.client.errors import InvalidRequestError
from weaveipam.client.results import (
    AddressRange,
    Allocation,
    IPAddress,
    IPNetwork,
    Pool,
    SilentMember,
    allocation_of,
    silent_member_of,
)
from weaveipam.core.protocol.findings import CONCERNED_MAX, Problem


class ListFilters(TypedDict, total=False):
    """The arguments of `operations.allocations` that apply to any address range."""

    pool: str | None
    network: str | None
    label: str | None
    node: str | None
    wait: float | None


class ListArguments(ListFilters, total=False):
    """The filters of a listing, and the address range that it is limited to."""

    within: str | IPAddress | IPNetwork | AddressRange | None


class Listed(NamedTuple):
    """A cluster-wide list of allocations, and the members that are missing because they did not respond."""

    allocations: list[Allocation]
    unanswered: list[SilentMember]


class InternalClient(AsyncClient):
    """
    An `AsyncClient` with additional, non-public requests. It takes an `Endpoint` or a socket path.

    It does not retry while the daemon is unreachable, because its callers and their work queues already do.
    In all methods, `wait_s` is how many seconds the daemon may wait before it responds, usually for other
    members. None selects the daemon's default.
    """

    def __init__(self, endpoint: Endpoint | str) -> None:
        super().__init__(retry_for=0)
        # Replace the transport with one whose error messages refer to CLI flags, not Python arguments.
        self._transport = AsyncTransport(Endpoint(endpoint) if isinstance(endpoint, str) else endpoint)

    # State

    async def status(self) -> responses.Status:
        """Returns the daemon's status, including all pools."""
        return await self._run(api.STATUS)

    async def require_ready(self) -> None:
        """Raises a DaemonError unless the daemon is ready to allocate addresses."""
        await self.ask("GET", "/readyz")

    async def last_event(self, after: int | None = None, wait_s: float = 0.0) -> int:
        """Returns the ID of the daemon's latest event, waiting up to `wait_s` for one newer than `after`."""
        return (await self._run(api.events(after, wait_s)))["last"]

    async def announcements(self) -> responses.Announcements:
        """Returns which node announces each Service address."""
        return await self._run(api.ANNOUNCEMENTS)

    async def changes(
        self, after: str | None = None, wait_s: float | None = None
    ) -> responses.AllocationChanges:
        """Returns the allocation changes after a position in the daemon's change feed (see `watch`)."""
        return await self._run(watch.changes(after, wait_s))

    async def ring(self, network: str | None = None) -> list[responses.Run]:
        """Returns the owner of each address range in one network, or by default in all networks."""
        return await self._run(api.ring(network))

    async def find_pods(self, address: str, namespaces: Iterable[str], wait_s: float) -> list[str]:
        """Returns the `NAMESPACE/NAME` of each pod with an address, if one of them is in `namespaces`."""
        pods = await self._call(
            "GET", "pods", wait_s=wait_s, address=address, namespaces=",".join(namespaces)
        )
        return cast("list[str]", pods)

    # Members

    async def members(self) -> list[responses.Member]:
        """Returns all members that the daemon knows of, including removed ones."""
        return await self._run(api.MEMBERS)

    async def decisions(self) -> responses.RollCall:
        """Returns the progress of the cluster's decisions, such as removals and pool changes."""
        return await self._run(api.DECISIONS)

    async def remove_members(self, names: Sequence[str], survivors: Sequence[str] = ()) -> responses.RollCall:
        """
        Starts or retries the removal of one or more members, and returns the progress of the decision.

        If the removal leaves no quorum of electors, `survivors` must list the names of all remaining daemons.
        """
        return await self._run(api.remove_members(names, {"survivors": [*survivors]} if survivors else {}))

    async def replace_electors(self, names: Sequence[str]) -> None:
        """Replaces these electors with other members."""
        await self._call("POST", "electors", "replace", body={"names": names})

    async def pledges(self, names: Sequence[str]) -> list[responses.Pledge]:
        """Asks members for their pledges, and returns those that arrive. See `kube.service_ledger`."""
        return cast(
            "list[responses.Pledge]", await self._call("POST", "cluster", "pledges", body={"names": names})
        )

    # Allocations

    release = method_of(operations.release_at)  # internal callers know which daemon holds each key

    async def listing(self, **arguments: Unpack[ListArguments]) -> Listed:
        """Returns the result of `allocations` as one list. Members that do not respond cause no error."""
        response = await self._run(operations.allocations(**arguments).request())
        allocations, unanswered = (
            map(allocation_of, response["allocations"]),
            map(silent_member_of, response["unanswered"]),
        )
        return Listed([*allocations], [*unanswered])

    async def release_by(
        self, key: str = "", wait_s: float | None = None, **query: str | None
    ) -> responses.Released:
        """
        Releases an allocation like `release`, but returns the raw response.

        `query` can contain `network` and `node`, and `address` to release by address instead of by key.
        """
        path = ("cluster", "allocations") if query.get("node") else ("allocations",)
        return cast(
            "responses.Released",
            await self._call("DELETE", *path, *filter(None, [key]), wait_s=wait_s, **query),
        )

    # Pools

    async def sync_pool(
        self, name: str, settings: Mapping[str, Any], *, replace: bool = False, wait: float | None = None
    ) -> Pool:
        """
        Changes a pool to match its source, such as a WeavePool, even if that frees addresses.

        With `replace`, the settings that are missing from `settings` are reset.
        """
        if replace:
            return await self.replace_pool(name, settings, free_addresses=True, wait=wait)
        return await self.update_pool(name, free_addresses=True, wait=wait, **settings)

    async def networks(self) -> list[responses.Network]:
        """Returns all networks, with the names of their pools."""
        return await self._run(api.NETWORKS)

    async def pool_documents(self) -> list[responses.Pool]:
        """Returns the raw response of `pools`, which includes the node blocks and this daemon's counts."""
        return await self._run(api.POOLS)

    async def usage_document(self, wait_s: float | None = None) -> responses.ClusterPools:
        """Returns the raw response of `usage`, which includes per-member counts and `unanswered`."""
        return await self._run(api.usage(wait_s))

    async def pool_changes(self, after: str | None = None) -> responses.PoolChanges:
        """
        Returns the daemon's state and the pools that have changed after a position.

        `after` is the `last` field of an earlier response, or `ALL_POOLS`. If it is None, the response
        contains no pools.
        """
        return cast("responses.PoolChanges", await self._call("GET", "changes", "pools", after=after))

    async def report_netbox(self, problems: Sequence[Problem], ttl_s: int) -> None:
        """Replaces the NetBox problems in `weaveipam check`. Their kinds differ, and lack `netbox-`."""
        body: dict[str, object] = {"findings": [*map(_reported_finding, problems)], "ttl": ttl_s}
        try:
            await self._call("PUT", "netbox", "problems", body=body)
        except InvalidRequestError:  # COMPAT(0.13.0, running): that release accepts only texts
            body = {"problems": {it.kind: it.detail for it in problems}, "ttl": ttl_s}
            await self._call("PUT", "netbox", "problems", body=body)

    async def report_unserved(
        self, problems: Sequence[Problem], objects: int, reservations: Sequence[Problem] = ()
    ) -> None:
        """
        Replaces the controller's findings in `weaveipam check`.

        `problems` describes the Kubernetes objects that the controller cannot serve, and `objects` is the
        number of those objects. `reservations` has the findings `reserved-address-in-use`.
        """
        findings = [*map(_reported_finding, (*problems, *reservations))]
        try:
            await self._call("PUT", "controller", "problems", body={"findings": findings, "objects": objects})
        except InvalidRequestError:  # COMPAT(0.13.0, running): that release accepts only texts
            body = {
                "objects": objects,
                "problems": [it.detail for it in problems],
                "subjects": [it.subject for it in problems if it.subject],
                "concerned": [{"pools": [*it.pools], "services": [*it.services]} for it in problems],
                "reservations": [it.subject for it in reservations],
                "reservation_problems": [it.detail for it in reservations],
            }
            await self._call("PUT", "controller", "problems", body=body)

    # Any request

    async def document(self, call: Call[Any]) -> Any:
        """Returns an operation's raw response, for callers that forward it or need more fields."""
        return await self._send_call(call)

    async def _send_call(self, call: Call[Any]) -> Any:
        return await self.ask(call.method, call.target, call.body, waits_s=call.waits_s)

    async def _call(
        self, method: str, *path: str, body: object = None, wait_s: float | None = None, **query: object
    ) -> Any:
        return await self._send_call(operations.call(dict, method, *path, body=body, wait=wait_s, **query))

    async def ask(self, method: str, target: str, body: object = None, *, waits_s: float = 0.0) -> Any:
        """
        Sends a request once and returns the decoded response, like `Transport.ask`.

        Every request goes through this method, except the streamed request of `allocations`.
        """
        return await self._transport.ask(method, target, body, waits_s)


def _reported_finding(problem: Problem) -> dict[str, object]:
    """Returns a finding as the routes for reports accept it."""
    return {
        "kind": problem.kind,
        "summary": problem.summary,
        "subject": problem.subject or None,
        "steps": [*problem.steps],
        "pools": [*problem.pools[:CONCERNED_MAX]],
        "services": [*problem.services[:CONCERNED_MAX]],
        "addresses": [*problem.addresses[:CONCERNED_MAX]],
    }
