"""The lifecycle of claims on real API servers, with a real daemon and the manifests' RBAC permissions."""

from __future__ import annotations

import asyncio
import itertools
import random
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import apply
from simulations.testbeds.waiting import async_wait_until
from support.machine_claims import ClaimCluster, install_claims, serving_claims
from weaveipam.controller.machine_claims.cluster_api import ADDRESSES, CLAIMS, GROUP
from weaveipam.controller.machine_claims.contract import CLUSTER_LABEL, MOVED
from weaveipam.controller.machine_claims.controller import CLUSTERS, MACHINES
from weaveipam.controller.machine_claims.restores import ASSIGNED, RESTORE_S, RESTORED_BY
from weaveipam.controller.manager import POLL_MAX_S
from weaveipam.core.protocol.values import MANAGED_BY_LABEL
from weaveipam.kube.client import NAMESPACES, Kind, Object
from weaveipam.kube.objects import DEFINITIONS, condition_of

DEPLOY = Path(__file__).parents[3] / "deploy"
POOLS = Kind("inclusterippools", GROUP, "v1alpha2", "InClusterIPPool")
PREFIX_POOLS = Kind("inclusterprefixpools", GROUP, "v1alpha2", "InClusterPrefixPool")
GLOBAL_POOLS = Kind("globalinclusterippools", GROUP, "v1alpha2", "GlobalInClusterIPPool")


async def pool(cluster: ClaimCluster, name: str, kind: Kind = POOLS, **spec: Any) -> Object:
    """Creates a pool."""
    return await cluster.make(kind, name, {"prefix": 24, **spec})


async def claim(cluster: ClaimCluster, name: str, pool: str, kind: Kind = POOLS, **more: Any) -> Object:
    """Creates a claim."""
    reference = {"apiGroup": GROUP, "kind": kind.name, "name": pool}
    return await cluster.make(CLAIMS, name, {"poolRef": reference, **more})


async def served(cluster: ClaimCluster, name: str) -> str:
    """Waits until a claim has an address, and returns it."""
    item = await cluster.until(CLAIMS, name, lambda item: (item.get("status") or {}).get("addressRef"))
    address = await cluster.item(ADDRESSES, item["status"]["addressRef"]["name"])
    return str(address["spec"]["address"])


async def refused(cluster: ClaimCluster, name: str, reason: str) -> str:
    """Waits until a claim says why it has no address, and returns the message."""
    item = await cluster.until(CLAIMS, name, lambda item: condition_of(item, "Ready").get("reason") == reason)
    return str(condition_of(item, "Ready")["message"])


async def counted(cluster: ClaimCluster, kind: Kind, name: str, *counts: int) -> None:
    """Waits until a pool shows its total, free and used addresses, and those that are out of range."""
    wanted = dict(zip(("total", "free", "used", "outOfRange"), counts, strict=True))
    await cluster.until(kind, name, lambda item: (item.get("status") or {}).get("ipAddresses") == wanted)


async def says(cluster: ClaimCluster, pool: str, message: str) -> None:
    """Waits until the status of a pool has a message."""
    await cluster.until(POOLS, pool, lambda item: message in condition_of(item, "Ready").get("message", ""))


