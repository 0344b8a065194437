"""Two sites with the same private network, on a real API server with a real daemon."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.waiting import async_wait_until
from support.machine_claims import ClaimCluster, install_claims, serving_claims
from weaveipam.config.pool_settings import name_problem
from weaveipam.controller.machine_claims.address_spaces import ANNOTATION, Separation, network_of
from weaveipam.controller.machine_claims.cluster_api import ADDRESSES, CLAIMS, GROUP
from weaveipam.controller.machine_claims.contract import PoolKey
from weaveipam.kube.client import EVENTS, NAMESPACES, ExistsError, Kind, Object
from weaveipam.kube.objects import condition_of

POOLS = Kind("inclusterippools", GROUP, "v1alpha2", "InClusterIPPool")
REFERENCE = {"apiGroup": GROUP, "kind": POOLS.name, "name": "lan"}
ADDRESS = "192.168.50.10"
SITES = ("site-a", "site-b")


def naming(space: str | None) -> dict[str, Any]:
    """The metadata of an object that names an address space, or no longer does."""
    return {"metadata": {"annotations": {ANNOTATION: space}}}


def test_the_pool_counts_before_its_namespace_and_the_option() -> None:
    """Pools are in the same network exactly if they name the same space, or the option joins them."""
    key = PoolKey(GROUP, POOLS.name, "site-a", "lan")
    pools = (key, key._replace(name="san"), key._replace(namespace="site-b"), key._replace(namespace=""))

    def networks(separation: Separation) -> list[str]:
        return [network_of(pool, None, None, separation) for pool in pools]

    assert "machines-one" == network_of(key, naming("one"), naming("two"), "pool")
    assert "machines-two" == network_of(key, naming(""), naming("two"), "pool")
    assert "default" == network_of(key, naming("default"), naming("two"), "pool")
    assert ["default"] * 4 == networks("shared")
    first, second, other, of_all = networks("namespace")
    assert first == second != other != of_all == "default"
    assert 4 == len({*networks("pool")} - {"default"})


@pytest.mark.slow
@given(st.text(min_size=1, max_size=80) | st.from_regex(r"[a-z]{30,70}", fullmatch=True))
def test_every_annotation_gives_a_valid_network(name: str) -> None:
    """Every annotation value maps to a valid network name that leaves room for the names of its pools."""
    network = network_of(PoolKey(GROUP, POOLS.name, "site-a", "lan"), naming(name), None, "shared")

    assert not name_problem(f"{network}-names-9")


class Sites:
    """Two namespaces, each with a pool of the same address."""

    def __init__(self, cluster: ClaimCluster) -> None:
        self.cluster = cluster

    def at(self, site: str) -> ClaimCluster:
        """The cluster, with this namespace."""
        self.cluster.namespace = site
        return self.cluster

    async def claim(self, site: str) -> None:
        """Creates the claim of a site."""
        await self.at(site).make(CLAIMS, "vm", {"poolRef": REFERENCE})

    async def served(self, site: str) -> None:
        """Waits until the claim of a site has the address."""
        await self.at(site).until(CLAIMS, "vm", lambda item: (item.get("status") or {}).get("addressRef"))
        assert ADDRESS == (await self.at(site).item(ADDRESSES, "vm"))["spec"]["address"]

    async def says(self, site: str, kind: Kind, name: str, text: str) -> Object:
        """Waits until the status of an object has a message."""
        return await self.at(site).until(
            kind, name, lambda item: text in condition_of(item, "Ready").get("message", "")
        )

    async def allocated(self, *wanted: tuple[str, str]) -> None:
        """Waits until the daemon has exactly these allocations, each as a site and a network."""

        def found() -> list[tuple[str, str]]:
            allocations = self.cluster.daemon.ask("GET", "/v1/allocations")
            return sorted((held["key"].split("/")[2], held["network"]) for held in allocations)

        await self.cluster.eventually(lambda: found() == list(wanted))

    async def clear(self) -> None:
        """Deletes all claims, pools and annotations."""
        for site in SITES:
            for kind in (CLAIMS, POOLS):
                names = [item["metadata"]["name"] for item in await self.at(site).items(kind)]
                await self.at(site).delete(kind, *names)
            await self.cluster.client.patch(NAMESPACES, site, naming(None))


@pytest.fixture(scope="module")
def own(any_kubeconfig: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The controller's kubeconfig, after the installation."""
    return asyncio.run(
        install_claims(any_kubeconfig, tmp_path_factory.mktemp("own") / "kubeconfig", "cluster-api.yaml")
    )


