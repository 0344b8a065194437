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
from support.loopback import own_place
from support.machine_claims import ClaimCluster, install_claims, serving_claims
from support.symptoms import check_later
from weaveipam.controller.machine_claims.cluster_api import ADDRESSES, CLAIMS, GROUP
from weaveipam.controller.machine_claims.controller import CLUSTERS
from weaveipam.kube.client import ExistsError, Kind, NotFoundError, Object

POOLS = Kind("inclusterippools", GROUP, "v1alpha2", "InClusterIPPool")
RANGES = {"low": "10.7.0.1-10.7.0.6", "high": "10.7.0.4-10.7.0.9"}
"""The addresses of both pools, which overlap."""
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
    return asyncio.run(
        install_claims(any_kubeconfig, tmp_path_factory.mktemp("own") / "kubeconfig", "cluster-api.yaml")
    )


class Workload:
    """Random steps of users and machines."""

    def __init__(self, cluster: ClaimCluster, chance: random.Random) -> None:
        self._cluster = cluster
        self._chance = chance
        self._names = (f"m{number}" for number in range(10 * STEPS))
        self.claims: dict[str, str] = {}
        """The pools of all claims that nobody has deleted."""

    async def step(self) -> None:
        """One step, and a random pause."""
        steps = [self.create] * 5 + [self.delete] * 4 + [self.restart] * 2 + [self.move]
        await self._chance.choice(steps)()
        await asyncio.sleep(self._chance.choice((0, 0, 0.02, 0.2)))

    async def create(self) -> None:
        """Creates a claim, sometimes with a name that was in use just now."""
        if len(self.claims) < CLAIMS_MAX:
            name = next(self._names) if self._chance.random() < 0.7 else "again"
            pool = self._chance.choice((*RANGES,))
            reference = {"apiGroup": GROUP, "kind": POOLS.name, "name": pool}
            with suppress(ExistsError):
                await self._cluster.make(CLAIMS, name, {"poolRef": reference, "clusterName": "prod"})
                self.claims[name] = pool

    async def delete(self) -> None:
        """Deletes a claim."""
        if self.claims:
            name = self._chance.choice((*self.claims,))
            del self.claims[name]
            await self._cluster.client.delete(CLAIMS, name, self._cluster.namespace)

    async def restart(self) -> None:
        """Stops the controller, wherever it is, and starts another one."""
        await self._cluster.stop()
        self._cluster.start()

    async def move(self) -> None:
        """Pauses the Cluster, replaces all objects as `clusterctl move` does, and resumes it."""
        cluster = self._cluster
        polling = cluster.polling()
        while any("deletionTimestamp" in item["metadata"] for item in await cluster.items(CLAIMS)):
            await polling.pause("clusterctl moves nothing that is being deleted")
        await cluster.change(CLUSTERS, "prod", spec={"paused": True})
        await cluster.settle()  # clusterctl waits until controllers have noticed, too
        moved = [(kind, item) for kind in (POOLS, CLAIMS, ADDRESSES) for item in await cluster.items(kind)]
        for kind, item in reversed(moved):
            name = item["metadata"]["name"]
            await cluster.change(kind, name, metadata={"finalizers": []})
            with suppress(NotFoundError):
                await cluster.delete(kind, name)
        for kind, item in moved:
            about = {key: item["metadata"].get(key) for key in ("finalizers", "labels")}
            await cluster.make(kind, item["metadata"]["name"], item["spec"], **about)
        await cluster.change(CLUSTERS, "prod", spec={"paused": False})


def check(addresses: list[Object]) -> None:
    """Checks that no address is in two objects."""
    texts = [item["spec"]["address"] for item in addresses]
    assert len(texts) == len({*texts}), texts


def _numbers(pool: str) -> range:
    """The addresses of a pool."""
    _, addresses = parse_range(RANGES[pool])
    return range(addresses.start, addresses.stop)


def is_settled(workload: Workload, addresses: list[Object], keys: dict[str, str]) -> bool:
    """Whether all claims are served that can be, and daemons and objects agree."""
    served = {item["spec"]["claimRef"]["name"]: item["spec"]["address"] for item in addresses}
    waiting = {pool for name, pool in workload.claims.items() if name not in served}
    used = {parse_address(text)[1] for text in served.values()}
    can_be_served = any(number not in used for pool in waiting for number in _numbers(pool))
    allocated = {key.rpartition("/")[2]: text for key, text in keys.items()}
    return served == allocated and served.keys() <= workload.claims.keys() and not can_be_served


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
async def test_random_steps(api_server: ApiServer, daemon: Daemon, own: Path, seed: int) -> None:
    """After random steps, no address is assigned twice or leaked, and every claim that can be is served."""
    async with serving_claims(api_server.kubeconfig, daemon, own, f"w{seed}") as cluster:
        await cluster.make(CLUSTERS, "prod", {"paused": False})
        for name, addresses in RANGES.items():
            await cluster.make(POOLS, name, {"addresses": [addresses], "prefix": 24})
        workload = Workload(cluster, random.Random(seed))
        for _ in range(STEPS):
            await workload.step()
            check(await cluster.items(ADDRESSES))
        await settle(cluster, workload)
        await check_findings(cluster, workload)
        for name in tuple(workload.claims):
            del workload.claims[name]
            await cluster.client.delete(CLAIMS, name, cluster.namespace)
        await settle(cluster, workload)
        await check_findings(cluster, workload)
        await cluster.delete(POOLS, *RANGES)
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
    polling = cluster.polling()
    while not is_settled(workload, addresses := await cluster.items(ADDRESSES), cluster.keys()):
        check(addresses)
        await polling.pause(workload.claims, addresses, cluster.keys(), cluster.reports[-5:])
