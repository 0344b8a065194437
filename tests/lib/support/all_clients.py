"""Runs the controllers of pools, Services and machine claims together, with a real daemon and API server."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from simulations.testbeds.hosts.processes import Daemon
from support.balancing import ServiceCluster, serving_services
from support.machine_claims import install_claims
from weaveipam.controller.machine_claims import cluster_api
from weaveipam.controller.machine_claims import controller as machine_claims
from weaveipam.controller.manager import Manager
from weaveipam.controller.pools import controller as pools
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.controller.pools.reservations import RESERVATIONS
from weaveipam.controller.services import controller as services
from weaveipam.kube.client import Kind

MACHINE_POOLS = next(form.kind for form in cluster_api.POOLS if not form.is_global)
CLAIMS, ADDRESSES = cluster_api.CLAIMS, cluster_api.ClusterApiClaims(cluster_api.CLAIMS.version).addresses


class SharedCluster(ServiceCluster):
    """One namespace with Services and machines, and the administrator's pools and reservations."""

    def register(self, manager: Manager) -> None:
        """Adds the three controllers."""
        for controller in (machine_claims, pools, services):
            controller.register(manager)

    def _space(self, kind: Kind) -> str | None:
        return None if kind in {POOLS, RESERVATIONS} else super()._space(kind)

    async def claim(self, name: str, pool: str) -> str:
        """Creates a machine's claim, and returns the address that it gets."""
        reference = {"apiGroup": MACHINE_POOLS.group, "kind": MACHINE_POOLS.name, "name": pool}
        await self.make(CLAIMS, name, {"poolRef": reference})
        return str((await self.until(ADDRESSES, name, bool))["spec"]["address"])

    def ranges(self) -> dict[str, Any]:
        """The ranges of each pool."""
        return {pool["name"]: pool["ranges"] for pool in self.daemon.ask("GET", "/v1/pools")}


@asynccontextmanager
async def serving_all(kubeconfig: Path, daemon: Daemon, folder: Path) -> AsyncIterator[SharedCluster]:
    """Runs the controllers until they have started. Objects remain, so use `own_api_server`."""
    await install_claims(kubeconfig, folder / "claims-kubeconfig", "cluster-api.yaml")
    async with serving_services(kubeconfig, daemon, "team", SharedCluster) as cluster:
        assert isinstance(cluster, SharedCluster)
        await cluster.eventually(lambda: cluster.leader and len(cluster.leader.manager.controllers) == 3)
        await cluster.settle()
        yield cluster
