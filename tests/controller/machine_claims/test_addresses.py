"""Address objects that are deleted while the controller writes them, on a real API server."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.waiting import async_wait_until
from support.machine_claims import ClaimCluster, install_claims, serving_claims
from weaveipam.controller.machine_claims.metal3 import ADDRESSES, CLAIMS, POOLS
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client, Kind, Object
from weaveipam.kube.informer import key_of

ADDRESS = "lan-10-9-0-1"


class LateAnswer(Client):
    """A client whose response to a patch of an address object arrives just after the object's deletion."""

    cluster: ClaimCluster
    deleting: asyncio.Future[Object | None]

    async def patch(
        self, kind: Kind, name: str, change: Object, namespace: str | None = None, *, part: str = ""
    ) -> Object:
        """Patches an object. An address object without a finalizer is deleted instead."""
        item = await self.get(kind, name, namespace)
        if kind != ADDRESSES or item["metadata"].get("finalizers"):
            return await super().patch(kind, name, change, namespace, part=part)
        self.deleting = asyncio.ensure_future(self.delete(kind, name, namespace))
        assert self.cluster.leader is not None
        informers = self.cluster.leader.manager.controllers["machines"].informers
        (watched,) = (informer for informer in informers if informer.source.kind == ADDRESSES)
        # Continue before the object is reconciled.
        await async_wait_until(lambda: key_of(item) not in watched.objects, pause_s=0)
        return item


@pytest.mark.slow
async def test_an_object_that_is_deleted_during_a_patch_returns(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """A claim gets its address object again, even if the patch response arrives after the deletion."""
    own = await install_claims(any_kubeconfig, tmp_path / "kubeconfig", "metal3.yaml")
    async with (
        serving_claims(any_kubeconfig, daemon, own, "late") as cluster,
        LateAnswer(from_kubeconfig([any_kubeconfig])) as client,
    ):
        await cluster.make(POOLS, "lan", {"namePrefix": "lan", "pools": [{"subnet": "10.9.0.0/24"}]})
        await cluster.make(CLAIMS, "a", {"pool": {"name": "lan"}})
        await cluster.until(CLAIMS, "a", lambda item: (item.get("status") or {}).get("address"))
        await cluster.stop()
        before = await cluster.change(ADDRESSES, ADDRESS, metadata={"finalizers": None})

        cluster._own, client.cluster = client, cluster
        cluster.start()

        again = await cluster.until(
            ADDRESSES, ADDRESS, lambda item: item and item["metadata"]["uid"] != before["metadata"]["uid"]
        )
        await client.deleting
        await cluster.stop()
    assert before["spec"] == again["spec"]
