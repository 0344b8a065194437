"""Address objects that are deleted while the controller writes them, on a real API server."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import Daemon
from support.machine_claims import serving_claims
from weaveipam.client.blocking import Client as HttpClient
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.log import Log
from weaveipam.controller.machine_claims.controller import Contracts, Serving
from weaveipam.controller.machine_claims.metal3 import ADDRESSES, CLAIMS, POOLS, Metal3Claims, Metal3Pool
from weaveipam.controller.machine_claims.shared import always
from weaveipam.controller.reconciler import Reconciler, key_of
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client, Kind, Object
from weaveipam.system.clock import Clock

ADDRESS = "lan-10-9-0-1"


class LateAnswer(Client):
    """The answer to a patch of an address object arrives just after the news that the object is gone."""

    watched: Reconciler
    deleting: asyncio.Future[Object | None]

    async def patch(
        self, kind: Kind, name: str, change: Object, namespace: str | None = None, *, part: str = ""
    ) -> Object:
        """Patches an object. An address object without a finalizer is deleted instead."""
        item = await self.get(kind, name, namespace)
        if kind != ADDRESSES or item["metadata"].get("finalizers"):
            return await super().patch(kind, name, change, namespace, part=part)
        self.deleting = asyncio.ensure_future(self.delete(kind, name, namespace))
        while key_of(item) in self.watched.objects:  # noqa: ASYNC110 - goes on before the object's handler runs
            await asyncio.sleep(0)
        return item


@pytest.mark.slow
async def test_an_object_that_is_deleted_during_a_patch_returns(
    any_kubeconfig: Path, daemon: Daemon, tmp_path: Path
) -> None:
    """The claim gets its object again, also if its own handler is the first to notice the deletion."""
    own = tmp_path / "kubeconfig"
    async with (
        serving_claims(any_kubeconfig, daemon, own, "metal3.yaml", "late") as cluster,
        LateAnswer(from_kubeconfig([any_kubeconfig])) as client,
    ):
        await cluster.make(POOLS, "lan", {"namePrefix": "lan", "pools": [{"subnet": "10.9.0.0/24"}]})
        await cluster.make(CLAIMS, "a", {"pool": {"name": "lan"}})
        await cluster.until(CLAIMS, "a", lambda item: (item.get("status") or {}).get("address"))
        await cluster.stop()
        before = await cluster.change(ADDRESSES, ADDRESS, metadata={"finalizers": None})

        log = Log(cluster.reports.append)
        recorder = EventRecorder(client, "kube-system", "test", log, Clock())
        found = Contracts([Metal3Claims()], [Metal3Pool()], None)
        serving = Serving(client, HttpClient(str(daemon.socket)), recorder, log, found, always, "shared")
        client.watched = serving._addresses["metal3"].objects
        cluster.run(serving.run())

        again = await cluster.until(
            ADDRESSES, ADDRESS, lambda item: item and item["metadata"]["uid"] != before["metadata"]["uid"]
        )
        await client.deleting
        await cluster.stop()
    assert before["spec"] == again["spec"]
