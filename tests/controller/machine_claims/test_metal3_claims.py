"""The lifecycle of Metal3 claims on real API servers, with a real daemon and the manifest's RBAC rules."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import apply
from support.machine_claims import DEPLOY, ClaimCluster, install_claims, serving_claims
from weaveipam.controller.machine_claims import cluster_api
from weaveipam.controller.machine_claims.contract import PAUSED
from weaveipam.controller.machine_claims.controller import CLUSTERS
from weaveipam.controller.machine_claims.metal3 import ADDRESSES, CLAIMS, POOLS
from weaveipam.controller.machine_claims.restores import ASSIGNED
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import ApiError, Client, Kind, Object
from weaveipam.kube.objects import condition_of


async def pool(cluster: ClaimCluster, name: str, *ranges: Object, **spec: Any) -> None:
    """Creates an IPPool."""
    await cluster.make(POOLS, name, {"namePrefix": name, "pools": list(ranges), "prefix": 24, **spec})


async def claim(cluster: ClaimCluster, name: str, pool: str, **about: Any) -> None:
    """Creates an IPClaim."""
    await cluster.make(CLAIMS, name, {"pool": {"name": pool}}, **about)


async def machine_claim(cluster: ClaimCluster, name: str, pool: str, **about: Any) -> None:
    """Creates an IPAddressClaim of Cluster API for an IPPool."""
    reference = {"apiGroup": POOLS.group, "kind": POOLS.name, "name": pool}
    await cluster.make(cluster_api.CLAIMS, name, {"poolRef": reference}, **about)


async def served(cluster: ClaimCluster, name: str, claims: Kind = CLAIMS) -> str:
    """Waits until a claim has an address and no error, and returns the address."""
    field, addresses = ("address", ADDRESSES) if claims is CLAIMS else ("addressRef", cluster_api.ADDRESSES)
    item = await cluster.until(claims, name, lambda item: (item.get("status") or {}).get(field))
    assert "errorMessage" not in item["status"]
    return str((await cluster.item(addresses, item["status"][field]["name"]))["spec"]["address"])


async def refused(cluster: ClaimCluster, name: str, error: str) -> None:
    """Waits until a claim shows an error."""
    await cluster.until(
        CLAIMS, name, lambda item: error in (item.get("status") or {}).get("errorMessage", "")
    )


@pytest.fixture(scope="module")
def own(any_kubeconfig: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The controller's kubeconfig, after the installation."""
    return asyncio.run(
        install_claims(any_kubeconfig, tmp_path_factory.mktemp("own") / "kubeconfig", "metal3.yaml")
    )


async def claims_during_a_move(cluster: ClaimCluster) -> None:
    """A paused claim withholds the address that it records, unless that is preallocated to another claim."""
    await pool(cluster, "lan", {"subnet": "10.1.0.0/24"}, preAllocations={"fixed": "10.1.0.9"})
    await claim(cluster, "moved", "lan", annotations={PAUSED: "", ASSIGNED: "10.1.0.1"})
    await claim(cluster, "forged", "lan", annotations={PAUSED: "", ASSIGNED: "10.1.0.9"})
    await claim(cluster, "static", "lan", annotations={"ipAddress": "10.1.0.1"})
    await refused(cluster, "static", "10.1.0.1 is kept for the claim")
    for name, address in (("new", "10.1.0.2"), ("fixed", "10.1.0.9")):
        await claim(cluster, name, "lan")
        assert address == await served(cluster, name)
    await cluster.change(CLAIMS, "moved", metadata={"annotations": {PAUSED: None}})
    assert "10.1.0.1" == await served(cluster, "moved")
    await cluster.delete(CLAIMS, "static", "moved", "forged", "new", "fixed")
    await cluster.delete(POOLS, "lan")


