"""
Finds the sticky name under which an interface of a pod keeps its addresses.

A pod's first sticky interface gets the name `NAMESPACE/POD`, and the others get `NAMESPACE/POD/INTERFACE`.
The spelling does not show whose name it is later, because a pod can gain and lose interfaces, and Multus then
renumbers `net1`, `net2` and so on. An ADD therefore reads the names that its pod can have, and compares the
interface that used each name last (`Allocation.interface`) with its own.

The interface is unknown if the name was recovered from the electors, or released by an earlier version. The
name then goes to the first interface that can use its addresses.
"""

from __future__ import annotations

import asyncio
import re
from enum import IntEnum, auto

from cni.add_request import AddRequest
from cni.annotations import PRIMARY_INTERFACE
from cni.codes import CniError, Code, expect
from cni.environ import Environment
from weaveipam.client.names import name_address_of
from weaveipam.core.protocol.keys import are_siblings
from weaveipam.core.protocol.requests import Ask, Refusal
from weaveipam.core.protocol.requests.allocation import (
    Allocations,
    GetAllocations,
    Lookup,
    LookupResult,
    Want,
)
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponses
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import Allocation, Assigned

SEARCH_S = 4.0
"""Seconds that an ADD may wait for the owners of its pod's names."""

POLL_S = 0.05
"""Seconds between checks whether the daemon has become ready, or has learned who owns a name."""

RENUMBERED_MAX = 8
"""The highest N for which the name of `netN` is found after Multus has renumbered that interface."""

_NUMBERED = re.compile(r"net[0-9]+")


class _Evidence(IntEnum):
    """The reasons to believe that a name belongs to an interface, from the strongest to the weakest."""

    SAME_NETWORK_AND_IFNAME = auto()
    SAME_NETWORK = auto()
    USABLE_ADDRESS = auto()
    SAME_IFNAME = auto()


