"""The real `clusterctl` moves machines between two management clusters, as the manual describes."""

from __future__ import annotations

import asyncio
import re
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from pathlib import Path

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.cluster_api import definitions
from simulations.testbeds.hosts.place import Place
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.installation import apply, define
from support.loopback import own_host
from support.machine_claims import DEPLOY, ClaimCluster, install_claims, serving_claims
from support.supplied import supplied
from weaveipam.controller.machine_claims import metal3
from weaveipam.controller.machine_claims.cluster_api import ADDRESSES, CLAIMS, AddressPool, PrefixPool
from weaveipam.controller.machine_claims.contract import CLUSTER_LABEL, owner_reference
from weaveipam.controller.machine_claims.controller import CLUSTERS
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client, Kind, Object

pytestmark = pytest.mark.nightly

GUIDE = DEPLOY.parent / "docs" / "cluster-api.md"
MOVE_TIMEOUT_S = 300
GLOBAL = AddressPool("GlobalInClusterIPPool").kind
LOCAL = AddressPool("InClusterIPPool").kind
POOLS: dict[Kind, Object] = {
    GLOBAL: {"addresses": ["10.1.0.0/24"], "prefix": 24},
    LOCAL: {"addresses": ["10.2.0.0/24"], "prefix": 24},
    PrefixPool("InClusterPrefixPool").kind: {"prefixes": ["fd00::/56"]},
    metal3.POOLS: {"clusterName": "prod", "namePrefix": "lan", "pools": [{"subnet": "10.3.0.0/24"}]},
}
PROVISIONED = {
    "initialization": {"infrastructureProvisioned": True},
    "conditions": [{"type": "ControlPlaneInitialized", "status": "True"}],
}
"""The status without which clusterctl does not move a Cluster."""


@dataclass
class Site:
    """A management cluster."""

    cluster: ClaimCluster
    kubeconfig: Path
    home: Path

    async def add_machine(self, name: str, pool: Kind) -> None:
        """Creates a claim that belongs to the Cluster, and waits until it is served."""
        owners = [owner_reference(CLUSTERS, await self.cluster.item(CLUSTERS, "prod"))]
        kind, spec = (
            (metal3.CLAIMS, {"pool": {"name": "lan"}}) if pool == metal3.POOLS else (CLAIMS, spec_for(pool))
        )
        await self.cluster.make(kind, name, spec, ownerReferences=owners, labels={CLUSTER_LABEL: "prod"})
        await self.addresses()

    async def addresses(self) -> dict[str, str]:
        """Waits until all claims are served, and returns their addresses by name."""
        return {
            **await self._addresses_of(CLAIMS, ADDRESSES, "addressRef"),
            **await self._addresses_of(metal3.CLAIMS, metal3.ADDRESSES, "address"),
        }

    async def _addresses_of(self, claims: Kind, addresses: Kind, field: str) -> dict[str, str]:
        found = {}
        for name in [item["metadata"]["name"] for item in await self.cluster.items(claims)]:
            claim = await self.cluster.until(claims, name, lambda item: field in item.get("status", {}))
            address = await self.cluster.item(addresses, claim["status"][field]["name"])
            found[name] = address["spec"]["address"]
        return found

    async def move_to(self, target: Site) -> None:
        """Runs the manual's command."""
        await self.cluster.settle()
        (arguments,) = re.findall(r"^clusterctl (move .*)", GUIDE.read_text(), re.MULTILINE)
        words = [word.replace("new.kubeconfig", str(target.kubeconfig)) for word in arguments.split()]
        ran = await asyncio.to_thread(
            subprocess.run,
            [supplied("clusterctl"), *words, f"--kubeconfig={self.kubeconfig}"],
            env={"HOME": str(self.home), "CLUSTERCTL_DISABLE_VERSIONCHECK": "true"},
            capture_output=True,
            timeout=MOVE_TIMEOUT_S,
        )
        assert ran.returncode == 0, ran.stderr.decode()
        assert not await self.addresses()


def spec_for(pool: Kind) -> Object:
    """Returns the spec of an IPAddressClaim."""
    return {"poolRef": {"apiGroup": pool.group, "kind": pool.name, "name": "lan"}}


@asynccontextmanager
async def managing(server: ApiServer, home: Path, port: int) -> AsyncIterator[Site]:
    """Installs CRDs that clusterctl recognizes, and runs a controller with its own daemon."""
    home.mkdir()  # noqa: ASYNC240 - short
    crds = definitions("v1beta2")
    for crd in crds:
        crd["metadata"]["labels"] = {"clusterctl.cluster.x-k8s.io": ""}
    # The Cluster's status is an ordinary field, so that it moves too. No controller would rebuild it here.
    crds[0]["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["x-kubernetes-preserve-unknown-fields"] = True
    async with Client(from_kubeconfig([server.kubeconfig])) as admin:
        await define(admin, *crds)
        await apply(admin, DEPLOY / "claims" / "metal3.yaml")
    own = await install_claims(server.kubeconfig, home / "controller", "cluster-api.yaml")
    endpoint = f"{own_host(85)}:{port}"
    place = Place(bind=endpoint, advertise=endpoint, namespace=None)
    plan = DaemonPlan(name="n1", directory=home / "n1", place=place, join=(), pools=())
    with closing(Daemon(plan)) as daemon:
        daemon.start()
        daemon.wait_ready()
        async with serving_claims(server.kubeconfig, daemon, own, "default") as cluster:
            yield Site(cluster, server.kubeconfig, home)


async def test_there_back_and_there_again(
    api_server: ApiServer, own_api_server: ApiServer, tmp_path: Path
) -> None:
    """Machines keep their addresses in each kind of pool, though claims change during and between moves."""
    supplied("clusterctl")
    async with (
        managing(api_server, tmp_path / "a", 6783) as old,
        managing(own_api_server, tmp_path / "b", 6793) as new,
    ):
        await old.cluster.make(CLUSTERS, "prod", {"paused": False})
        await old.cluster.change(CLUSTERS, "prod", status=PROVISIONED)
        for kind, spec in POOLS.items():
            await old.cluster.make(kind, "lan", spec)
            await old.add_machine(kind.plural, kind)
        for name in "abc":
            await old.add_machine(name, GLOBAL)
        before = await old.addresses()

        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(old.move_to(new))
            await new.cluster.until(CLAIMS, LOCAL.plural, bool)
            await new.cluster.make(CLAIMS, "meanwhile", spec_for(LOCAL))
        assert {**before, "meanwhile": "10.2.0.2"} == await new.addresses()

        await new.cluster.delete(CLAIMS, "meanwhile", *"abc")
        for name in "bad":
            await new.add_machine(name, GLOBAL)
        after = await new.addresses()
        assert [before[name] for name in "abc"] == [after[name] for name in "bad"]

        for source, target in ((new, old), (old, new)):
            await source.move_to(target)
            assert after == await target.addresses()
            assert not await target.cluster.item(ADDRESSES, "c")