async def both_kinds_of_claims(cluster: ClaimCluster) -> None:
    """Both kinds of claims get what Metal3 would assign, and the pool shows all addresses in use."""
    await pool(cluster, "lan", {"subnet": "10.1.0.0/24"}, gateway="10.1.0.254", dnsServers=["10.1.0.2"])
    await claim(cluster, "a", "lan", labels={"rack": "7"})
    assert "10.1.0.1" == await served(cluster, "a")
    await machine_claim(cluster, "b", "lan")
    assert "10.1.0.2" == await served(cluster, "b", cluster_api.CLAIMS)

    mine, other = (await cluster.items(ADDRESSES))[0], (await cluster.items(cluster_api.ADDRESSES))[0]
    item = await cluster.until(
        POOLS, "lan", lambda item: len(item.get("status", {}).get("indexes") or ()) == 2
    )

    assert ["lan-10-1-0-1", "lan-10-1-0-2"] == [address["metadata"]["name"] for address in (mine, other)]
    assert {"rack": "7"} == mine["metadata"]["labels"]
    assert ["ipaddress.ipam.metal3.io"] == mine["metadata"]["finalizers"]
    assert {"prefix": 24, "gateway": "10.1.0.254", "dnsServers": ["10.1.0.2"]}.items() <= mine["spec"].items()
    assert {"apiGroup": "ipam.metal3.io", "kind": "IPPool", "name": "lan"} == other["spec"]["poolRef"]
    assert {"a": "10.1.0.1", "b": "10.1.0.2"} == item["status"]["indexes"]
    assert "True" == condition_of(item, "Ready")["status"]


async def full_pool(cluster: ClaimCluster) -> None:
    """A claim that found no address gets the next free one, without being created again."""
    await pool(
        cluster, "small", {"start": "10.2.0.5", "end": "10.2.0.5"}, {"start": "fd00:2::5", "end": "fd00:2::5"}
    )
    for name in ("a", "b"):
        await claim(cluster, name, "small", finalizers=["example.org/machine"] if name == "a" else [])
        await served(cluster, name)
    await claim(cluster, "c", "small")
    await refused(cluster, "c", "Exhausted IP Pools: ")

    await cluster.client.delete(CLAIMS, "a", cluster.namespace)
    await cluster.delete(CLAIMS, "b")
    assert "fd00:2::5" == await served(cluster, "c")
    assert 2 == len(await cluster.items(ADDRESSES))  # the machine of claim a still uses its address
    await cluster.change(CLAIMS, "a", metadata={"finalizers": ["ipclaim.ipam.metal3.io"]})
    await cluster.until(CLAIMS, "a", lambda item: not item)


async def certain_addresses(cluster: ClaimCluster) -> None:
    """Pre-allocated and requested addresses go to their claims only."""
    kept = {"mine": "fd00:3::0001"}
    await pool(cluster, "kept", {"start": "fd00:3::1", "end": "fd00:3::9"}, preAllocations=kept)
    await claim(cluster, "any", "kept")
    await claim(cluster, "mine", "kept")
    await claim(cluster, "fifth", "kept", annotations={"ipAddress": "fd00:3::5"})
    await machine_claim(cluster, "sixth", "kept", annotations={"ipAddress": "fd00:3::6"})

    assert ["fd00:3::2", "fd00:3::1", "fd00:3::5"] == [
        await served(cluster, name) for name in ("any", "mine", "fifth")
    ]
    assert "fd00:3::6" == await served(cluster, "sixth", cluster_api.CLAIMS)
    for name, address, error in (
        ("used", "fd00:3::5", "Requested IP not available: "),
        ("of-another", "fd00:3::1", "Requested IP not available: "),
        ("outside", "fd00:4::1", "Requested IP not available: fd00:4::1 is not in"),
        ("wrong", "five", "Invalid ipAddress annotation: "),
    ):
        await claim(cluster, name, "kept", annotations={"ipAddress": address})
        await refused(cluster, name, error)
    await cluster.change(CLAIMS, "wrong", metadata={"annotations": {"ipAddress": "fd00:3::7"}})
    assert "fd00:3::7" == await served(cluster, "wrong")
    await cluster.delete(CLAIMS, "fifth")
    assert "fd00:3::5" == await served(cluster, "used")


