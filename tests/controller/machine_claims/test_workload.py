"""Random creations, deletions, restarts and moves, and one checker of what must hold after all of them."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from ring.address import parse_address, parse_range
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.installation import apply
from support.loopback import own_place
from support.machine_claims import DEPLOY, ClaimCluster, install_claims, serving_claims
from support.symptoms import check_later
from weaveipam.controller.machine_claims import metal3
from weaveipam.controller.machine_claims.cluster_api import ADDRESSES, CLAIMS, GROUP
from weaveipam.controller.machine_claims.controller import CLUSTERS
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client, ExistsError, Kind, NotFoundError, Object

POOLS = Kind("inclusterippools", GROUP, "v1alpha2", "InClusterIPPool")
RANGES = {"low": "10.7.0.1-10.7.0.6", "high": "10.7.0.4-10.7.0.9"}
"""The addresses of both pools, which overlap."""
PREALLOCATED = "10.7.0.5"
"""An address of both pools that a third pool keeps for an absent host."""
MACHINE_FINALIZER = "example.org/machine"
STEPS = 60
CLAIMS_MAX = 12


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[Daemon]:
    """A cluster of one daemon."""
    made = Daemon(DaemonPlan(name="n1", directory=tmp_path / "n1", place=own_place(), join=(), pools=()))
    made.start()
    made.wait_ready()
    yield made
    made.close()


@pytest.fixture(scope="module")
def own(any_kubeconfig: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The controller's kubeconfig, after the installation."""

    async def install(path: Path) -> Path:
        async with Client(from_kubeconfig([any_kubeconfig])) as admin:
            await apply(admin, DEPLOY / "claims" / "metal3.yaml")
        return await install_claims(any_kubeconfig, path, "cluster-api.yaml")

    return asyncio.run(install(tmp_path_factory.mktemp("own") / "kubeconfig"))


class Workload:
    """Random steps of users and machines."""

    def __init__(self, cluster: ClaimCluster, chance: random.Random) -> None:
        self._cluster = cluster
        self._chance = chance
        self._names = (f"m{number}" for number in range(10 * STEPS))
        self.claims: dict[str, str] = {}
        """The pools of all claims that nobody has deleted."""
        self.stopping: dict[str, str | None] = {}
        """The deleted claims whose machines still run, and the addresses that they had."""

    async def step(self) -> None:
        """One step, and a random pause."""
        steps = [self.create] * 5 + [self.delete] * 4 + [self.restart] * 2 + [self.move]
        steps += [self.stop_machines, self.delete_pool, self.apply_pools, self.resize_neighbour]
        await self._chance.choice(steps)()
        await asyncio.sleep(self._chance.choice((0, 0, 0.02, 0.2)))

    async def create(self) -> None:
        """Creates a claim, sometimes with a name that was in use just now."""
        if len(self.claims) < CLAIMS_MAX:
            name = next(self._names) if self._chance.random() < 0.7 else "again"
            pool = self._chance.choice((*RANGES,))
            reference = {"apiGroup": GROUP, "kind": POOLS.name, "name": pool}
            spec = {"poolRef": reference, "clusterName": "prod"}
            finalizers = self._chance.choice(([], [MACHINE_FINALIZER]))
            with suppress(ExistsError):
                await self._cluster.make(CLAIMS, name, spec, finalizers=finalizers)
                self.claims[name] = pool

    async def delete(self) -> None:
        """Deletes a claim."""
        if self.claims:
            name = self._chance.choice((*self.claims,))
            del self.claims[name]
            claim = await self._cluster.item(CLAIMS, name)
            if MACHINE_FINALIZER in claim["metadata"].get("finalizers", ()):
                self.stopping[name] = _served(await self._cluster.items(ADDRESSES)).get(name)
            await self._cluster.client.delete(CLAIMS, name, self._cluster.namespace)

    async def stop_machines(self) -> None:
        """Removes the machines' finalizers from all deleted claims."""
        while self.stopping:
            name, _ = self.stopping.popitem()
            finalizers = (await self._cluster.item(CLAIMS, name))["metadata"]["finalizers"]
            finalizers.remove(MACHINE_FINALIZER)
            await self._cluster.change(CLAIMS, name, metadata={"finalizers": finalizers})

    async def delete_pool(self) -> None:
        """Deletes a pool by mistake."""
        with suppress(NotFoundError):
            await self._cluster.client.delete(POOLS, self._chance.choice((*RANGES,)), self._cluster.namespace)

    async def apply_pools(self) -> None:
        """Creates the pools that do not exist."""
        for name, addresses in RANGES.items():
            with suppress(ExistsError):
                await self._cluster.make(POOLS, name, {"addresses": [addresses], "prefix": 24})

    async def resize_neighbour(self) -> None:
        """Changes the range of the pool with the preallocation."""
        addresses = {"start": PREALLOCATED, "end": f"10.7.0.{self._chance.randint(5, 12)}"}
        await self._cluster.change(metal3.POOLS, "neighbour", spec={"pools": [addresses]})

    async def restart(self) -> None:
        """Stops the controller, wherever it is, and starts another one."""
        await self._cluster.stop()
        self._cluster.start()

    async def move(self) -> None:
        """Pauses the Cluster, replaces all objects as `clusterctl move` does, and resumes it."""
        await self.stop_machines()
        cluster = self._cluster
        polling = cluster.polling()
        while any("deletionTimestamp" in item["metadata"] for item in await cluster.items(CLAIMS)):
            await polling.pause("clusterctl moves nothing that is being deleted")
        await cluster.change(CLUSTERS, "prod", spec={"paused": True})
        await cluster.settle()  # clusterctl waits until controllers have noticed, too
        moved = [(kind, item) for kind in (POOLS, CLAIMS, ADDRESSES) for item in await cluster.items(kind)]
        for kind, item in reversed(moved):
            name = item["metadata"]["name"]
            with suppress(NotFoundError):
                await cluster.change(kind, name, metadata={"finalizers": []})
                await cluster.delete(kind, name)
        for kind, item in moved:
            about = {key: item["metadata"].get(key) for key in ("finalizers", "labels")}
            await cluster.make(kind, item["metadata"]["name"], item["spec"], **about)
        await cluster.change(CLUSTERS, "prod", spec={"paused": False})


