"""Groups whose addresses come from NetBox or from a gRPC server."""

from __future__ import annotations

import asyncio
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.netbox.database import ADDRESSES, TENANTS, VRFS
from simulations.testbeds.netbox.server import TOKEN, Fault, NetBoxServer
from support.balancing import serving_services, v4
from weaveipam.controller.services.external_clients import SECRETS
from weaveipam.controller.services.service import FINALIZER, MANAGED
from weaveipam.controller.services.settings import GROUPS
from weaveipam.kube.client import EVENTS
from weaveipam.kube.service_status import FOREIGN_STATUS, SERVICES

pytestmark = pytest.mark.slow

OTHER = {"purelb.io/service-group": "other"}
SHARED = {**OTHER, "purelb.io/allow-shared-ip": "key"}


async def test_netbox(any_kubeconfig: Path, daemon: Daemon) -> None:
    """While NetBox fails, only its own Services wait. Missed releases are retried, even after a restart."""
    async with NetBoxServer() as netbox, serving_services(any_kubeconfig, daemon, "netbox") as cluster:
        tenant = netbox.database.add(TENANTS, slug="shop")["id"]
        for last, status in ((1, "reserved"), (2, "reserved"), (3, "active")):
            netbox.database.add(ADDRESSES, address=f"10.1.0.{last}/24", tenant=tenant, status=status)

        def active() -> list[str]:
            return [
                each["address"][:-3] for each in netbox.database.all(ADDRESSES) if each["status"] == "active"
            ]

        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/30")})
        await cluster.make(GROUPS, "other", {"netbox": {"url": netbox.url, "tenant": "shop"}})
        await cluster.service("a", SHARED)
        assert "create secret generic netbox-client" in await cluster.event("a", "AllocationFailed")
        secret = {"metadata": {"name": "netbox-client"}, "stringData": {"user-token": f"{TOKEN}\n"}}
        await cluster.client.create(SECRETS, secret, "netbox")
        assert "finalizers" not in (await cluster.served("a", "10.1.0.1"))["metadata"]
        await cluster.service("b", SHARED, port=443)
        await cluster.served("b", "10.1.0.1")
        await cluster.service("c", SHARED)  # with the port of the first one
        await cluster.served("c", "10.1.0.2")

        netbox.faults.append(Fault(500, times=10**6))
        await cluster.delete(SERVICES, "a", "c")
        await cluster.service("d", OTHER)
        await cluster.waits("d", "ManagerFailed")
        await cluster.service("own")
        await cluster.served("own", "192.0.2.0")
        await cluster.stop()
        await cluster.delete(SERVICES, "b", "d")
        await cluster.service(
            "purelb", {"purelb.io/allocated-by": "PureLB", "purelb.io/allocated-from": "other"}
        )
        await cluster.give("purelb", "10.1.0.3")
        netbox.faults.clear()
        cluster.start()
        await cluster.served("purelb", "10.1.0.3")
        await cluster.eventually(lambda: active() == ["10.1.0.3"])
        await cluster.delete(SERVICES, "purelb")
        await cluster.eventually(lambda: not active())


@asynccontextmanager
async def server(daemon: Daemon, socket: str) -> AsyncIterator[None]:
    """Runs `weaveipam grpc`."""
    arguments = ("grpc", "--socket", str(daemon.socket), "--listen", socket)
    process = await asyncio.create_subprocess_exec(sys.executable, "-m", "weaveipam", *arguments)
    try:
        yield
    finally:
        process.kill()
        await process.wait()


@pytest.mark.nightly
async def test_an_external_group(any_kubeconfig: Path, daemon: Daemon) -> None:
    """A deleted Service stays until the server has released its address, also if no controller runs."""
    daemon.ask("POST", "/v1/pools", {"name": "other", "ranges": ["10.1.0.1-10.1.0.1"], "manual": True})

    def used() -> list[object]:
        return list(daemon.ask("GET", "/v1/allocations?pool=other"))

    with tempfile.TemporaryDirectory() as directory:
        socket = f"{directory}/ipam.sock"
        async with serving_services(any_kubeconfig, daemon, "external") as cluster:
            await cluster.make(GROUPS, "default", {"local": v4("192.0.2.0/30")})
            external = {"provider": "test", "socket": socket, "announce": "remote"}
            await cluster.make(GROUPS, "other", {"external": external})
            async with server(daemon, socket):
                await cluster.service("a", OTHER)
                assert (await cluster.served("a", "10.1.0.1"))["metadata"]["finalizers"] == [FINALIZER]
                await cluster.service("b", OTHER)
                await cluster.waits("b", "Exhausted")
                await cluster.until(GROUPS, "other", lambda item: item["status"]["allocatedIPv4"] == 1)
            await cluster.stop()
            await cluster.client.delete(SERVICES, "a", "external")
            cluster.start()
            assert socket in await cluster.event("a", "ReleaseFailed")
            async with server(daemon, socket):
                await cluster.until(SERVICES, "a", lambda item: not item)
                await cluster.served("b", "10.1.0.1")
                await cluster.change(SERVICES, "b", metadata={"annotations": dict.fromkeys(OTHER)})
                await cluster.served("b", "192.0.2.0")
                item = await cluster.until(SERVICES, "b", lambda item: not item["metadata"].get("finalizers"))
                assert (used(), MANAGED in item["metadata"]["annotations"]) == ([], False)


