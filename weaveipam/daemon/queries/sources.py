"""The components of a daemon from which the queries read."""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from weaveipam.config.pool_origin import PoolOrigin, origin_of
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.values import Pool
from weaveipam.daemon.check.findings import Findings
from weaveipam.daemon.kubernetes.services.driver import ElectionDriver
from weaveipam.daemon.kubernetes.workloads import WorkloadReader
from weaveipam.daemon.reload import Reloader


class Sources(NamedTuple):
    """What a query can read. Only a daemon on Kubernetes has `election` and `workloads`."""

    ask: Ask
    findings: Findings
    reloader: Reloader | None = None
    election: ElectionDriver | None = None
    workloads: WorkloadReader | None = None

    async def find_origins(self, pools: Collection[Pool]) -> dict[str, PoolOrigin]:
        """
        Returns where each pool is defined, by name. The result is empty without a `reloader`.

        On Kubernetes, each call with any pools sends one request to the API server.
        """
        if self.reloader is None or not pools:
            return {}
        configured = await self.findings.cluster.read_configured_pools()
        return {pool.name: origin_of(pool, self.reloader.running, configured) for pool in pools}