def check(workload: Workload, addresses: list[Object]) -> None:
    """Checks that no address has two holders, and that running machines keep their addresses."""
    texts = [PREALLOCATED, *(item["spec"]["address"] for item in addresses)]
    assert len(texts) == len({*texts}), texts
    assert {(name, ip) for name, ip in workload.stopping.items() if ip} <= _served(addresses).items()


def _served(addresses: list[Object]) -> dict[str, str]:
    """The address of each claim that has one."""
    return {item["spec"]["claimRef"]["name"]: item["spec"]["address"] for item in addresses}


def _numbers(pool: str) -> range:
    """The addresses of a pool."""
    _, addresses = parse_range(RANGES[pool])
    return range(addresses.start, addresses.stop)


def is_settled(workload: Workload, addresses: list[Object], keys: dict[str, str]) -> bool:
    """Whether all claims are served that can be, and daemons and objects agree."""
    served = _served(addresses)
    waiting = {pool for name, pool in workload.claims.items() if name not in served}
    used = {parse_address(text)[1] for text in (PREALLOCATED, *served.values())}
    can_be_served = any(number not in used for pool in waiting for number in _numbers(pool))
    allocated = {key.rpartition("/")[2]: text for key, text in keys.items()}
    return served == allocated and served.keys() <= workload.claims.keys() and not can_be_served


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
async def test_random_steps(api_server: ApiServer, daemon: Daemon, own: Path, seed: int) -> None:
    """After random steps, no address is assigned twice or leaked, and every claim that can be is served."""
    async with serving_claims(api_server.kubeconfig, daemon, own, f"w{seed}") as cluster:
        await cluster.make(CLUSTERS, "prod", {"paused": False})
        spec = {"pools": [{"subnet": "10.7.0.0/28"}], "preAllocations": {"absent": PREALLOCATED}}
        await cluster.make(metal3.POOLS, "neighbour", {"namePrefix": "neighbour", **spec})
        await cluster.until(metal3.POOLS, "neighbour", lambda item: item.get("status"))
        workload = Workload(cluster, random.Random(seed))
        await workload.apply_pools()
        for _ in range(STEPS):
            await workload.step()
            check(workload, await cluster.items(ADDRESSES))
        await settle(cluster, workload)
        await check_findings(cluster, workload)
        while workload.claims:
            await workload.delete()
        await settle(cluster, workload)
        await check_findings(cluster, workload)
        for name in RANGES:
            with suppress(NotFoundError):
                await cluster.delete(POOLS, name)
        await cluster.delete(metal3.POOLS, "neighbour")
        assert not await cluster.items(CLAIMS)


async def check_findings(cluster: ClaimCluster, workload: Workload) -> None:
    """`check --all` reports a problem if a claim has no address, and otherwise none."""
    await cluster.settle()
    assert cluster.leader is not None
    problems = await check_later(cluster.leader, cluster.daemon)
    served = {item["spec"]["claimRef"]["name"] for item in await cluster.items(ADDRESSES)}
    expected = {"object-unserved"} if workload.claims.keys() - served else set()
    assert {problem["kind"] for problem in problems} == expected, problems


async def settle(cluster: ClaimCluster, workload: Workload) -> None:
    """Waits until everything is as it must be."""
    await workload.stop_machines()
    polling = cluster.polling()
    while not is_settled(workload, addresses := await cluster.items(ADDRESSES), cluster.keys()):
        check(workload, addresses)
        await workload.apply_pools()
        await polling.pause(workload.claims, addresses, cluster.keys(), cluster.reports[-5:])
