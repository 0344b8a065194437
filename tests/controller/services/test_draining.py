"""Services whose range is removed from their pool, with the controller of pools on a real API server."""

from __future__ import annotations

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.processes import Daemon
from support.balancing import ServiceCluster, addresses_of, serving_services
from weaveipam.controller.manager import Manager
from weaveipam.controller.pools import controller as pools
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.controller.services.assignment import DRAINING
from weaveipam.controller.services.service import ADDRESSES, SHARING
from weaveipam.kube.client import CONFIG_MAPS, EVENTS
from weaveipam.kube.service_status import SERVICES

pytestmark = pytest.mark.slow

V4, OLD, NEW = "192.0.2.1-192.0.2.9", "2001:db8:1::1-2001:db8:1::9", "2001:db8:2::1-2001:db8:2::9"


class WithPools(ServiceCluster):
    """Runs the controller of pools too."""

    def register(self, manager: Manager) -> None:
        """Adds both controllers."""
        super().register(manager)
        pools.register(manager, pod_network=False)


@pytest.mark.parametrize("origin", ["object", "configuration"])
async def test_a_new_prefix(own_api_server: ApiServer, daemon: Daemon, origin: str) -> None:
    """Each Service in the old range gets an event, and can move without losing its other address."""
    async with serving_services(own_api_server.kubeconfig, daemon, "prefix") as plain:
        await plain.stop()
        cluster = WithPools(plain.client, plain.client, daemon, plain.namespace)
        text = '[[pool]]\nname = "lan"\nservices = "local"\nranges = ["{}", "{}"]\n'
        config = {"metadata": {"name": "weaveipam"}, "data": {"config.toml": text.format(V4, OLD)}}
        await cluster.client.create(CONFIG_MAPS, config, "kube-system")
        cluster.start()
        try:
            await cluster.service("other", {ADDRESSES[0]: "192.0.2.9"})
            for name, notes, port, expected in (
                ("tcp", {SHARING[0]: "dns"}, 53, ("192.0.2.1", "2001:db8:1::1")),
                ("udp", {SHARING[0]: "dns"}, 54, ("192.0.2.1", "2001:db8:1::1")),
                ("static", {ADDRESSES[0]: "192.0.2.5,2001:db8:1::5"}, 80, ("192.0.2.5", "2001:db8:1::5")),
            ):
                await cluster.service(name, notes, port=port, ipFamilyPolicy="RequireDualStack")
                await cluster.served(name, *expected)
            await cluster.settle()
            if origin == "object":
                await cluster.client.patch(POOLS, "lan", {"spec": {"ranges": [V4, NEW]}})
            else:
                change = {"data": {"config.toml": text.format(V4, NEW)}}
                await cluster.client.patch(CONFIG_MAPS, "weaveipam", change, "kube-system")

            assert "Request another address" in await cluster.event("static", DRAINING)
            for name in ("tcp", "udp"):
                assert f"annotate service {name} weaveipam.io/re-evaluate=true" in await cluster.event(
                    name, DRAINING
                )
                assert "2001:db8:1::1" in addresses_of(await cluster.item(SERVICES, name))
                await cluster.change(
                    SERVICES, name, metadata={"annotations": {"weaveipam.io/re-evaluate": "true"}}
                )
                await cluster.served(name, "192.0.2.1", "2001:db8:2::1")
            notes = {ADDRESSES[0]: "192.0.2.5,2001:db8:2::5"}
            await cluster.change(SERVICES, "static", metadata={"annotations": notes})
            await cluster.eventually(lambda: "2001:db8:1::" not in str(daemon.ask("GET", "/v1/pools")))
            events = [event for event in await cluster.items(EVENTS) if event["reason"] == DRAINING]
            assert {event["involvedObject"]["name"] for event in events} == {"tcp", "udp", "static"}
        finally:
            await cluster.stop()