@pytest.fixture
async def sites(api_server: ApiServer, daemon: Daemon, own: Path) -> AsyncIterator[Sites]:
    """Both sites with their pools, and a controller."""
    async with serving_claims(api_server.kubeconfig, daemon, own, SITES[0]) as cluster:
        with suppress(ExistsError):
            await cluster.client.create(NAMESPACES, {"metadata": {"name": SITES[1]}})
        made = Sites(cluster)
        for site in SITES:
            await made.at(site).make(POOLS, "lan", {"addresses": [ADDRESS], "prefix": 24})
        yield made
        await made.clear()


@pytest.mark.slow
async def test_an_annotation_separates_pools(sites: Sites) -> None:
    """
    Pools share addresses, and report that, until an annotation separates them.

    Allocations follow their pool, and unused networks are deleted.
    """
    await sites.claim("site-a")
    await sites.served("site-a")
    await sites.claim("site-b")
    claim = await sites.says("site-b", CLAIMS, "vm", "in use through InClusterIPPool site-a/lan")
    pool = await sites.says("site-b", POOLS, "lan", "in use through InClusterIPPool site-a/lan")
    assert "full" not in condition_of(claim, "Ready")["message"]
    assert ANNOTATION in condition_of(claim, "Ready")["message"]
    assert {"total": 1, "used": 0, "free": 0, "outOfRange": 0} == pool["status"]["ipAddresses"]

    await sites.at("site-a").change(POOLS, "lan", **naming("a"))
    await sites.served("site-b")
    await sites.allocated(("site-a", "machines-a"), ("site-b", "default"))
    await sites.cluster.client.patch(NAMESPACES, "site-b", naming("b"))
    await sites.allocated(("site-a", "machines-a"), ("site-b", "machines-b"))

    await sites.cluster.stop()
    sites.cluster.start()
    await sites.clear()
    await sites.allocated()
    daemon = sites.cluster.daemon
    await sites.cluster.eventually(lambda: len(daemon.ask("GET", "/v1/networks")) == 1)


@pytest.mark.slow
async def test_the_option_separates_pools(sites: Sites) -> None:
    """With the option that separates pools, both claims get the address, as with the in-cluster provider."""
    await sites.cluster.stop()
    sites.cluster.separation = "pool"
    sites.cluster.start()
    for site in SITES:
        await sites.claim(site)
        await sites.served(site)


@pytest.mark.slow
async def test_a_switch_keeps_duplicates(sites: Sites) -> None:
    """
    After a switch of providers, two claims with the same address both get their status back.

    The address stays allocated until both are deleted.
    """
    await sites.cluster.stop()
    for site in SITES:
        await sites.claim(site)
        spec = {"claimRef": {"name": "vm"}, "poolRef": REFERENCE, "address": ADDRESS, "prefix": 24}
        await sites.at(site).make(ADDRESSES, "vm", spec)
    sites.cluster.start()
    for site in SITES:
        await sites.served(site)

    (key,) = sites.cluster.keys()
    holder, other = SITES if SITES[0] in key else reversed(SITES)

    async def warnings() -> str:
        events = (await sites.cluster.client.listing(EVENTS, other)).items
        return " ".join(event["message"] for event in events if event["reason"] == "AddressInUse")

    warning = await async_wait_until(warnings)
    assert ANNOTATION in warning
    assert "releas" not in warning.lower()
    await sites.says(holder, POOLS, "lan", f"in use through InClusterIPPool {other}/lan")
    await sites.at(holder).delete(CLAIMS, "vm")
    await sites.allocated((other, "default"))
    await sites.claim(holder)
    await sites.says(holder, CLAIMS, "vm", f"in use through InClusterIPPool {other}/lan")
