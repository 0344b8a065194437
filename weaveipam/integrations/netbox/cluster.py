"""What the synchroniser asks of its daemon, and the differences that it finds."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from weaveipam.client.blocking import Client, path_of, query_of
from weaveipam.client.errors import RefusedError
from weaveipam.integrations.netbox.client import Record

AGREE_S = 15.0
"""How long the members have to agree to a change of a pool."""


class Difference(NamedTuple):
    """One thing in which NetBox and the cluster differ."""

    kind: str
    """The manual lists them."""
    address: str
    vrf: str
    detail: str


@dataclass(frozen=True, slots=True)
class Cluster:
    """The cluster, through one daemon. Methods raise the errors of `weaveipam.client.blocking`."""

    daemon: Client

    async def identity(self) -> str:
        """The id of the cluster. It is refused while the daemon is not ready, and may know too little."""
        status = await self._ask("GET", "/v1/status")
        if not status["ready"]:
            raise RefusedError("not-ready", status["why_not_ready"])
        return str(status["cluster_id"])

    async def pools(self) -> dict[str, Record]:
        """All pools, by name."""
        return {pool["name"]: pool for pool in await self._ask("GET", "/v1/pools")}

    async def counts(self) -> tuple[list[Record], list[str]]:
        """How full each pool is in each family, and the members that did not answer."""
        answer = await self._ask("GET", "/v1/cluster/pools")
        return answer["pools"], [member["name"] for member in answer["unanswered"]]

    def allocations(self, pool: str | None) -> Iterator[tuple[str, Record]]:
        """The entries of the lists `allocations` and `unanswered`. It blocks, so call it in a thread."""
        return self.daemon.entries("/v1/cluster/allocations" + query_of(pool=pool))

    async def create(self, table: Record) -> None:
        """Creates a pool."""
        await self._ask("POST", f"/v1/pools?wait={AGREE_S:g}", table)

    async def set_ranges(self, pool: str, ranges: list[Any]) -> None:
        """Replaces the ranges of a pool, and keeps its other settings."""
        await self._ask("PATCH", f"/v1/pools{path_of(pool)}?wait={AGREE_S:g}", {"ranges": ranges})

    async def _ask(self, method: str, target: str, body: object = None) -> Any:
        return await asyncio.to_thread(self.daemon.ask, method, target, body, 0 if body is None else AGREE_S)
