"""
Releases the addresses of deleted IPAMClaims.

The daemons keep the addresses of a claim under a sticky name.  Now and then this module compares all claims
with all names, so it also finds claims that were deleted while no controller was running.
"""

from __future__ import annotations

import asyncio
from typing import Any

from ring.address import Family, format_address, format_range
from weaveipam.client.blocking import Client as Daemon
from weaveipam.client.blocking import RefusedError, UnreachableError, path_of, query_of
from weaveipam.controller.log import Log
from weaveipam.controller.reconciler import Key, Reconciler
from weaveipam.core.protocol.keys import claim_name, claim_of_name, kept_key
from weaveipam.core.protocol.values import NAMES
from weaveipam.core.state.sticky_names import name_address
from weaveipam.errors import ConfigError
from weaveipam.kube.client import IPAM_CLAIMS, ApiError, Client, NotFoundError, Object
from weaveipam.kube.events import Event
from weaveipam.kube.objects import definition_of

LOOK_S = 300.0
"""Seconds between two comparisons of all claims with all names."""
USED_S = 10.0
"""Seconds until the controller looks again whether a pod still uses the addresses of a deleted claim."""
ANSWER_S = 8.0
"""Seconds that the members have to answer."""


class IpamClaims:
    """The claims of all namespaces."""

    def __init__(self, client: Client, daemon: Daemon, log: Log) -> None:
        self._client = client
        self._daemon = daemon
        self._log = log
        self._definition = ""
        """The UID of the claims' definition."""
        self._claims = Reconciler(client, IPAM_CLAIMS, self._handle, log, keep=_reduced)

    async def run(self) -> None:
        """Works until cancelled. A cluster without claims costs one small request in `LOOK_S`."""
        while True:
            try:
                self._definition = await self._read_definition()
            except (ApiError, ConfigError) as error:
                self._log.api_failed(error)
            if self._definition:
                await self._keep()
            await asyncio.sleep(LOOK_S)

    async def _keep(self) -> None:
        """Follows the claims until their definition is deleted."""
        self._claims = Reconciler(self._client, IPAM_CLAIMS, self._handle, self._log, keep=_reduced)
        following = asyncio.ensure_future(self._claims.run())
        try:
            await self._claims.listed.wait()
            while await self._is_defined():
                await self._look()
                await asyncio.sleep(LOOK_S)
        finally:
            following.cancel()
            await asyncio.wait((following,))

    async def _is_defined(self) -> bool:
        """Whether the definition is the same. If it was deleted, nobody wanted to delete each claim."""
        try:
            return await self._read_definition() == self._definition
        except (ApiError, ConfigError):
            return True

    async def _read_definition(self) -> str:
        """The UID of the claims' definition; empty if there is none."""
        definition = await definition_of(self._client, IPAM_CLAIMS)
        return str(definition["metadata"]["uid"]) if definition else ""

    async def _look(self) -> None:
        """Finds the names whose claims were deleted while nobody was watching."""
        try:
            allocations = await self._allocations(format_range(Family.V6, NAMES))
        except (RefusedError, UnreachableError) as error:
            self._log.daemon_failed(error)
            return
        for allocation in allocations:
            claim = claim_of_name(allocation["name"] or "")
            if claim is not None and claim not in self._claims.objects:
                self._claims.again(claim)

    async def _handle(self, key: Key) -> float | None:
        """Releases the addresses of a claim if it was deleted. A pod that still runs keeps them."""
        if key in self._claims.objects:
            return None
        namespace, name = key
        try:
            await self._client.get(IPAM_CLAIMS, name, namespace)
        except NotFoundError:
            if not await self._is_defined():
                return None
        else:
            return None
        sticky = claim_name(namespace, name)
        place = format_address(Family.V6, name_address(sticky).start)
        for allocation in await self._allocations(place):
            if allocation["name"] != sticky:
                continue
            if allocation["key"] != kept_key(sticky):
                return USED_S
            await self._ask("DELETE", allocation["key"], node=allocation["node"])
            addresses = ", ".join(address["range"] for address in allocation["addresses"])
            message = f"the claim was deleted, and other pods can get {addresses}"
            event = Event("Released", message, is_warning=False)
            self._log.found(event, f"IPAMClaim {namespace}/{name}")
        return None

    async def _allocations(self, addresses: str) -> list[dict[str, Any]]:
        answer = await self._ask("GET", range=addresses)
        return list(answer["allocations"])

    async def _ask(self, method: str, *key: str, **query: str) -> Any:
        target = path_of("v1", "cluster", "allocations", *key) + query_of(**query)
        return await asyncio.to_thread(self._daemon.ask, method, target, None, ANSWER_S)


def _reduced(item: Object) -> Object:
    """A claim without everything that this module does not use."""
    about = item["metadata"]
    return {"metadata": {key: about[key] for key in ("namespace", "name", "uid", "resourceVersion")}}