class NameSearch:
    """The search for the sticky name of one ADD. `pod_name` is `NAMESPACE/POD`."""

    def __init__(self, ask: Ask, environment: Environment, request: AddRequest, pod_name: str) -> None:
        self._ask = ask
        self._request = request
        self._ifname = environment.ifname
        self._key = request.network.key(environment.container_id, environment.ifname)
        self._pod_name = pod_name
        self._long_name = f"{pod_name}/{environment.ifname}"
        self._deadline = asyncio.get_running_loop().time() + SEARCH_S

    async def run(self) -> tuple[str, bool]:
        """
        Returns the interface's name, and whether the interface already has addresses under that name.

        Raises:
            CniError: the interface's name may be on a daemon that does not respond.
        """
        while True:
            status = expect(Status, await self._ask(GetStatus(only_pools=())))
            try:
                return await self._search(status)
            except CniError:
                if status.ready or not self._left_s:
                    raise
            await asyncio.sleep(POLL_S)

    async def _search(self, status: Status) -> tuple[str, bool]:
        own = await self._ask(Lookup(key=self._key, network=self._request.address_space))
        if isinstance(own, LookupResult) and own.allocation is not None and own.allocation.name:
            return own.allocation.name, True
        if not await self._has_name_pool(status):
            return self._pod_name, False

        matches: dict[_Evidence, str] = {}
        unused: list[str] = []
        errors: list[CniError] = []
        for name in self._list_candidates():
            try:
                allocation = await self._read(name)
            except CniError as error:
                errors.append(error)
                continue
            if allocation is None:
                unused.append(name)
            elif evidence := await self._compare(allocation):
                matches.setdefault(evidence, name)
                if evidence is _Evidence.SAME_NETWORK_AND_IFNAME:
                    break
        if matches:
            return matches[min(matches)], True
        if errors:
            raise errors[0]
        return next(iter(unused), self._long_name), False

    @property
    def _left_s(self) -> float:
        return max(0.0, self._deadline - asyncio.get_running_loop().time())

    def _list_candidates(self) -> list[str]:
        """Returns the names that the interface can have, in the order of preference."""
        # All daemons must try the names in the same order, or they could create two for one interface.
        names = [self._pod_name, self._long_name]
        if _NUMBERED.fullmatch(self._ifname):
            names += [f"{self._pod_name}/net{number}" for number in range(1, RENUMBERED_MAX + 1)]
        return list(dict.fromkeys(names))

    async def _has_name_pool(self, status: Status) -> bool:
        """Returns whether the network has ever had a name. Fails if this daemon cannot know that yet."""
        lookup = Lookup(address=name_address_of(self._pod_name), network=self._request.address_space)
        if not isinstance(await self._ask(lookup), Refusal):
            return True
        if not status.ready:
            why = status.why_not_ready or status.state
            raise CniError(Code.TRY_LATER, f"the daemon is not ready: {why}", "see `weaveipam status`")
        await self._ask(GetPools(only=(), wait_s=self._left_s / 2))  # catches up on missed pool changes
        return not isinstance(await self._ask(lookup), Refusal)

    async def _read(self, name: str) -> Allocation | None:
        """Returns a name's allocation, or None if it has none. Fails if its owner does not respond."""
        address, network = name_address_of(name), self._request.address_space
        local = await self._ask(Lookup(address=address, network=network))
        if not isinstance(local, LookupResult):
            return None
        if local.allocation is not None:
            return local.allocation
        if local.owner is None:
            if not self._left_s:
                raise CniError(Code.TRY_LATER, f"the owner of name {name} is not known yet", "try again")
            await asyncio.sleep(POLL_S)  # a node can learn of a new pool before it learns of the owners
            return await self._read(name)

        query = AskMembers(GetAllocations(address=address, network=network), wait_s=self._left_s)
        members = expect(MemberResponses, await self._ask(query))
        for member in members.responses:
            if isinstance(member.response, Allocations) and member.response.allocations:
                return member.response.allocations[0]
        if not members.silent:
            return None
        silent = members.silent[0]
        where = f"{silent.peer.name}, which does not respond"
        if silent.earlier:
            where = f"{silent.peer}, an earlier identity of {silent.peer.name}"
        raise CniError(Code.TRY_LATER, f"name {name} may have addresses at {where}", silent.advice)

    async def _compare(self, allocation: Allocation) -> _Evidence | None:
        """Returns why a name seems to belong to this interface, or None if it belongs to another one."""
        if are_siblings(allocation.key, self._key):
            return None
        network, _, ifname = allocation.interface.partition("/")
        is_same_network = network == self._request.network.name
        if is_same_network and ifname == self._ifname:
            return _Evidence.SAME_NETWORK_AND_IFNAME
        is_usable = await self._has_usable_address(allocation)
        if is_usable and is_same_network and PRIMARY_INTERFACE not in {ifname, self._ifname}:
            return _Evidence.SAME_NETWORK
        if is_usable and not ifname:
            return _Evidence.USABLE_ADDRESS
        is_same_ifname = ifname == self._ifname or (not ifname and allocation.name == self._long_name)
        # The network has been renamed or replaced, unless Multus has given its number to another network.
        if is_same_ifname and (is_usable or not _NUMBERED.fullmatch(self._ifname)):
            return _Evidence.SAME_IFNAME
        return None

    async def _has_usable_address(self, allocation: Allocation) -> bool:
        """Returns whether any address of a name is in the pools and ranges that the interface requests."""
        names = tuple({assigned.pool for assigned in allocation.client_addresses})
        listing = expect(PoolList, await self._ask(GetPools(only=names)))
        manual = {use.pool.name for use in listing.pools if use.pool.is_opt_in_for_pods}
        return any(
            _may_get(want, assigned, is_manual=assigned.pool in manual)
            for want in self._request.wants or (Want(),)
            for assigned in allocation.client_addresses
        )


def _may_get(want: Want, assigned: Assigned, *, is_manual: bool) -> bool:
    """Returns whether a want could get an address, if the selectors of the address's pool allow it."""
    if want.family not in {None, assigned.family}:
        return False
    if want.within:
        return any(addresses.covers(assigned.range) for addresses in want.within)
    if want.pools:
        return assigned.pool in want.pools
    return not is_manual
