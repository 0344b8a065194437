"""The controller deletes the FRRConfigurations of deleted Nodes, on a real API server."""

from __future__ import annotations

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import define
from support import bgp
from support.balancing import serving_services
from weaveipam.kube import frr
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NODES, Client

pytestmark = pytest.mark.slow


async def test_only_copies_without_a_node_are_deleted(own_api_server: ApiServer, daemon: Daemon) -> None:
    """That includes a Node that was deleted while no controller ran. The user's own objects stay."""
    async with Client(from_kubeconfig([own_api_server.kubeconfig])) as admin:
        await define(admin, bgp.minimal_crd(frr.CONFIGURATIONS))
        await bgp.prepare(admin, ())
        for name in ("staying", "leaving", "gone", "template"):
            keys = {} if name == "template" else {frr.NODE_KEY: name}
            kind = {"apiVersion": frr.CONFIGURATIONS.api_version, "kind": frr.CONFIGURATIONS.name}
            metadata = {"name": name, "labels": keys, "annotations": keys}
            await admin.create(frr.CONFIGURATIONS, {**kind, "metadata": metadata}, bgp.NAMESPACE)
        for name in ("staying", "leaving"):
            await admin.create(NODES, {"metadata": {"name": name}})

        async with serving_services(own_api_server.kubeconfig, daemon, "shop") as cluster:

            async def wait_for(*names: str) -> None:
                polling = cluster.polling()
                while True:
                    items = (await admin.listing(frr.CONFIGURATIONS, bgp.NAMESPACE)).items
                    if tuple(item["metadata"]["name"] for item in items) == names:
                        return
                    await polling.pause(cluster.reports)

            await wait_for("leaving", "staying", "template")
            await admin.delete(NODES, "leaving")
            await wait_for("staying", "template")