async def random_addresses(cluster: ClaimCluster) -> None:
    """Random addresses come from the first range until it is full, and skip manually created objects."""
    ranges = ({"start": "10.8.0.1", "end": "10.8.0.3"}, {"subnet": "10.8.1.0/24"})
    await pool(cluster, "dice", *ranges, allocationStrategy="random")
    reference = {"name": "dice", "namespace": cluster.namespace}
    spec = {"address": "10.8.0.2", "pool": reference, "claim": {**reference, "name": "printer"}}
    await cluster.make(ADDRESSES, "printer", spec)
    await cluster.until_allocated("10.8.0.2")  # otherwise the controller could see the claims first
    for name in ("a", "b", "c"):
        await claim(cluster, name, "dice")

    found = sorted([await served(cluster, name) for name in ("a", "b", "c")])

    assert ["10.8.0.1", "10.8.0.3"] == found[:2]
    assert found[2].startswith("10.8.1.")
    await cluster.delete(ADDRESSES, "printer")


async def same_prefix(cluster: ClaimCluster) -> None:
    """Two pools with the same addresses and names of objects do not disturb each other."""
    for name in ("first", "second"):
        await pool(cluster, name, {"start": "10.4.0.1", "end": "10.4.0.2"}, namePrefix="same")
        await claim(cluster, name, name)
        await served(cluster, name)

    assert ["same-10-4-0-1", "same-10-4-0-2"] == sorted(
        item["metadata"]["name"] for item in await cluster.items(ADDRESSES)
    )


async def lost_address(cluster: ClaimCluster) -> None:
    """If somebody deletes the object for an address by force, the claim gets the same address again."""
    await pool(cluster, "lost", {"subnet": "10.9.0.0/24"})
    for name in ("a", "b"):
        await claim(cluster, name, "lost")
        await served(cluster, name)
    before = await cluster.item(ADDRESSES, "lost-10-9-0-1")
    await cluster.client.delete(ADDRESSES, "lost-10-9-0-1", cluster.namespace)
    await cluster.change(ADDRESSES, "lost-10-9-0-1", metadata={"finalizers": None})

    def is_new(item: Object) -> bool:
        return bool(item) and item["metadata"]["uid"] != before["metadata"]["uid"]

    again = await cluster.until(ADDRESSES, "lost-10-9-0-1", is_new)
    assert before["spec"] == again["spec"]


async def move_from_metal3(cluster: ClaimCluster) -> None:
    """Claims keep the addresses that Metal3 gave them, and those that it refused get one."""
    await cluster.stop()
    await pool(cluster, "old", {"start": "10.5.0.1", "end": "10.5.0.9"})
    reference = {"name": "old", "namespace": cluster.namespace}
    for name, status in (("had", {}), ("failed", {"errorMessage": "Exhausted IP Pools"})):
        await claim(cluster, name, "old", finalizers=["ipclaim.ipam.metal3.io"])
        await cluster.client.patch(CLAIMS, name, {"status": status}, cluster.namespace, part="status")
    spec = {"address": "10.5.0.1", "prefix": 24, "pool": reference, "claim": {**reference, "name": "had"}}
    await cluster.make(ADDRESSES, "old-10-5-0-1", spec, finalizers=["ipaddress.ipam.metal3.io"])
    cluster.start()

    assert ["10.5.0.1", "10.5.0.2"] == [await served(cluster, name) for name in ("had", "failed")]


async def pool_of_a_cluster(cluster: ClaimCluster) -> None:
    """A pool that specifies a Cluster waits for it, is owned by it, and is paused with it."""
    await pool(cluster, "owned", {"subnet": "10.6.0.0/24"}, clusterName="prod")
    await claim(cluster, "a", "owned")
    made = await cluster.make(CLUSTERS, "prod", {"paused": True})
    item = await cluster.until(POOLS, "owned", lambda item: item["metadata"].get("ownerReferences"))
    assert not (await cluster.item(CLAIMS, "a")).get("status")
    await cluster.change(CLUSTERS, "prod", spec={"paused": False})

    assert "10.6.0.1" == await served(cluster, "a")
    assert [made["metadata"]["uid"]] == [owner["uid"] for owner in item["metadata"]["ownerReferences"]]
    assert "prod" == item["metadata"]["labels"]["cluster.x-k8s.io/cluster-name"]
    await cluster.delete(CLAIMS, "a")
    await cluster.delete(POOLS, "owned")  # otherwise the garbage collector deletes it at any time
    await cluster.delete(CLUSTERS, "prod")


