"""
Restricts the allocations and releases of an API token to the pools that the token may use.

An operator can create *named tokens* (see `tokens`), each with a *scope* that lists its pools (see `scopes`).
The node knows nothing about tokens, so this module rewrites each request before it reaches the node:

- An allocation request gets an explicit list of pools, all of which are in the scope.
- A release request is checked against the current allocation, and then specifies both the key and the address
  that was checked. If the key has moved to another pool in between, the node rejects the release.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from ring.address import Family
from weaveipam.client.documents import MEMBERS_WAIT_S
from weaveipam.client.names import name_address_of
from weaveipam.core.protocol.keys import OWN_PREFIXES
from weaveipam.core.protocol.requests import Ask, Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocations,
    GetAllocations,
    Release,
    Released,
    Want,
)
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponse, MemberResponses
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.selectors import parse_selector
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.state.sticky_names import sticky_name_of
from weaveipam.daemon.http.scopes import SCOPE, Scope
from weaveipam.daemon.queries.refusals import expect_response
from weaveipam.errors import RequestError

_NO_ADDRESS = (Family.V6, 0)
"""An address that no allocation has, so that a release with this address frees nothing."""


def enforce_scope(ask: Ask) -> Ask:
    """Wraps `ask` to enforce the scope of the current request. The wrapper can raise ForbiddenError."""

    async def ask_in_scope(request: Request) -> Response:
        if (scope := SCOPE.get()) is not None:
            match request:
                case Allocate():
                    return await _Guard(ask, scope).allocate(request)
                case Release():
                    return await _Guard(ask, scope).release(request)
                case AskMembers(request=Release() as release):
                    return await _Guard(ask, scope).release_at(request, release)
        return await ask(request)

    return ask_in_scope


@dataclass(frozen=True, slots=True)
class _Guard:
    """Executes allocation and release requests within one token's scope."""

    ask: Ask
    scope: Scope

    async def allocate(self, request: Allocate) -> Response:
        """Allocates from the token's pools, unless the key or its sticky name has addresses elsewhere."""
        name = sticky_name_of(request)
        self._check_key(request.key)
        self._check_key(name)
        wants = [await self._restrict_want(want, request.network) for want in request.wants or (Want(),)]
        # Check for an existing allocation outside the scope. The node would reject the request too, but might
        # first move that allocation to this daemon or make it durable.
        local = await self.ask(GetAllocations(key=request.key, network=request.network))
        existing = [allocation for allocation in _allocations_in(local) if allocation.key == request.key]
        if name and not existing:
            query = GetAllocations(address=name_address_of(name), network=request.network)
            replies = await self.ask(AskMembers(query, wait_s=MEMBERS_WAIT_S))
            if isinstance(replies, MemberResponses):
                existing = [
                    allocation
                    for member in replies.responses
                    for allocation in _allocations_in(member.response)
                ]
        for allocation in existing:
            self._check_allocation(allocation)
        return await self.ask(replace(request, wants=tuple(wants)))

    async def _restrict_want(self, want: Want, network: str) -> Want:
        """
        Restricts the request for one address to the token's pools.

        The result lists the allowed pools explicitly, and has no selector or fallback that could choose
        others.
        """
        for name in want.pools:
            if name not in self.scope.pools:
                raise self.scope.refusal(f"pool {name} is not allowed")
        if want.pools and not want.fallback:
            return want
        status = await expect_response(self.ask, GetStatus(only_pools=self.scope.pools), Status)
        labels = {use.pool.name: use.pool.labels for use in status.pools if use.pool.network == network}
        allowed = [name for name in self.scope.pools if name in labels]
        if want.selector:
            try:
                selector = parse_selector(want.selector)
            except ValueError as error:
                raise RequestError(f"selector: {error}") from None
            allowed = [name for name in allowed if selector.matches(dict(labels[name]))]
            if not allowed:
                raise self.scope.refusal(f"no allowed pool of network {network} has the labels {selector}")
        # If none of the pools exists, the node either waits for its cluster or reports the missing pool.
        pools = tuple(dict.fromkeys((*want.pools, *allowed))) or self.scope.pools
        return replace(want, pools=pools, selector="", fallback=False)

    async def release(self, request: Release) -> Response:
        """Releases an allocation on this daemon, after checking that it is within the scope."""
        listing = await expect_response(self.ask, self._query(request), Allocations)
        exact_release = self._exact_release(request, listing)
        if exact_release is None and request.key is None:
            if not listing.elsewhere:
                return Released(())
            names = " or ".join(peer.name for peer in listing.elsewhere)
            return Refusal(
                Reason.NOT_OWNER, f"{names} has this address. If it is no longer used, release it there."
            )
        # Send the request even if the key has no allocation here, because a leaving daemon responds with the
        # key's new location.
        response = await self.ask(exact_release or replace(request, address=_NO_ADDRESS))
        return (
            Released(())
            if isinstance(response, Refusal) and response.reason is Reason.NOT_FOUND
            else response
        )

    async def release_at(self, members: AskMembers, request: Release) -> Response:
        """Releases an allocation on the specified members, after checking that it is within the scope."""
        replies = await expect_response(
            self.ask, replace(members, request=self._query(request)), MemberResponses
        )
        responses: list[MemberResponse] = []
        silent = replies.silent
        for member in replies.responses:
            if not isinstance(member.response, Allocations):
                responses.append(member)
            elif exact_release := self._exact_release(request, member.response):
                at_member = AskMembers(exact_release, (member.peer.name,), members.wait_s)
                release_replies = await expect_response(self.ask, at_member, MemberResponses)
                responses += release_replies.responses
                silent += release_replies.silent
        return MemberResponses(tuple(responses), silent)

    def _query(self, request: Release) -> GetAllocations:
        """Returns the query that finds the allocation that `request` would release."""
        self._check_key(request.key or "")
        key = None if request.address else request.key
        return GetAllocations(key=key, address=request.address, network=request.network)

    def _exact_release(self, request: Release, listing: Allocations) -> Release | None:
        """
        Checks the allocation that `request` would free, and returns a release of exactly that allocation.

        Returns None if `listing` has no matching allocation.
        """
        for allocation in listing.allocations:
            if request.key in {None, allocation.key}:
                self._check_allocation(allocation)
                return Release(
                    allocation.key,
                    (allocation.client_addresses[0].family, allocation.client_addresses[0].range.start),
                    allocation.network,
                )
        return None

    def _check_allocation(self, allocation: Allocation) -> None:
        self._check_key(allocation.key)
        for assigned in allocation.client_addresses:
            if assigned.pool not in self.scope.pools:
                raise self.scope.refusal(f"key {allocation.key} has an address of pool {assigned.pool}")

    def _check_key(self, key: str) -> None:
        if key.startswith(OWN_PREFIXES):
            raise self.scope.refusal(f"keys and names such as {key} belong to weaveipam itself")


def _allocations_in(response: object) -> tuple[Allocation, ...]:
    return response.allocations if isinstance(response, Allocations) else ()