async def test_a_netbox_group_names_its_vrf_and_fields(any_kubeconfig: Path, daemon: Daemon) -> None:
    """The API server stores the VRF and fields of a NetBox group, and the controller uses them."""
    async with NetBoxServer() as netbox, serving_services(any_kubeconfig, daemon, "vrf") as cluster:
        free = {"tenant": netbox.database.add(TENANTS, slug="shop")["id"], "status": "reserved"}
        netbox.database.add(ADDRESSES, address="10.1.0.1/24", **free)
        netbox.database.add(
            ADDRESSES, address="10.1.0.2/24", vrf=netbox.database.add(VRFS, name="red")["id"], **free
        )
        netbox.database.custom_fields[ADDRESSES] = {"cost": True}
        secret = {"metadata": {"name": "netbox-client"}, "stringData": {"user-token": TOKEN}}
        await cluster.client.create(SECRETS, secret, "vrf")
        settings = {"url": netbox.url, "tenant": "shop", "vrf": "red", "customFields": {"cost": 7}}
        await cluster.make(GROUPS, "default", {"netbox": settings})

        await cluster.service("a")

        await cluster.served("a", "10.1.0.2")
        assert netbox.database.all(ADDRESSES)[1]["custom_fields"] == {"cost": 7}


@pytest.mark.parametrize("kind", ["LoadBalancer", "NodePort"])
async def test_replaced_while_no_controller_runs(any_kubeconfig: Path, daemon: Daemon, kind: str) -> None:
    """
    A Service that is replaced while no controller runs gets its finalizer back.

    Its address is eventually released to the server, even if the Service's type has changed.
    """
    daemon.ask("POST", "/v1/pools", {"name": "other", "ranges": ["10.1.0.1-10.1.0.1"], "manual": True})
    with tempfile.TemporaryDirectory() as directory:
        socket = f"{directory}/ipam.sock"
        async with server(daemon, socket), serving_services(any_kubeconfig, daemon, kind.lower()) as cluster:
            external = {"provider": "test", "socket": socket, "announce": "remote"}
            await cluster.make(GROUPS, "other", {"external": external})
            await cluster.service("a", OTHER)
            await cluster.served("a", "10.1.0.1")
            await cluster.stop()
            await cluster.replace("a", OTHER)
            await cluster.change(SERVICES, "a", spec={"type": kind})

            cluster.start()
            if kind == "LoadBalancer":
                await cluster.until(SERVICES, "a", lambda item: item["metadata"].get("finalizers"))
                await cluster.delete(SERVICES, "a")
            await cluster.eventually(lambda: not daemon.ask("GET", "/v1/allocations?pool=other"))
            await cluster.until(SERVICES, "a", lambda item: not item.get("metadata", {}).get("finalizers"))


async def test_changes_in_a_netbox_group(any_kubeconfig: Path, daemon: Daemon) -> None:
    """A Service keeps its address if it is replaced or its group is renamed. One family may be enough."""
    async with NetBoxServer() as netbox, serving_services(any_kubeconfig, daemon, "renamed") as cluster:
        tenant = netbox.database.add(TENANTS, slug="shop")["id"]
        for last in (1, 2):
            netbox.database.add(ADDRESSES, address=f"10.1.0.{last}/24", tenant=tenant, status="reserved")
        secret = {"metadata": {"name": "netbox-client"}, "stringData": {"user-token": TOKEN}}
        await cluster.client.create(SECRETS, secret, "renamed")
        for name in ("default", "other"):
            await cluster.make(GROUPS, name, {"netbox": {"url": netbox.url, "tenant": "shop"}})
        await cluster.service("a")
        await cluster.served("a", "10.1.0.1")
        await cluster.change(SERVICES, "a", metadata={"annotations": OTHER})
        managed = '{"other":["10.1.0.1"]}'
        await cluster.until(SERVICES, "a", lambda item: item["metadata"]["annotations"][MANAGED] == managed)

        await cluster.service("b", ipFamilyPolicy="PreferDualStack")
        await cluster.served("b", "10.1.0.2")
        await cluster.replace("a", OTHER)
        assert (await cluster.served("a", "10.1.0.1"))["metadata"]["annotations"][MANAGED] == managed
        await cluster.delete(SERVICES, "b")
        await cluster.eventually(lambda: netbox.database.all(ADDRESSES)[1]["status"] == "reserved")
        assert netbox.database.all(ADDRESSES)[0]["status"] == "active"
        assert not [event for event in await cluster.items(EVENTS) if event["type"] == "Warning"]


async def test_a_status_restored_during_a_request(any_kubeconfig: Path, daemon: Daemon) -> None:
    """A request that fails after the undo of `take-over` leaves the restored status foreign."""
    async with NetBoxServer() as netbox, serving_services(any_kubeconfig, daemon, "undone") as cluster:
        netbox.database.add(TENANTS, slug="shop")
        secret = {"metadata": {"name": "netbox-client"}, "stringData": {"user-token": TOKEN}}
        await cluster.client.create(SECRETS, secret, "undone")
        await cluster.make(GROUPS, "default", {"netbox": {"url": netbox.url, "tenant": "shop"}})
        await cluster.settle()
        netbox.delay_s = 0.3
        await cluster.service("a")
        await cluster.until(SERVICES, "a", lambda item: MANAGED in item["metadata"].get("annotations", ()))

        status = {"loadBalancer": {"ingress": [{"ip": "198.51.100.1"}]}}
        undo = {"metadata": {"annotations": None}, "status": status}
        await cluster.client.patch(SERVICES, "a", undo, "undone", part="status")

        await cluster.waits("a", FOREIGN_STATUS)