async def deleted_while_waiting(cluster: ClaimCluster) -> None:
    """A claim that is deleted while the pool is full does not keep the next one from a free address."""
    await pool(cluster, "one", {"start": "10.10.0.1", "end": "10.10.0.1"})
    await claim(cluster, "a", "one")
    await served(cluster, "a")
    for name in "bc":
        await claim(cluster, name, "one")
        await refused(cluster, name, "Exhausted IP Pools: ")
    await cluster.delete(CLAIMS, "b")
    await cluster.delete(CLAIMS, "a")

    assert "10.10.0.1" == await served(cluster, "c")


async def pre_allocated_while_waiting(cluster: ClaimCluster) -> None:
    """A waiting claim is served when its pool gains a pre-allocation for it."""
    kept: Object = {"spare": "10.11.0.2", "other": "10.11.0.3"}
    await pool(cluster, "few", {"start": "10.11.0.1", "end": "10.11.0.3"}, preAllocations=kept)
    await claim(cluster, "a", "few")
    await served(cluster, "a")
    await cluster.change(POOLS, "few", spec={"preAllocations": {"c": "10.11.0.1"}})
    await cluster.until(POOLS, "few", lambda item: condition_of(item, "Ready").get("observedGeneration") == 2)
    for name, error in (("b", "Exhausted IP Pools: "), ("c", "10.11.0.1 is in use")):
        await claim(cluster, name, "few")
        await refused(cluster, name, error)
    kept = {"spare": None, "other": None, "b": "10.11.0.2", "c": "10.11.0.3"}
    await cluster.change(POOLS, "few", spec={"preAllocations": kept})

    assert ["10.11.0.2", "10.11.0.3"] == [await served(cluster, name) for name in "bc"]


async def label_without_cluster(cluster: ClaimCluster) -> None:
    """As in Metal3, an IPClaim needs no Cluster unless its pool names one."""
    await pool(cluster, "free", {"subnet": "10.12.0.0/24"})
    await claim(cluster, "a", "free", labels={"cluster.x-k8s.io/cluster-name": "elsewhere"})

    assert "10.12.0.1" == await served(cluster, "a")


async def refused_object(cluster: ClaimCluster) -> None:
    """If the API server refuses the address object, the claim shows the reason."""
    await pool(cluster, "named", {"subnet": "10.13.0.0/24"}, namePrefix="My_Pool")
    await claim(cluster, "a", "named")

    await refused(cluster, "a", "Failed to create associated IPAddress object: ")
    await refused(cluster, "a", "My_Pool-10-13-0-1")


async def restored_before_claims(cluster: ClaimCluster) -> None:
    """A backup can be restored in alphabetical order: addresses without owners, then claims, then pools."""
    reference = {"name": "saved", "namespace": cluster.namespace}
    for name, address in (("a", "10.14.0.7"), ("gone", "10.14.0.8")):
        spec = {"address": address, "pool": reference, "claim": {**reference, "name": name}}
        await cluster.make(ADDRESSES, f"saved-{name}", spec, finalizers=["ipaddress.ipam.metal3.io"])
    await cluster.settle()
    await claim(cluster, "a", "saved")
    assert "10.14.0.7" == await served(cluster, "a")
    await pool(cluster, "saved", {"subnet": "10.14.0.0/24"})

    await cluster.until(ADDRESSES, "saved-a", lambda item: item["metadata"].get("ownerReferences"))
    await cluster.delete(ADDRESSES, "saved-gone")


async def wrong_settings(cluster: ClaimCluster) -> None:
    """A pool works without its invalid settings, and reports which they are."""
    await pool(cluster, "odd", {"start": "10.7.0.9", "end": "10.7.0.1"}, {"subnet": "10.7.1.0/24"})
    await claim(cluster, "a", "odd")

    assert "10.7.1.1" == await served(cluster, "a")
    item = await cluster.until(POOLS, "odd", lambda item: condition_of(item, "Ready"))
    assert "pools[0]: end 10.7.0.1 is before start 10.7.0.9" in condition_of(item, "Ready")["message"]


