"""
Stores the last applied pool configuration in the ConfigMap `weaveipam-pools`.

`config_sync` compares each new configuration with this state. The ConfigMap is in no manifest and has no
labels, so it survives an uninstall or a prune, just like the pools on the nodes.
"""

from __future__ import annotations

import json
from typing import Self

from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.controller.pools.config_plan import Drain
from weaveipam.kube.client import CONFIG_MAPS, Client, Object
from weaveipam.kube.discovery import APPLIED_POOLS


class ConfigState:
    """The contents of the ConfigMap. To update it, modify the attributes and call `write`."""

    def __init__(self, client: Client, source: Object) -> None:
        self._client = client
        self._source = source
        data = source.get("data") or {}
        self.is_known = "applied" in data
        """False until a controller has seen a valid configuration."""
        self.applied: dict[str, PoolDefinition] = json.loads(data.get("applied", "{}"))
        """The last applied table of each pool, by pool name."""
        self.drains = {name: Drain(**drain) for name, drain in json.loads(data.get("draining", "{}")).items()}
        """The unfinished drain of each pool, by pool name."""
        self.problems: list[str] = data.get("problems", "").splitlines()
        """The reasons why the current configuration has not been applied. `weaveipam check` shows them."""
        self.pending: set[str] = set(data.get("pending", "").split())
        """The pools whose changes the `problems` prevent."""

    @classmethod
    async def read(cls, client: Client, namespace: str) -> Self:
        """Reads the ConfigMap, and creates an empty one if it does not exist."""
        return cls(client, await client.ensure(CONFIG_MAPS, APPLIED_POOLS, namespace, {}))

    async def write(self) -> None:
        """Saves any changes. Raises `ConflictError` if another controller has written in the meantime."""
        drains = {name: drain._asdict() for name, drain in self.drains.items() if drain.ranges}
        data = {"draining": json.dumps(drains, sort_keys=True), "problems": "\n".join(self.problems)}
        if self.pending:
            data["pending"] = " ".join(sorted(self.pending))
        if self.is_known:
            applied = {name: table for name, table in self.applied.items() if table}
            data["applied"] = json.dumps(applied, sort_keys=True)
        if data != self._source.get("data"):
            self._source = await self._client.update(CONFIG_MAPS, {**self._source, "data": data})
