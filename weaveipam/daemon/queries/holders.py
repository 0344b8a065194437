"""
Finds allocations by their users' names, and the users of allocations, for `lookup`, `history` and `describe`.

An allocation's key and labels name its user. They cannot name all the Services that share an address, so on
Kubernetes those come from the election, which also knows the announcing nodes.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from itertools import chain

from ring.address import parse_address
from ring.ring import Peer
from weaveipam.client import responses
from weaveipam.core.protocol.keys import OWNER_NAME_LABEL, SHARE_OF_LABEL, SHARING_LABEL, User, user_of
from weaveipam.core.protocol.requests.allocation import GetAllocations
from weaveipam.core.protocol.requests.history import CONTAINER_LABEL
from weaveipam.core.protocol.requests.remote import AskMembers, MemberRequest, MemberResponses
from weaveipam.core.protocol.values import MANAGED_BY_LABEL, MANAGED_BY_SERVICES, Allocation, MemberState
from weaveipam.daemon.kubernetes.services.model import ServedAddress
from weaveipam.daemon.paging import yield_to_clients
from weaveipam.daemon.queries.members import PAGE, MemberQueries, allocation_documents, unanswered_members
from weaveipam.daemon.queries.sources import Sources

USER_KINDS = ("pod", "service", "claim", "container", "key")
SECOND_WAIT_S = 0.5
"""Seconds to wait for the members once one has timed out, so that its timeouts do not add up."""


def is_named(full_name: str, name: str) -> bool:
    """Returns whether `name` is a full name, or its last part, such as `web` for `shop/web`."""
    return name in (full_name, full_name.rpartition("/")[2])


def user_in(allocation: responses.Allocation) -> User:
    """Returns the user that an allocation's key and labels name."""
    return user_of(allocation["key"], allocation["labels"])


def user_named(allocation: responses.Allocation, name: str, kinds: Collection[str]) -> User | None:
    """Returns the allocation's key or user, if it has this name and is of one of these kinds."""
    if "key" in kinds and allocation["key"] == name:
        return User("key", name)
    user = user_in(allocation)
    return user if user.kind in kinds and is_named(user.name, name) else None


class Holders:
    """The queries for one client's request. `unanswered` accumulates the members that did not respond."""

    def __init__(self, sources: Sources, wait_s: float) -> None:
        self.members = MemberQueries(sources.ask)
        self.election = sources.election
        self.wait_s = wait_s
        self._unanswered: dict[tuple[str, str], responses.SilentMember] = {}

    @property
    def unanswered(self) -> list[responses.SilentMember]:
        """The members that have not responded to one of the queries so far."""
        return [*self._unanswered.values()]

    def note_unanswered(self, members: Iterable[responses.SilentMember]) -> None:
        """Adds members to `unanswered`."""
        self._unanswered |= {(member["name"], member["incarnation"]): member for member in members}

    def note(self, replies: MemberResponses) -> MemberResponses:
        """Records the members that have not responded to a query, and returns its replies."""
        self.note_unanswered(unanswered_members(replies))
        if any(member.state <= MemberState.SUSPECT for member in replies.silent):
            self.wait_s = min(self.wait_s, SECOND_WAIT_S)
        return replies

    async def ask(self, request: MemberRequest, nodes: Sequence[str] = ()) -> MemberResponses:
        """Sends a request to some members, or by default to all that can have a result."""
        return self.note(await self.members.ask_members(AskMembers(request, tuple(nodes), self.wait_s)))

    async def listing(
        self,
        query: GetAllocations,
        peers: Sequence[Peer] = (),
        keep: Callable[[Allocation], bool] | None = None,
        limit: int = sys.maxsize,
    ) -> list[responses.Allocation]:
        """
        Returns the first `limit` results of a query that `keep` accepts.

        By default, all members that can have a result are asked.
        """
        allocations: list[responses.Allocation] = []
        async for page in self.members.fetch_pages(
            peers, replace(query, limit=min(PAGE, limit)), self.wait_s
        ):
            allocations += (
                it for member in self.note(page).responses for it in allocation_documents(member, keep)
            )
            if len(allocations) >= limit:
                break
            await yield_to_clients()
        return allocations[:limit]

    async def at(self, addresses: Iterable[str]) -> list[responses.Allocation]:
        """Returns the allocations of addresses in the default network. Only their owners are asked."""
        return await self._union(GetAllocations(address=parse_address(address)) for address in addresses)

    async def named(
        self, name: str, kinds: Collection[str], network: str | None = None
    ) -> list[responses.Allocation]:
        """
        Returns the allocations of the users that their keys and labels name, among those of some kinds.

        A name without a namespace matches in all namespaces.
        """
        last = name.rpartition("/")[2]
        labels = {
            "pod": [("pod", last)],
            "service": [("service", last)],
            "claim": [(MANAGED_BY_LABEL, "claims"), (OWNER_NAME_LABEL, last)],
            "container": [("pod", last), (CONTAINER_LABEL, last)],
        }
        wanted = dict.fromkeys(label for kind in kinds for label in labels.get(kind, ()))
        queries = [GetAllocations(network=network, labels=(label,), text=last) for label in wanted]
        if "key" in kinds:
            queries.append(GetAllocations(network=network, key=name))
        return [it for it in await self._union(queries) if user_named(it, name, kinds)]

    async def of_service(self, name: str) -> list[responses.Allocation]:
        """Returns the allocations of the Service `NAMESPACE/NAME`, including shared ones."""
        if self.election and (addresses := await self.election.addresses_of(name)):
            return await self.at(addresses)
        labelled = await self.named(name, ["service"])
        shared = (
            GetAllocations(key=it["labels"][SHARE_OF_LABEL])
            for it in labelled
            if SHARE_OF_LABEL in it["labels"]
        )
        served = await self.served(labelled)
        # A shared address keeps the label of its first Service, even if only others still use it.
        own = [
            it
            for it in labelled
            if SHARE_OF_LABEL not in it["labels"] and it["addresses"][0]["address"] not in served
        ]
        return [*own, *await self._union(shared)]

    async def served(self, allocations: Iterable[responses.Allocation]) -> dict[str, ServedAddress]:
        """Returns how the controller's addresses among some allocations are served, if that is known."""
        addresses = {
            it["addresses"][0]["address"] for it in allocations if MANAGED_BY_SERVICES in it["labels"].items()
        }
        return await self.election.served(addresses) if self.election and addresses else {}

    async def users_of(self, allocation: responses.Allocation) -> list[User]:
        """Returns the users of an allocation that the election does not know."""
        if SHARING_LABEL not in allocation["labels"] or user_in(allocation).kind == "service":
            return [user_in(allocation)]
        shares = await self.listing(GetAllocations(labels=((SHARE_OF_LABEL, allocation["key"]),)))
        return sorted(map(user_in, shares)) or [user_in(allocation)]

    async def add_services(self, allocations: Sequence[responses.Allocation]) -> None:
        """Sets `services` and `announced_by` in the current allocations of Services, as far as known."""
        served = await self.served(allocations)
        for allocation in allocations:
            if entry := served.get(allocation["addresses"][0]["address"]):
                allocation["services"], allocation["announced_by"] = [*entry.services], sorted(entry.nodes)
            elif names := [it.name for it in await self.users_of(allocation) if it.kind == "service"]:
                allocation["services"] = names

    async def _union(self, queries: Iterable[GetAllocations]) -> list[responses.Allocation]:
        results = chain.from_iterable(await asyncio.gather(*map(self.listing, queries)))
        return [*{(it["node"], it["network"], it["key"]): it for it in results}.values()]