SCENES = (
    both_kinds_of_claims,
    claims_during_a_move,
    full_pool,
    certain_addresses,
    random_addresses,
    same_prefix,
    lost_address,
    move_from_metal3,
    pool_of_a_cluster,
    wrong_settings,
    deleted_while_waiting,
    pre_allocated_while_waiting,
    label_without_cluster,
    refused_object,
    restored_before_claims,
)


@pytest.mark.slow
@pytest.mark.parametrize("scene", SCENES)
async def test_the_life_of_claims(
    any_kubeconfig: Path, module_daemon: Daemon, own: Path, scene: Callable[[ClaimCluster], Awaitable[None]]
) -> None:
    """Metal3 and Cluster API claims get addresses from the same pools, and release them."""
    async with (
        serving_claims(any_kubeconfig, module_daemon, own, "metal") as cluster,
        cluster.scene(CLAIMS, cluster_api.CLAIMS, ADDRESSES, cluster_api.ADDRESSES, POOLS, CLUSTERS),
    ):
        await scene(cluster)
        for kind in (CLAIMS, cluster_api.CLAIMS, POOLS):
            names = [item["metadata"]["name"] for item in await cluster.items(kind)]
            await cluster.delete(kind, *names)
        assert not await cluster.items(ADDRESSES)


A_POOL: Object = {"namePrefix": "a", "pools": [{"subnet": "10.0.0.9/24"}]}
AN_ADDRESS: Object = {"address": "10.0.0.1", "pool": {"name": "a"}, "claim": {"name": "a"}}
INVALID: tuple[tuple[Kind, Object, str], ...] = (
    (POOLS, {"pools": []}, "namePrefix"),
    (POOLS, {"namePrefix": ""}, "namePrefix"),
    (POOLS, {**A_POOL, "gateway": "10.0.0"}, "gateway"),
    (POOLS, {**A_POOL, "dnsServers": ["a"]}, "dnsServers"),
    (POOLS, {**A_POOL, "prefix": 129}, "prefix"),
    (POOLS, {**A_POOL, "allocationStrategy": "best"}, "allocationStrategy"),
    (POOLS, {**A_POOL, "preAllocations": {"a": "10.0.0.256"}}, "preAllocations"),
    (POOLS, {**A_POOL, "pools": [{"subnet": "10.0.0.0/33"}]}, "subnet"),
    (POOLS, {**A_POOL, "pools": [{"start": "fd00::g"}]}, "start"),
    (CLAIMS, {"pool": {}}, "pool.name"),
    (ADDRESSES, {**AN_ADDRESS, "address": "a"}, "address"),
    (ADDRESSES, {"address": "10.0.0.1", "pool": {"name": "a"}}, "claim"),
)
FIXED: tuple[tuple[Kind, Object, Object], ...] = (
    (POOLS, A_POOL, {"namePrefix": "b"}),
    (POOLS, A_POOL, {"allocationStrategy": "random"}),
    (CLAIMS, {"pool": {"name": "a"}}, {"pool": {"name": "b"}}),
    (ADDRESSES, AN_ADDRESS, {"address": "10.0.0.2"}),
    (ADDRESSES, AN_ADDRESS, {"claim": {"namespace": "b"}}),
)


@pytest.mark.slow
async def test_the_api_server_refuses_what_metal3_refuses(any_kubeconfig: Path) -> None:
    """The API server validates each field as Metal3 does, and keeps some fields immutable."""
    async with Client(from_kubeconfig([any_kubeconfig])) as client:

        async def create(kind: Kind, spec: Object) -> None:
            about = {"name": "checked"}
            item = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": about, "spec": spec}
            await client.create(kind, item, "default")

        await apply(client, DEPLOY / "claims" / "metal3.yaml")
        for kind, spec, field in INVALID:
            with pytest.raises(ApiError, match=field):
                await create(kind, spec)
        for kind, spec, change in FIXED:
            await create(kind, spec)
            with pytest.raises(ApiError, match="cannot change"):
                await client.patch(kind, "checked", {"spec": change}, "default")
            await client.delete(kind, "checked", "default")
