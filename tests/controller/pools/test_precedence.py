"""An administrator's pool and a tenant's machine pool. The tests of `secondary_networks` cover NADs."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.processes import Daemon
from support.all_clients import MACHINE_POOLS, serving_all
from support.machine_claims import install_claims
from support.manager import NAMESPACE
from weaveipam.controller.machine_claims import metal3
from weaveipam.controller.pools.config_sync import FILE, NAME
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.kube.client import CONFIG_MAPS
from weaveipam.kube.objects import condition_of, why_not_ready

pytestmark = pytest.mark.slow


async def test_a_machine_pool_gives_way(own_api_server: ApiServer, daemon: Daemon, tmp_path: Path) -> None:
    """WeavePools and the configuration take unused addresses, but a change that fails keeps none."""
    async with serving_all(own_api_server.kubeconfig, daemon, tmp_path) as cluster:
        await cluster.client.ensure(CONFIG_MAPS, NAME, NAMESPACE, {})

        async def configure(*ranges: str) -> None:
            text = f'[[pool]]\nname = "pods"\nranges = {list(ranges)}\n'
            await cluster.client.patch(CONFIG_MAPS, NAME, {"data": {FILE: text}}, NAMESPACE)
            await cluster.advance(1)

        await configure("10.32.0.0/24")
        await cluster.make(MACHINE_POOLS, "site", {"addresses": ["10.0.0.0/8"], "prefix": 8})
        assert "10.0.0.1" == await cluster.claim("first", "site")

        await cluster.make(POOLS, "lb", {"ranges": ["10.0.0.0/24"], "services": "remote"})
        refusal = why_not_ready(await cluster.until(POOLS, "lb", why_not_ready))
        assert "for InClusterIPPool team/site, and some are in use: 10.0.0.1 by " in refusal
        assert "team/first" in refusal

        await cluster.change(POOLS, "lb", spec={"ranges": ["10.200.0.0/24"]})
        await cluster.service("web")
        await cluster.served("web", "10.200.0.0")
        await configure("10.32.0.0/24", "10.33.0.0/24")
        await cluster.eventually(lambda: cluster.ranges()["pods"] == ["10.32.0.0/24", "10.33.0.0/24"])
        assert "10.0.0.2" == await cluster.claim("second", "site")

        before = cluster.ranges()
        edit = {"ranges": ["10.200.0.0/23"], "exclude": ["10.200.0.0"]}  # the Service has this address
        await cluster.change(POOLS, "lb", spec=edit)
        await cluster.until(POOLS, "lb", lambda item: condition_of(item, "Ready")["reason"] == "InUse")
        await cluster.eventually(lambda: cluster.ranges() == before)
        await cluster.settle()
        assert 1 == sum("10.200.1.0/24, which pool lb takes" in str(it) for it in cluster.reports)


async def test_a_preallocated_address_is_not_unused(
    own_api_server: ApiServer, daemon: Daemon, tmp_path: Path
) -> None:
    """A Service pool waits while a Metal3 pool keeps one of its addresses for a host that has no claim."""
    await install_claims(own_api_server.kubeconfig, tmp_path / "metal3-kubeconfig", "metal3.yaml")
    async with serving_all(own_api_server.kubeconfig, daemon, tmp_path) as cluster:
        ranges = [{"start": "10.5.0.10", "end": "10.5.0.40"}]
        spec = {"namePrefix": "hosts", "pools": ranges, "preAllocations": {"host-2": "10.5.0.30"}}
        await cluster.make(metal3.POOLS, "hosts", spec)
        await cluster.until(metal3.POOLS, "hosts", lambda item: condition_of(item, "Ready"))

        await cluster.make(POOLS, "lb", {"ranges": ["10.5.0.30-10.5.0.39"], "services": "remote"})
        refusal = why_not_ready(await cluster.until(POOLS, "lb", why_not_ready))
        assert "IPPool team/hosts depend on 10.5.0.30. " in refusal

        await cluster.change(metal3.POOLS, "hosts", spec={"preAllocations": {"host-2": "10.5.0.29"}})
        await cluster.service("web")
        await cluster.served("web", "10.5.0.30")
