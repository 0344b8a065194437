"""The controller looks after the FRRConfigurations that no daemon maintains, on a real API server."""

from __future__ import annotations

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import define
from support import bgp
from support.balancing import serving_services
from weaveipam.kube import frr
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NODES, Client, Object
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.service_status import SERVICES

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


def spec_with(*addresses: str) -> Object:
    """The spec of a copy with these addresses, of which only the last has a community."""
    prefixes = [f"{address}/32" for address in addresses]
    advertise = {"allowed": {"prefixes": prefixes}, "withCommunity": [{"prefixes": prefixes[-1:]}]}
    return {"bgp": {"routers": [{"prefixes": prefixes, "neighbors": [{"toAdvertise": advertise}]}]}}


async def test_a_stopped_daemons_copy_loses_what_its_node_cannot_serve(
    own_api_server: ApiServer, trio: list[Daemon]
) -> None:
    """A terminating pod still serves. Nothing is added, and the copy of a running daemon is left alone."""
    trio[0].ask("POST", "/v1/pools", bgp.POOL)
    terminating = {"ready": False, "serving": True, "terminating": True}
    services: dict[str, tuple[str, dict[str, Object]]] = {
        "stays": ("Local", {"c": {}}),
        "drains": ("Local", {"c": terminating, "a": {}}),
        "forwards": ("Cluster", {"a": {}}),
        "moved": ("Local", {"c": {"ready": False}, "a": {}}),
        "empty": ("Cluster", {}),
        "new": ("Local", {"c": {}}),
    }
    addresses = {name: f"198.51.100.{number}" for number, name in enumerate(services, 1)}
    before = spec_with(*list(addresses.values())[:-1], "198.51.100.99")
    async with Client(from_kubeconfig([own_api_server.kubeconfig])) as admin:
        await define(admin, bgp.minimal_crd(frr.CONFIGURATIONS))
        await bgp.prepare(admin, ())
        for name in "ac":
            status = {"conditions": [{"type": "Ready", "status": "True"}]}
            await admin.create(NODES, {"metadata": {"name": name}, "status": status})
            kind = {"apiVersion": frr.CONFIGURATIONS.api_version, "kind": frr.CONFIGURATIONS.name}
            metadata = {"name": name, "labels": {frr.NODE_KEY: name}, "annotations": {frr.NODE_KEY: name}}
            item: Object = {**kind, "metadata": metadata, "spec": before}
            await admin.create(frr.CONFIGURATIONS, item, bgp.NAMESPACE)

        async with serving_services(own_api_server.kubeconfig, trio[0], "shop") as cluster:

            async def wait_for(*names: str) -> Object:
                polling, expected = cluster.polling(), [f"{addresses[name]}/32" for name in names]
                while True:
                    spec = (await admin.get(frr.CONFIGURATIONS, "c", bgp.NAMESPACE))["spec"]
                    if (router := frr.routers_of(spec)[0])["prefixes"] == expected:
                        return router
                    await polling.pause(cluster.reports)

            for name, (policy, nodes) in services.items():
                await cluster.service(name, loadBalancerIP=addresses[name], externalTrafficPolicy=policy)
                await cluster.served(name, addresses[name])
                endpoints = [
                    {"addresses": ["10.32.0.9"], "nodeName": node, "conditions": conditions}
                    for node, conditions in nodes.items()
                ]
                metadata = {"name": name, "labels": {"kubernetes.io/service-name": name}}
                item = {"metadata": metadata, "addressType": "IPv4", "endpoints": endpoints}
                await admin.create(SLICES[0], item, "shop")
            trio[2].terminate()

            router = await wait_for("stays", "drains", "forwards")
            advertise = {"allowed": {"prefixes": router["prefixes"]}, "withCommunity": []}
            assert router["neighbors"] == [{"toAdvertise": advertise}]

            await admin.delete(SERVICES, "stays", "shop")
            await wait_for("drains", "forwards")
            status = {"conditions": [{"type": "NetworkUnavailable", "status": "True"}, *status["conditions"]]}
            await admin.patch(NODES, "c", {"status": status}, part="status")  # as while calico-node restarts
            await admin.delete(SERVICES, "drains", "shop")
            await wait_for("forwards")
            assert (await admin.get(frr.CONFIGURATIONS, "a", bgp.NAMESPACE))["spec"] == before
