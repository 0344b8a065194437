"""A token for the pools `own` and `small`, in a real cluster that also has the pool `other`."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.relay import Relay
from simulations.testbeds.ports import free_port
from weaveipam import Allocation, Client, ExhaustedError, ForbiddenError, IncompleteError, RefusedError
from weaveipam.client.endpoint import Endpoint
from weaveipam.client.sync_transport import Transport, target_of

pytestmark = pytest.mark.slow

POOLS = ("other=10.1.0.0/24,fd00::/64", "own=10.2.0.0/24", "small=10.3.0.0/29")


class Scene(NamedTuple):
    """Two clients of n1 that use the token, and one unrestricted client each for n1 and n2."""

    cluster: Cluster
    ipam: Client
    raw: Transport
    roots: list[Client]


@pytest.fixture
def scene(tmp_path: Path) -> Iterator[Scene]:
    """Three daemons."""
    names, host, config = ["n1", "n2", "n3"], f"127.0.0.1:{free_port()}", tmp_path / "config.toml"
    config.write_text(f'http = "{host}"')
    with Relay(names) as relay:
        first, *others = plan_cluster(names, relay, tmp_path, POOLS)
        with Cluster([replace(first, config=config), *others], Path("none")) as cluster:
            cluster.start()
            cluster.wait_agreed()
            token = cluster.daemons["n1"].ask("POST", "/v1/tokens", {"name": "t", "pools": ["own", "small"]})[
                "token"
            ]
            roots = [Client(cluster.daemons[name].socket) for name in names[:2]]
            yield Scene(cluster, Client(host=host, token=token), Transport(Endpoint.at(host, token)), roots)


def releases(held: Allocation, node: str | None) -> list[str]:
    """Returns every request target on n1 that releases an allocation."""
    key, address = held.key, held.addresses[0].address
    anywhere = [
        target_of("cluster", "keys", key, address=address, wait_s=30),
        target_of("cluster", "allocations", key, node=node, wait_s=30),
        target_of("cluster", "allocations", address=address, node=node, wait_s=30),
    ]
    here = [
        target_of("allocations", key),
        target_of("allocations", address=address),
        target_of("cluster", "keys", key),
    ]
    return anywhere + here * (node == "n1")


def test_new_addresses_come_only_from_its_pools(scene: Scene) -> None:
    """No request field lets the token allocate from a pool outside its scope."""
    root = scene.roots[0]
    root.update_pool("other", labels={"zone": "x", "gpu": "y"}, preallocate={"db": "10.1.0.9"}, wait=30)
    root.update_pool("small", labels={"zone": "x"}, wait=30)
    refused: list[dict[str, Any]] = [
        {"pool": "other"},
        {"pools": ["own", "other"]},
        {"selector": "gpu"},
        {"within": "10.1.0.0/25"},
        {"address": "10.1.0.7"},
        {"address": "10.1.0.7", "pool": "own", "fallback": True},
        {"addresses": ["10.2.0.7", "10.1.0.7"]},
        {"family": "dual"},
        {"family": 6, "pool": "own", "fallback": True},
        {"key": "routes/n1/ipv4"},
        {"sticky": True, "name": "ipamclaim:a/b"},
    ]
    for fields in refused:
        with pytest.raises(RefusedError, match=r"^(forbidden|invalid)"):
            scene.raw.ask("POST", "/v1/allocations", {"key": "k", **fields})
    served: list[dict[str, Any]] = [
        {"index": 20},
        {},
        {"name": "db"},
        {"within": "10.0.0.0/8"},
        {"sticky": True},
    ]
    for fields in served * 2:
        assert scene.ipam.allocate(str(fields), wait=30, **fields).addresses[0].pool == "own"
    with pytest.raises(ExhaustedError):
        [scene.ipam.allocate(f"s{index}", selector="zone=x", wait=30) for index in range(9)]
    assert scene.ipam.allocate("more", pool="small", fallback=True, wait=30).addresses[0].pool == "own"
    assert not [*root.allocations(pool="other", wait=30)]


def test_allocations_of_other_pools_stay_as_they_are(scene: Scene) -> None:
    """
    The token cannot renew, move or release allocations of other pools, on any daemon.

    The same restriction protects the daemon's own keys.
    """
    for index, root in enumerate(scene.roots):
        root.claim(f"mixed{index}", [f"10.2.0.5{index}", f"10.1.0.5{index}"], wait=30)
        root.allocate(f"plain{index}", pool="other", durable=False)
        root.allocate(f"gateway/{index}", pool="own")
        root.allocate(f"wide{index}", pool="other", cluster_key=True, durable=False, wait=30)
        root.release(root.allocate(f"kept{index}", pool="other", sticky=True, wait=30))
    before = set(scene.ipam.allocations(wait=30))
    requests: list[dict[str, Any]] = [
        *({"key": key, "ttl": 1} for key in ("plain0", "mixed0", "gateway/0", "wide0")),
        *({"key": key, "cluster_key": True, "durable": True} for key in ("wide0", "wide1")),
        *({"key": "new", "name": name, "sticky": True} for name in ("kept0", "kept1")),
    ]

    for body in requests:
        with pytest.raises(ForbiddenError):
            scene.raw.ask("POST", "/v1/allocations", body)
    for target in ("/v1/cluster/keys/wide1", *(way for held in before for way in releases(held, held.node))):
        with pytest.raises(ForbiddenError):
            scene.raw.ask("DELETE", target)

    assert (10, before) == (len(before), set(scene.ipam.allocations(wait=30)))


def test_each_release_works_in_its_pools(scene: Scene) -> None:
    """
    Every way to release an allocation works in the token's pools, and is idempotent.

    A node that is down blocks only the release of its own allocations.
    """
    for node, root, ways in zip(("n1", "n2"), scene.roots, (6, 3), strict=True):
        for way in range(ways):
            target = releases(root.allocate("vm", pool="own"), node)[way]
            assert [len(scene.raw.ask("DELETE", target)["released"]) for _ in range(2)] == [1, 0], target
    scene.roots[1].allocate("wide", pool="own", cluster_key=True, wait=30)
    assert scene.ipam.allocate("wide", cluster_key=True, wait=30).node == "n2"
    assert scene.ipam.release("wide", wait=30)
    away = scene.roots[1].allocate("away", pool="own")

    scene.cluster.daemons["n2"].kill()

    with pytest.raises(IncompleteError, match="n2"):
        scene.ipam.release(away, wait=0.1)
    for name in "abcd":
        assert scene.ipam.release(scene.ipam.allocate(name, sticky=True, wait=30))
        assert scene.ipam.release(f"name/{name}")


def test_a_pool_inside_its_pool_is_another_one(scene: Scene) -> None:
    """The token can allocate neither an address of a nested pool, nor a block that contains that pool."""
    root = scene.roots[0]
    root.delete_pool("small", wait=30)
    root.create_pool("small", "10.4.0.0/16", kind="aggregate", wait=30)
    root.create_pool("inner", "10.4.0.0/24", kind="pool", wait=30)

    for addresses in ("10.4.0.9", "10.4.0.16/28", "10.4.0.0/23"):
        with pytest.raises(RefusedError):
            scene.ipam.claim("k", addresses)
    assert scene.ipam.claim("k", "10.4.2.0/24", wait=30).addresses[0].pool == "small"