@pytest.fixture(scope="module")
def own(any_kubeconfig: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The controller's kubeconfig, after the installation."""
    return asyncio.run(
        install_claims(any_kubeconfig, tmp_path_factory.mktemp("own") / "kubeconfig", "cluster-api.yaml")
    )


@pytest.mark.nightly
async def test_a_lost_node(any_kubeconfig: Path, pair: list[Daemon], own: Path) -> None:
    """The next leader serves claims from the addresses that remain, and the others when the node is back."""
    lost, left = pair
    async with serving_claims(any_kubeconfig, lost, own, "lost-node") as cluster:
        await pool(cluster, "lan", addresses=["10.1.0.0/24"])
        await claim(cluster, "first", "lan")
        assert "10.1.0.1" == await served(cluster, "first")
        await cluster.stop()
        lost.kill()
        await async_wait_until(lambda: left.ask("GET", "/v1/status")["members_alive"] == 1)
        cluster.daemon = left
        cluster.start()

        await claim(cluster, "second", "lan")
        assert "10.1.0.128" == await served(cluster, "second")
        await cluster.change(POOLS, "lan", spec={"addresses": ["10.1.0.0-10.1.0.128"]})
        await counted(cluster, POOLS, "lan", 128, 126, 2, 0)
        await claim(cluster, "third", "lan")
        assert "weaveipam peer remove a" in await refused(cluster, "third", "AllocationFailed")
        await cluster.change(POOLS, "lan", spec={"addresses": ["10.1.0.0-10.1.1.3"], "prefix": 16})
        await cluster.until(POOLS, "lan", lambda item: condition_of(item, "Ready")["reason"] == "ChangeWaits")
        await cluster.change(POOLS, "lan", spec={"addresses": ["10.1.0.0-10.1.0.128"], "prefix": 24})
        await cluster.until(POOLS, "lan", lambda item: condition_of(item, "Ready")["reason"] == "Ready")
        lost.start()
        assert "10.1.0.2" == await served(cluster, "third")
        await cluster.delete(CLAIMS, "first", "second", "third")
        await cluster.delete(POOLS, "lan")


async def machine_with_two_networks(cluster: ClaimCluster) -> None:
    """Each network of a machine has its own pool and claim, and both addresses arrive."""
    await claim(cluster, "m1-nic1", "lan")
    assert "there is no InClusterIPPool lan" in await refused(cluster, "m1-nic1", "PoolNotReady")
    await pool(cluster, "lan", addresses=["10.1.0.0/24"], gateway="10.1.0.1")
    await pool(cluster, "san", GLOBAL_POOLS, addresses=["10.2.0.9-10.2.0.10"])
    await claim(cluster, "m1-nic2", "san", GLOBAL_POOLS)

    assert ["10.1.0.2", "10.2.0.9"] == [await served(cluster, name) for name in ("m1-nic1", "m1-nic2")]
    assert ["10.1.0.2", "10.2.0.9"] == sorted(cluster.keys().values())
    address, item = await cluster.item(ADDRESSES, "m1-nic1"), await cluster.item(CLAIMS, "m1-nic1")
    assert "10.1.0.1" == address["spec"]["gateway"]
    assert [("IPAddressClaim", True), ("InClusterIPPool", False)] == [
        (owner["kind"], owner["controller"]) for owner in address["metadata"]["ownerReferences"]
    ]
    assert item["metadata"]["uid"] == address["metadata"]["ownerReferences"][0]["uid"]
    await counted(cluster, POOLS, "lan", 253, 252, 1, 0)

    await cluster.client.delete(POOLS, "lan", cluster.namespace)
    await says(cluster, "lan", "keep the claims of running machines")
    await cluster.delete(CLAIMS, "m1-nic1", "m1-nic2")
    await cluster.until(POOLS, "lan", lambda item: not item)
    await cluster.delete(GLOBAL_POOLS, "san")


async def full_pool(cluster: ClaimCluster) -> None:
    """A claim waits until another one is deleted, or the pool grows."""
    await pool(cluster, "small", addresses=["10.1.0.5"])
    await claim(cluster, "a", "small")
    await served(cluster, "a")
    for name in "bc":
        await claim(cluster, name, "small")
        assert "pool small is full (1 of 1 in use)" in await refused(cluster, name, "PoolExhausted")
    await cluster.delete(CLAIMS, "a")
    assert "10.1.0.5" == await served(cluster, "b")
    await cluster.change(POOLS, "small", spec={"addresses": ["10.1.0.5-10.1.0.6"]})
    assert "10.1.0.6" == await served(cluster, "c")
    await cluster.change(POOLS, "small", spec={"addresses": ["10.1.0.6"]})
    await counted(cluster, POOLS, "small", 1, -1, 2, 1)
    await says(cluster, "small", "10.1.0.5 is in use, but not in InClusterIPPool small")
    await cluster.delete(CLAIMS, "b", "c")
    await cluster.delete(POOLS, "small")


async def oldest_first(cluster: ClaimCluster) -> None:
    """Addresses that became free while no controller ran go to the claims that have waited longest."""
    await pool(cluster, "small", addresses=["10.1.0.5"])
    await claim(cluster, "first", "small")
    await served(cluster, "first")
    for name in "zyxw":
        await claim(cluster, name, "small")
        await refused(cluster, name, "PoolExhausted")
    await cluster.stop()
    await claim(cluster, "a", "small")
    await cluster.change(POOLS, "small", spec={"addresses": ["10.1.0.5-10.1.0.6"]})
    cluster.start()

    assert "10.1.0.6" == await served(cluster, "z")
    await refused(cluster, "a", "PoolExhausted")
    for before, name in itertools.pairwise("zyxwa"):
        await cluster.delete(CLAIMS, before)
        assert "10.1.0.6" == await served(cluster, name)
    await cluster.delete(CLAIMS, "first", "a")
    await cluster.delete(POOLS, "small")


async def certain_address(cluster: ClaimCluster) -> None:
    """A claim gets the address that its annotation names."""
    await pool(cluster, "any", addresses=["10.1.0.0/24"])
    reference = {"apiGroup": GROUP, "kind": POOLS.name, "name": "any"}
    await cluster.make(CLAIMS, "a", {"poolRef": reference}, annotations={"ipAddress": "10.1.0.77"})

    assert "10.1.0.77" == await served(cluster, "a")
    await cluster.delete(CLAIMS, "a")
    await cluster.delete(POOLS, "any")


async def foreign_users(cluster: ClaimCluster) -> None:
    """A claim never gets the address of a pod, nor a pod that of a claim."""
    cluster.daemon.ask("POST", "/v1/allocations", {"key": "pod", "address": "10.32.0.9"})
    await pool(cluster, "pods", addresses=["10.32.0.9-10.32.0.10"])
    await claim(cluster, "a", "pods")
    assert "10.32.0.10" == await served(cluster, "a")
    await claim(cluster, "b", "pods")
    assert "10.32.0.9 is in use or excluded elsewhere" in await refused(cluster, "b", "PoolExhausted")
    cluster.daemon.ask("DELETE", "/v1/allocations/pod")
    assert "10.32.0.9" == await served(cluster, "b")
    await cluster.delete(CLAIMS, "a", "b")
    await cluster.delete(POOLS, "pods")


async def shared_addresses(cluster: ClaimCluster) -> None:
    """Pools can overlap. An address that one pool has assigned is skipped by the other until it is free."""
    await pool(cluster, "one", addresses=["10.1.0.5-10.1.0.6"])
    await pool(cluster, "two", GLOBAL_POOLS, addresses=["10.1.0.6-10.1.0.7"])
    for name, source, kind in (("a", "one", POOLS), ("b", "two", GLOBAL_POOLS), ("c", "one", POOLS)):
        await claim(cluster, name, source, kind)
        if name != "c":
            await served(cluster, name)
    await refused(cluster, "c", "PoolExhausted")
    await cluster.delete(CLAIMS, "b")
    assert "10.1.0.6" == await served(cluster, "c")
    await cluster.delete(CLAIMS, "a", "c")
    await cluster.delete(POOLS, "one")
    await cluster.delete(GLOBAL_POOLS, "two")


async def pauses(cluster: ClaimCluster) -> None:
    """Claims of a missing or paused Cluster, and those of a paused pool, wait."""
    paused = {"annotations": {"cluster.x-k8s.io/paused": ""}}
    resumed = {"annotations": {"cluster.x-k8s.io/paused": None}}
    await pool(cluster, "lan", addresses=["10.1.0.0/24"])
    await claim(cluster, "a", "lan", clusterName="prod")
    await cluster.eventually(lambda: "until Cluster prod exists" in str(cluster.reports))
    await cluster.make(CLUSTERS, "prod", {"paused": True})
    await cluster.settle()
    assert "finalizers" not in (await cluster.item(CLAIMS, "a"))["metadata"]
    await cluster.change(CLUSTERS, "prod", spec={"paused": False})
    await served(cluster, "a")
    await cluster.stop()  # a running controller could see the next claim before the pause
    await cluster.change(POOLS, "lan", metadata=paused)
    cluster.start()
    await claim(cluster, "b", "lan")
    await cluster.client.delete(CLAIMS, "a", cluster.namespace)
    await cluster.settle()
    assert "status" not in await cluster.item(CLAIMS, "b")
    assert await cluster.item(CLAIMS, "a")
    await cluster.client.delete(CLUSTERS, "prod", cluster.namespace)
    await cluster.change(POOLS, "lan", metadata=resumed)
    await served(cluster, "b")
    await cluster.until(CLAIMS, "a", lambda item: not item)
    await cluster.delete(CLAIMS, "b")
    await cluster.delete(POOLS, "lan")


async def unserved_claims(cluster: ClaimCluster) -> None:
    """A claim without an address is reported as unserved, unless it is paused or belongs to another IPAM."""

    async def unserved() -> list[str]:
        await cluster.settle()
        assert cluster.leader is not None
        finders = [find for each in cluster.leader.manager.controllers.values() for find in each.unserved]
        return [
            item.name.partition("/")[2] for find in finders for item in find() if item.kind == CLAIMS.name
        ]

    await pool(cluster, "small", addresses=["10.1.0.5"])
    await cluster.make(CLUSTERS, "prod", {"paused": False})
    await claim(cluster, "a", "small")
    await served(cluster, "a")
    await claim(cluster, "b", "small", clusterName="prod")
    await refused(cluster, "b", "PoolExhausted")
    await cluster.make(
        CLAIMS, "foreign", {"poolRef": {"apiGroup": "example.com", "kind": "Pool", "name": "p"}}
    )
    assert await unserved() == ["b"]

    for kind, name in ((CLAIMS, "b"), (POOLS, "small")):
        await cluster.change(kind, name, metadata={"annotations": {"cluster.x-k8s.io/paused": ""}})
        assert await unserved() == []
        await cluster.change(kind, name, metadata={"annotations": {"cluster.x-k8s.io/paused": None}})
        assert await unserved() == ["b"]
    await cluster.change(CLUSTERS, "prod", spec={"paused": True})
    assert await unserved() == []
    await cluster.delete(CLUSTERS, "prod")
    await cluster.delete(CLAIMS, "b", "a", "foreign")
    await cluster.delete(POOLS, "small")


async def grace(cluster: ClaimCluster) -> None:
    """A released address is not reused immediately, unless the pool is being deleted."""
    await pool(cluster, "slow", addresses=["10.1.0.5"], addressReuseGracePeriodSeconds=600)
    await claim(cluster, "a", "slow")
    await served(cluster, "a")
    await cluster.client.delete(CLAIMS, "a", cluster.namespace)
    await cluster.advance(300)
    assert await cluster.item(CLAIMS, "a")
    await cluster.advance(300)
    await cluster.until(CLAIMS, "a", lambda item: not item)
    await cluster.change(POOLS, "slow", spec={"addressReuseGracePeriodSeconds": 3600})
    await claim(cluster, "b", "slow")
    await served(cluster, "b")
    await cluster.client.delete(CLAIMS, "b", cluster.namespace)
    await cluster.delete(POOLS, "slow")
    await cluster.until(CLAIMS, "b", lambda item: not item)


async def deleted_pool(cluster: ClaimCluster) -> None:
    """A deleted pool serves claims and follows edits until its last claim is gone, unless it was moved."""
    await pool(cluster, "oops", addresses=["10.1.0.5"])
    await claim(cluster, "a", "oops")
    await served(cluster, "a")
    await cluster.client.delete(POOLS, "oops", cluster.namespace)
    await cluster.until(POOLS, "oops", lambda item: "will vanish" in condition_of(item, "Ready")["message"])
    await claim(cluster, "b", "oops")
    await cluster.change(POOLS, "oops", spec={"addresses": ["10.1.0.5-10.1.0.9"]})
    assert "10.1.0.6" == await served(cluster, "b")

    await cluster.change(POOLS, "oops", metadata={"annotations": {MOVED: ""}})
    await cluster.until(POOLS, "oops", lambda item: condition_of(item, "Ready")["status"] == "False")
    await claim(cluster, "c", "oops")
    assert "is being deleted" in await refused(cluster, "c", "PoolNotReady")
    await cluster.delete(CLAIMS, "a", "b", "c")
    await cluster.until(POOLS, "oops", lambda item: not item)


async def held_by_machine(cluster: ClaimCluster) -> None:
    """A deleted claim keeps its address until its machine has removed its finalizer."""
    await pool(cluster, "one", addresses=["10.1.0.5"])
    await claim(cluster, "a", "one")
    await served(cluster, "a")
    ours = (await cluster.item(CLAIMS, "a"))["metadata"]["finalizers"]
    await cluster.change(CLAIMS, "a", metadata={"finalizers": [*ours, "example.org/machine"]})
    await cluster.client.delete(CLAIMS, "a", cluster.namespace)
    await claim(cluster, "b", "one")
    await refused(cluster, "b", "PoolExhausted")
    await cluster.advance(600)
    assert await cluster.item(ADDRESSES, "a")

    await cluster.change(CLAIMS, "a", metadata={"finalizers": ours})
    assert "10.1.0.5" == await served(cluster, "b")
    await cluster.delete(CLAIMS, "b")
    await cluster.delete(POOLS, "one")


async def wrong_pools(cluster: ClaimCluster) -> None:
    """The pool and its claims say what is wrong, and the claims are served when it is corrected."""
    await pool(cluster, "bad", addresses=["10.1.0.5", "10.9.0.5"])
    bad = await cluster.until(POOLS, "bad", lambda item: condition_of(item, "Ready"))
    await claim(cluster, "a", "bad")
    assert "not all are in one network" in await refused(cluster, "a", "PoolNotReady")
    assert "InClusterIPPool bad is invalid. addresses: " in condition_of(bad, "Ready")["message"]
    await cluster.change(POOLS, "bad", spec={"addresses": ["10.9.0.5"]})
    assert "10.9.0.5" == await served(cluster, "a")
    await cluster.delete(CLAIMS, "a")
    await cluster.delete(POOLS, "bad")


async def blocks(cluster: ClaimCluster) -> None:
    """Claims of a prefix pool get blocks, which the daemon allocates as a whole."""
    spec = {"prefixes": ["fd00:9::/62"], "excludedPrefixes": ["fd00:9::1"], "gateway": "fe80::1"}
    await cluster.make(PREFIX_POOLS, "blocks", spec)
    for name in "ab":
        await claim(cluster, name, "blocks", PREFIX_POOLS)
        await served(cluster, name)
    assert ["fd00:9:0:1::/64", "fd00:9:0:2::/64"] == sorted(cluster.keys().values())
    spec = (await cluster.item(ADDRESSES, "b"))["spec"]
    assert ("fe80::1", 64) == (spec["gateway"], spec["prefix"])
    await counted(cluster, PREFIX_POOLS, "blocks", 3, 1, 2, 0)
    await cluster.delete(CLAIMS, "a", "b")
    await cluster.delete(PREFIX_POOLS, "blocks")


async def foreground_deletion(cluster: ClaimCluster) -> None:
    """The claim goes, but its address stays until the Machine has gone, even across a restart."""
    await pool(cluster, "lan", addresses=["10.1.0.1-10.1.0.2"])
    await cluster.make(CLUSTERS, "prod", {"paused": False})
    for name in ("old", "unrelated"):
        await cluster.make(MACHINES, name, {}, labels={CLUSTER_LABEL: "prod"})
    await claim(cluster, "nic", "lan", clusterName="prod")
    assert "10.1.0.1" == await served(cluster, "nic")
    path = MACHINES.path(cluster.namespace, "old")
    await cluster.client._call("DELETE", path, {"propagationPolicy": "Foreground"})
    await cluster.settle()
    await cluster.client.delete(ADDRESSES, "nic", cluster.namespace)  # as the garbage collector does
    await cluster.delete(CLAIMS, "nic")
    assert not (await cluster.item(ADDRESSES, "nic"))["metadata"].get("ownerReferences")

    await cluster.stop()
    cluster.start()
    await claim(cluster, "other", "lan")
    assert "10.1.0.2" == await served(cluster, "other")
    await claim(cluster, "nic", "lan")
    assert "until Machine old has gone" in await refused(cluster, "nic", "AllocationFailed")
    await cluster.change(MACHINES, "old", metadata={"finalizers": None})
    assert "10.1.0.1" == await served(cluster, "nic")
    await cluster.delete(CLAIMS, "nic", "other")
    for kind, name in ((POOLS, "lan"), (MACHINES, "unrelated"), (CLUSTERS, "prod")):
        await cluster.delete(kind, name)


async def restarts(cluster: ClaimCluster) -> None:
    """However often the controller stops in the middle of its work, all claims get addresses of their own."""
    await pool(cluster, "lan", addresses=["10.1.0.0/24"])
    names = [f"m{number}" for number in range(30)]
    for name in names:
        await claim(cluster, name, "lan")
    chance = random.Random(27)
    for is_deleting in (False, True):
        if is_deleting:
            found = [await served(cluster, name) for name in names]
            assert len(names) == len({*found}) == len(cluster.keys())
            for name in names:
                await cluster.client.delete(CLAIMS, name, cluster.namespace)
        for _ in range(6):
            await cluster.stop()
            cluster.start()
            await asyncio.sleep(chance.uniform(0.1, 0.4))
    for name in names:
        await cluster.until(CLAIMS, name, lambda item: not item)
    await cluster.delete(POOLS, "lan")


async def lost_store(cluster: ClaimCluster) -> None:
    """The next controller allocates the addresses of objects again, and releases those without one."""
    await pool(cluster, "lan", addresses=["10.1.0.0/24"])
    await claim(cluster, "a", "lan")
    await served(cluster, "a")
    await cluster.stop()
    before = cluster.keys()
    for key in before:
        cluster.daemon.ask("DELETE", f"/v1/allocations/{key}")
    left = {
        "key": "claim/cluster-api/machines/gone",
        "address": "10.1.0.2",
        "cluster_key": True,
        "labels": {MANAGED_BY_LABEL: "claims"},
    }
    cluster.daemon.ask("POST", "/v1/allocations", left)
    cluster.start()
    await cluster.until_allocated(*before.values())
    assert before == cluster.keys()
    await cluster.delete(CLAIMS, "a")
    await cluster.delete(POOLS, "lan")


async def move(cluster: ClaimCluster) -> None:
    """After `clusterctl move`, each claim has the same address as before."""
    await cluster.make(CLUSTERS, "prod", {"paused": True})
    await pool(cluster, "lan", addresses=["10.1.0.0/24"])
    about = {"finalizers": [f"{GROUP}/ReleaseAddress"], "labels": {"cluster.x-k8s.io/cluster-name": "prod"}}
    reference = {"apiGroup": GROUP, "kind": POOLS.name, "name": "lan"}
    item = await cluster.make(CLAIMS, "a", {"poolRef": reference}, **about)
    spec = {"claimRef": {"name": "a"}, "poolRef": reference, "address": "10.1.0.77", "prefix": 24}
    await cluster.make(ADDRESSES, "a", spec)
    await claim(cluster, "b", "lan")
    await served(cluster, "b")
    assert "status" not in item
    await cluster.change(CLUSTERS, "prod", spec={"paused": False})

    assert "10.1.0.77" == await served(cluster, "a")
    address = await cluster.item(ADDRESSES, "a")
    assert [f"{GROUP}/ProtectAddress"] == address["metadata"]["finalizers"]
    assert item["metadata"]["uid"] == address["metadata"]["ownerReferences"][0]["uid"]
    assert {"10.1.0.1", "10.1.0.77"} == {*cluster.keys().values()}
    await cluster.delete(CLAIMS, "a", "b")
    await cluster.delete(POOLS, "lan")
    await cluster.delete(CLUSTERS, "prod")


async def move_away(cluster: ClaimCluster, name: str) -> None:
    """Deletes a claim of a global pool as `clusterctl move` does, which leaves its address object."""
    await cluster.change(CLAIMS, name, metadata={"annotations": {MOVED: ""}})
    await cluster.client.delete(CLAIMS, name, cluster.namespace)
    await cluster.change(CLAIMS, name, metadata={"finalizers": None})
    await cluster.until(ADDRESSES, name, lambda item: not item["metadata"].get("finalizers"))


async def moved_away(cluster: ClaimCluster) -> None:
    """A global pool stays after `clusterctl move`, and no other claim gets the address of a moved machine."""
    await pool(cluster, "all", GLOBAL_POOLS, addresses=["10.1.0.0/24"])
    await claim(cluster, "a", "all", GLOBAL_POOLS)
    assert "10.1.0.1" == await served(cluster, "a")
    await move_away(cluster, "a")

    await claim(cluster, "b", "all", GLOBAL_POOLS)
    assert "10.1.0.2" == await served(cluster, "b")
    await cluster.delete(ADDRESSES, "a")
    await cluster.delete(CLAIMS, "b")
    await cluster.delete(GLOBAL_POOLS, "all")


async def arrive(cluster: ClaimCluster, name: str, ip: str, kind: Kind = POOLS) -> None:
    """Creates a claim of the Cluster `prod` for the pool `lan`, which records an address."""
    spec = {"clusterName": "prod", "poolRef": {"apiGroup": GROUP, "kind": kind.name, "name": "lan"}}
    await cluster.make(CLAIMS, name, spec, annotations={ASSIGNED: ip})


async def address_arrives(cluster: ClaimCluster, name: str, ip: str, kind: Kind = POOLS) -> None:
    """Creates the address object for a claim of `arrive`."""
    reference = {"apiGroup": GROUP, "kind": kind.name, "name": "lan"}
    spec = {"claimRef": {"name": name}, "poolRef": reference, "address": ip, "prefix": 24}
    await cluster.make(ADDRESSES, name, spec)


async def claims_during_a_move(cluster: ClaimCluster) -> None:
    """A paused claim withholds its address, even across a restart, until it is served or deleted."""
    await cluster.make(CLUSTERS, "prod", {"paused": True})
    await arrive(cluster, "a", "10.1.0.1")
    await pool(cluster, "lan", addresses=["10.1.0.1-10.1.0.3"])
    await arrive(cluster, "b", "10.1.0.2")
    await claim(cluster, "new", "lan")
    assert "10.1.0.3" == await served(cluster, "new")
    await cluster.stop()
    await claim(cluster, "late", "lan")
    cluster.start()
    assert "10.1.0.1 is kept for the claim machines/a" in await refused(cluster, "late", "PoolExhausted")
    await cluster.delete(CLAIMS, "b")
    assert "10.1.0.2" == await served(cluster, "late")

    await arrive(cluster, "forged", "10.1.0.3")
    await cluster.change(CLUSTERS, "prod", spec={"paused": False})
    assert "10.1.0.1" == await served(cluster, "a")
    await refused(cluster, "forged", "PoolExhausted")
    await cluster.delete(CLAIMS, "new")
    assert "10.1.0.3" == await served(cluster, "forged")
    await cluster.delete(CLAIMS, "a", "late", "forged")
    await cluster.delete(POOLS, "lan")
    await cluster.delete(CLUSTERS, "prod")


async def claim_before_a_move(cluster: ClaimCluster) -> None:
    """A moved claim whose address was taken before it arrived names the other user, and waits."""
    await pool(cluster, "lan", addresses=["10.1.0.0/24"])
    await claim(cluster, "new", "lan")
    await arrive(cluster, "a", await served(cluster, "new"))
    await address_arrives(cluster, "a", "10.1.0.1")
    await cluster.settle()
    await cluster.make(CLUSTERS, "prod", {"paused": False})
    message = await refused(cluster, "a", "AllocationFailed")
    assert "IPAddress machines/new" in message
    assert "keep the machine that had the address first" in message
    await cluster.delete(CLAIMS, "new")
    assert "10.1.0.1" == await served(cluster, "a")
    await cluster.delete(CLAIMS, "a")
    await cluster.delete(POOLS, "lan")
    await cluster.delete(CLUSTERS, "prod")


async def moved_back(cluster: ClaimCluster) -> None:
    """Leftovers yield to machines that return with other addresses, but not to an annotation alone."""
    await pool(cluster, "lan", GLOBAL_POOLS, addresses=["10.1.0.0/24"])
    for name in ("a", "b", "deleted", "elsewhere"):
        await claim(cluster, name, "lan", GLOBAL_POOLS)
        await served(cluster, name)
        await move_away(cluster, name)
    machines = {"b": "10.1.0.1", "a": "10.1.0.2", "successor": "10.1.0.3"}
    for name, ip in {**machines, "forged": "10.1.0.4"}.items():
        await arrive(cluster, name, ip, GLOBAL_POOLS)
    await address_arrives(cluster, "successor", "10.1.0.3", GLOBAL_POOLS)
    await cluster.settle()
    await cluster.make(CLUSTERS, "prod", {"paused": False})

    assert machines == {name: await served(cluster, name) for name in machines}
    assert "IPAddress machines/elsewhere" in await refused(cluster, "forged", "AllocationFailed")
    await cluster.delete(CLAIMS, "forged", *machines)
    await cluster.delete(ADDRESSES, "elsewhere")
    await cluster.delete(GLOBAL_POOLS, "lan")
    await cluster.delete(CLUSTERS, "prod")


async def objects_of_others(cluster: ClaimCluster) -> None:
    """An address object that somebody has created by hand keeps its address, and its name."""
    await pool(cluster, "lan", addresses=["10.1.0.5-10.1.0.6"])
    reference = {"apiGroup": GROUP, "kind": POOLS.name, "name": "lan"}
    spec = {"claimRef": {"name": "router"}, "poolRef": reference, "address": "10.1.0.5", "prefix": 24}
    await cluster.make(ADDRESSES, "a", spec)
    await counted(cluster, POOLS, "lan", 2, 1, 1, 0)
    await claim(cluster, "b", "lan")
    assert "10.1.0.6" == await served(cluster, "b")
    await cluster.delete(CLAIMS, "b")
    await claim(cluster, "a", "lan")
    assert "another claim has the IPAddress" in await refused(cluster, "a", "AllocationFailed")
    await cluster.delete(CLAIMS, "a")
    await cluster.until_allocated("10.1.0.5")
    await cluster.delete(ADDRESSES, "a")
    await cluster.delete(POOLS, "lan")


async def daemon_away(cluster: ClaimCluster) -> None:
    """Claims are served and deleted once the local daemon is back after an outage."""
    await pool(cluster, "lan", addresses=["10.1.0.0/24"])
    await claim(cluster, "a", "lan")
    await served(cluster, "a")
    cluster.daemon.kill()
    await claim(cluster, "b", "lan")
    await cluster.client.delete(CLAIMS, "a", cluster.namespace)
    await cluster.settle()
    cluster.daemon.start()
    cluster.daemon.wait_ready()
    await served(cluster, "b")
    await cluster.until(CLAIMS, "a", lambda item: not item)
    await cluster.delete(CLAIMS, "b")
    await cluster.delete(POOLS, "lan")


async def old_version(cluster: ClaimCluster) -> None:
    """Claims are served in clusters that have only the older version of their CRDs."""
    names = [f"{kind.plural}.{kind.group}" for kind in (CLUSTERS, CLAIMS, ADDRESSES)]
    await offer_newest(cluster, names, is_served=False)
    try:
        await pool(cluster, "lan", addresses=["10.1.0.0/24"])
        reference = {"apiGroup": GROUP, "kind": POOLS.name, "name": "lan"}
        claims = replace(CLAIMS, version="v1beta1")
        await cluster.make(claims, "a", {"poolRef": reference})
        item = await cluster.until(claims, "a", lambda item: (item.get("status") or {}).get("addressRef"))
        assert "Allocated" == condition_of(item, "Ready")["reason"]
        await cluster.delete(claims, "a")
        await cluster.delete(POOLS, "lan")
    finally:
        await offer_newest(cluster, names, is_served=True)


async def offer_newest(cluster: ClaimCluster, names: Iterable[str], *, is_served: bool) -> None:
    """Enables or disables the newest version of some CRDs, and restarts the controller."""
    await cluster.stop()
    for name in names:
        spec = (await cluster.client.get(DEFINITIONS, name))["spec"]
        spec["versions"][0]["served"] = is_served
        await cluster.client.patch(DEFINITIONS, name, {"spec": {"versions": spec["versions"]}})
        newest = Kind(spec["names"]["plural"], spec["group"], spec["versions"][0]["name"])
        await cluster.until_listable(newest, is_listable=is_served)
    cluster.start()


async def no_rights(cluster: ClaimCluster) -> None:
    """Without RBAC permissions for claims, the controller ignores them and logs nothing."""
    await cluster.stop()
    await cluster.client.delete(
        Kind("clusterrolebindings", "rbac.authorization.k8s.io"), "weaveipam-cluster-api"
    )
    try:
        await cluster.until_listable(CLAIMS, is_listable=False)
        before = len(cluster.reports)
        await claim(cluster, "a", "lan")
        async with cluster.managing() as run:
            for _ in range(2):
                await cluster.eventually(lambda: run.clock.timers)  # it waits for its next look
                assert not run.manager.controllers
                await run.advance(POLL_MAX_S)
        assert before == len(cluster.reports)
        assert "status" not in await cluster.item(CLAIMS, "a")
        await cluster.delete(CLAIMS, "a")
    finally:
        await apply(cluster.client, DEPLOY / "claims" / "cluster-api.yaml")
        await cluster.until_listable(CLAIMS, is_listable=True)


SCENES = (
    machine_with_two_networks,
    full_pool,
    oldest_first,
    pytest.param(certain_address, marks=pytest.mark.essential("machine claim")),
    foreign_users,
    shared_addresses,
    pauses,
    unserved_claims,
    grace,
    deleted_pool,
    held_by_machine,
    wrong_pools,
    blocks,
    foreground_deletion,
    restarts,
    lost_store,
    objects_of_others,
    daemon_away,
    move,
    moved_away,
    claims_during_a_move,
    claim_before_a_move,
    moved_back,
    old_version,
    no_rights,
)


@pytest.mark.slow
@pytest.mark.parametrize("scene", SCENES)
async def test_the_life_of_claims(
    any_kubeconfig: Path, module_daemon: Daemon, own: Path, scene: Callable[[ClaimCluster], Awaitable[None]]
) -> None:
    """Claims get addresses, keep them, wait for them, and release them."""
    async with (
        serving_claims(any_kubeconfig, module_daemon, own, "machines") as cluster,
        cluster.scene(CLAIMS, ADDRESSES, POOLS, PREFIX_POOLS, GLOBAL_POOLS, CLUSTERS),
    ):
        await scene(cluster)
        assert not await cluster.items(ADDRESSES)


@pytest.mark.slow
async def test_restored_claims_get_their_addresses(
    any_kubeconfig: Path, module_daemon: Daemon, own: Path
) -> None:
    """
    Restored claims get their addresses even if they arrive before their address objects, as with Velero.

    One of the claims has also lost its annotation.
    """
    async with serving_claims(any_kubeconfig, module_daemon, own, "restore") as cluster:
        await pool(cluster, "lan", addresses=["10.7.0.0/24"])
        before = {}
        for name in ("c", "b", "a"):
            await claim(cluster, name, "lan")
            before[name] = await served(cluster, name)
        await cluster.settle()
        await cluster.change(CLAIMS, "a", metadata={"annotations": None})
        await cluster.settle()
        claims, address = await cluster.items(CLAIMS), await cluster.item(ADDRESSES, "a")
        assert [False, True, True] == [ASSIGNED in it["metadata"].get("annotations", {}) for it in claims]
        await cluster.delete(CLAIMS, *before)
        await cluster.until_allocated()

        labels = {RESTORED_BY: "nightly"}
        await cluster.make(CLAIMS, "pending", claims[0]["spec"], labels=labels)
        for item in claims:
            about = item["metadata"]
            await cluster.make(
                CLAIMS, about["name"], item["spec"], labels=labels, annotations=about.get("annotations")
            )
            await cluster.settle()
        await cluster.make(ADDRESSES, "a", address["spec"])

        assert before == {name: await served(cluster, name) for name in before}
        await cluster.advance(RESTORE_S)
        assert "10.7.0.4" == await served(cluster, "pending")
        await cluster.delete(CLAIMS, "pending", *before)
        await cluster.delete(POOLS, "lan")


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["deleted", "foreground"])
async def test_a_terminating_namespace_frees_no_running_machine(
    any_kubeconfig: Path, module_daemon: Daemon, own: Path, ending: str
) -> None:
    """The claim waits for its Cluster, unless a deletion in the foreground makes that wait for the claim."""
    async with serving_claims(any_kubeconfig, module_daemon, own, f"ending-{ending}") as cluster:
        await pool(cluster, "lan", addresses=["10.1.0.0/24"])
        await cluster.make(CLUSTERS, "prod", {"paused": False}, finalizers=["example.org/machines"])
        await claim(cluster, "a", "lan", clusterName="prod")
        address = await served(cluster, "a")
        await cluster.client.delete(NAMESPACES, cluster.namespace)
        await cluster.settle()
        for kind, name in ((CLUSTERS, "prod"), (CLAIMS, "a"), (ADDRESSES, "a"), (POOLS, "lan")):
            await cluster.client.delete(kind, name, cluster.namespace)  # as the namespace controller does
        await cluster.settle()
        assert [address] == [*cluster.keys().values()]

        if ending == "deleted":
            await cluster.change(CLUSTERS, "prod", metadata={"finalizers": None})
        else:
            path = CLUSTERS.path(cluster.namespace, "prod")
            await cluster.client._call("DELETE", path, {"propagationPolicy": "Foreground"})
        await cluster.until(CLAIMS, "a", lambda item: not item)
        await cluster.until_allocated()
