"""Our PureLB client against our servers, which use the two daemons of a real cluster."""

from __future__ import annotations

import asyncio
import itertools
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

import grpc
import pytest

from ring.address import Family
from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.relay import Relay
from support.patience import PATIENCE_S
from weaveipam.integrations.address_manager import (
    AddressRequest,
    FullError,
    ManagerError,
    ManagerUnavailableError,
)
from weaveipam.integrations.grpc import schemas
from weaveipam.integrations.grpc.external import ExternalManager
from weaveipam.integrations.grpc.main import ServerSettings, running

pytestmark = pytest.mark.slow

V4, DUAL = (Family.V4,), (Family.V4, Family.V6)
NUMBERS = itertools.count(1)


@contextmanager
def two_daemons() -> Iterator[Cluster]:
    """Daemons a and b, ready."""
    with tempfile.TemporaryDirectory() as directory, Relay(["a", "b"]) as relay:
        plans = plan_cluster(["a", "b"], relay, Path(directory), ("pods=10.32.0.0/24",))
        with Cluster(plans, Path("no-cni-program")) as started:
            started.start()
            yield started


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """One cluster for all tests. Each test has a pool of its own."""
    with two_daemons() as started:
        yield started


class Pool:
    """A new pool with the addresses .1 to .6 of `v4`, and a /56 of IPv6."""

    def __init__(self, cluster: Cluster, *, dual: bool = True, network: str = "default") -> None:
        number = next(NUMBERS)
        self.name, self.v4, self.v6 = f"group-{number}", f"10.{100 + number}.0", f"fd00:{number}::"
        self.cluster = cluster
        ranges = [f"{self.v4}.0/29", f"{self.v6}/56"][: 1 + dual]
        table = {"name": self.name, "ranges": ranges, "manual": True, "gateway": "none", "network": network}
        cluster.daemons["a"].ask("POST", f"/v1/pools?wait={PATIENCE_S}", table)
        other = cluster.daemons["b"]
        other.wait(lambda: self.name in {pool["name"] for pool in other.ask("GET", "/v1/pools")}, "told")

    @asynccontextmanager
    async def at(self, node: str, name: str | None = None) -> AsyncIterator[ExternalManager]:
        """The client of a new server beside a daemon."""
        directory = self.cluster.daemons[node].plan.directory
        settings = ServerSettings(daemon=str(directory / "api.sock"), listen=directory / "grpc 100%.sock")
        async with running(settings, lambda _report: None):
            manager = ExternalManager(str(settings.listen), name or self.name, PATIENCE_S)
            yield manager
            await manager.close()

    def keys(self) -> list[str]:
        """The keys of all addresses and shares in the pool."""
        rows = self.cluster.daemons["a"].ask("GET", f"/v1/cluster/allocations?wait={PATIENCE_S}")[
            "allocations"
        ]
        assert all(row["durable"] for row in rows)
        return sorted(row["key"] for row in rows if f"/{self.name}/" in row["key"])


@pytest.fixture
def pool(cluster: Cluster) -> Pool:
    """A pool for one test."""
    return Pool(cluster)


def wanted(name: str, *addresses: str, families: tuple[Family, ...] = V4, key: str = "") -> AddressRequest:
    """The request of a Service."""
    return AddressRequest(service=f"shop/{name}", addresses=addresses, families=families, sharing_key=key)


async def test_a_server_on_another_node_gives_the_same(pool: Pool) -> None:
    """Allocate and Release can be repeated, on any node."""
    async with pool.at("a") as manager:
        first = await manager.allocate(wanted("web", families=DUAL))
        assert await manager.allocate(wanted("web", families=DUAL)) == first
    async with pool.at("b") as manager:
        assert await manager.allocate(wanted("web", families=())) == first
        assert await manager.allocate(wanted("web", *first)) == first
        usage = await manager.usage()
        await manager.release("shop/web")
        await manager.release("shop/web")

    assert usage.used == {Family.V4: 1, Family.V6: 1}
    assert usage.sizes == {Family.V4: 6, Family.V6: 2**64 - 1}
    assert usage.ranges == (f"{pool.v4}.0/29", f"{pool.v6}/56")
    assert pool.keys() == []


async def test_families_come_and_go(pool: Pool) -> None:
    """A Service keeps the address of one family while it gains or loses the other."""
    async with pool.at("a") as manager:
        (v4,) = await manager.allocate(wanted("web", families=()))
        same, v6 = await manager.allocate(wanted("web", families=DUAL))
        await manager.release("shop/web", "10.0.0.1")
        assert (same, len(pool.keys())) == (v4, 2)
        await manager.release("shop/web", v4)

        assert await manager.allocate(wanted("web", families=())) == [v6]


async def test_all_or_nothing(pool: Pool) -> None:
    """A refused Service keeps what it had, and gets nothing new."""
    async with pool.at("a") as manager:
        await manager.allocate(wanted("first", f"{pool.v6}5"))
        (kept,) = await manager.allocate(wanted("old"))
        before = pool.keys()
        for name, key in (("new", ""), ("new", "k"), ("old", "")):
            v4 = kept if name == "old" else f"{pool.v4}.{6 if kept.endswith('.1') else 1}"
            with pytest.raises(ManagerError, match=r"FAILED_PRECONDITION.*service/shop/first"):
                await manager.allocate(wanted(name, v4, f"{pool.v6}5", key=key))
        with pytest.raises(ManagerError, match=f"has {pool.v6}5 already"):
            await manager.allocate(wanted("first", f"{pool.v6}6"))
        with pytest.raises(ManagerError, match=r"10\.32\.0\.9"):
            await manager.allocate(wanted("new", "10.32.0.9"))

    assert pool.keys() == before


async def test_calls_at_once_fill_the_pool(pool: Pool) -> None:
    """Concurrent Services each get their own address, also from the other daemon, until the pool is full."""
    async with pool.at("a") as manager:
        given = await asyncio.gather(*(manager.allocate(wanted(f"s{index % 6}")) for index in range(12)))
        with pytest.raises(FullError, match=pool.name):
            await manager.allocate(wanted("late", families=DUAL))

    assert given[:6] == given[6:]
    assert sorted(address for (address,) in given[:6]) == [f"{pool.v4}.{host}" for host in range(1, 7)]
    assert len(pool.keys()) == 6


async def test_the_last_sharer_frees_the_address(pool: Pool) -> None:
    """Sharers have one address, and a server on another node knows all of them."""
    key = "Grüße / a=b&c"
    async with pool.at("a") as manager:
        given = await asyncio.gather(
            *(manager.allocate(wanted(name, families=DUAL, key=key)) for name in "xy")
        )
        assert given[0] == given[1] != await manager.allocate(wanted("other", families=DUAL, key="other"))
    async with pool.at("b") as manager:
        assert await manager.allocate(wanted("z", *given[0], key=key)) == given[0]
        for name in ("x", "x", "other", "z"):
            await manager.release(f"shop/{name}")
        with pytest.raises(ManagerError, match="FAILED_PRECONDITION"):
            await manager.allocate(wanted("stranger", given[0][0], key="other"))
        await manager.release("shop/y", given[0][1])
        assert (await manager.usage()).used == {Family.V4: 1, Family.V6: 0}
        await manager.release("shop/y")

    assert pool.keys() == []


async def test_one_sharing_key_has_several_named_addresses(pool: Pool) -> None:
    """Services with one sharing key share only the address that they specify."""
    async with pool.at("a") as manager:
        for name, host in (("w", 1), ("x", 2), ("y", 2), ("z", 1)):
            assert await manager.allocate(wanted(name, f"{pool.v4}.{host}", key="k")) == [f"{pool.v4}.{host}"]
        await asyncio.gather(manager.release("shop/x"), manager.release("shop/y"), manager.release("shop/w"))

        assert (await manager.usage()).used[Family.V4] == 1
        assert await manager.allocate(wanted("stranger", f"{pool.v4}.2")) == [f"{pool.v4}.2"]


async def test_a_share_without_its_address_is_replaced(pool: Pool) -> None:
    """A share without its address, which a server killed between two writes leaves, is replaced."""
    async with pool.at("a") as manager:
        (address,) = await manager.allocate(wanted("web", key="k"))
        pool.cluster.daemons["a"].ask("DELETE", f"/v1/allocations?address={address}")
        (again,) = await manager.allocate(wanted("web"))

    assert again.startswith(pool.v4)
    assert pool.keys() == [f"service/shop/web/grpc/{pool.name}/ipv4"]


async def test_a_pool_of_another_network(cluster: Cluster) -> None:
    """The pool decides the network, and a family that it lacks is refused."""
    cluster.daemons["a"].ask("POST", f"/v1/networks?wait={PATIENCE_S}", {"name": "edge"})
    pool = Pool(cluster, dual=False, network="edge")
    async with pool.at("a") as manager:
        with pytest.raises(ManagerError, match="IPv6"):
            await manager.allocate(wanted("x", families=DUAL))
        assert await manager.allocate(wanted("x", key="k")) == await manager.allocate(wanted("y", key="k"))
        await manager.release("shop/x")
        await manager.release("shop/y")

    assert pool.keys() == []


async def test_an_unknown_pool(pool: Pool) -> None:
    """An unknown pool allocates nothing, and releasing from it succeeds."""
    async with pool.at("a", "podz") as manager:
        with pytest.raises(ManagerError, match=r"NOT_FOUND.*no pool 'podz'.*pods"):
            await manager.allocate(wanted("web"))
        await manager.release("shop/web")


async def test_malformed_requests_change_nothing(pool: Pool) -> None:
    """A malformed request is rejected as an invalid argument, and changes nothing."""
    cases: list[tuple[str, dict[str, object]]] = [
        ("Allocate", {"service": "web"}),
        ("Allocate", {"explicit": {}}),
        ("Allocate", {"explicit": {"ips": ["10.0.0.1/24"]}}),
        ("Allocate", {"explicit": {"ips": [f"{pool.v4}.1", f"{pool.v4}.2"]}}),
        ("Allocate", {"service": "shop/long", "sharing_key": "k" * 600}),
        ("Allocate", {"sharing_key": "k\n"}),
        ("Release", {}),
        ("Release", {"all": False}),
        ("Release", {"ip": ""}),
    ]
    async with pool.at("a") as manager:
        await manager.allocate(wanted("web"))
        for name, fields in cases:
            method = schemas.purelb().methods[name]
            request = method.request(**{"pool": pool.name, "service": "shop/web", **fields})
            assert manager._channel is not None
            with pytest.raises(grpc.aio.AioRpcError) as raised:
                await manager._channel.unary_unary(method.path)(request.SerializeToString())
            assert raised.value.code() is grpc.StatusCode.INVALID_ARGUMENT, fields

    assert len(pool.keys()) == 1


@pytest.mark.nightly
async def test_a_lost_daemon_holds_up_only_its_own_services() -> None:
    """
    While a daemon is down, nothing is allocated twice or reported as released.

    Everything is as before when the daemon returns.
    """
    with two_daemons() as cluster:
        pool = Pool(cluster)
        async with pool.at("a") as here, pool.at("b") as there:
            ours = await here.allocate(wanted("ours", families=DUAL))
            theirs = await there.allocate(wanted("theirs", families=DUAL, key="k"))
            cluster.daemons["b"].kill()

            assert await here.allocate(wanted("ours", families=DUAL)) == ours
            await here.release("shop/ours")
            with pytest.raises(ManagerUnavailableError, match="daemon b is not responding"):
                await here.allocate(wanted("theirs", key="k"))
            with pytest.raises(ManagerUnavailableError, match="daemon b is not responding"):
                await here.release("shop/theirs")
            with pytest.raises(ManagerUnavailableError, match="cannot reach the daemon at"):
                await there.usage()
            cluster.daemons["b"].start()
            cluster.daemons["b"].wait_ready()
            cluster.wait_agreed()

            assert await there.allocate(wanted("more", families=DUAL, key="k")) == theirs


@pytest.mark.nightly
async def test_addresses_outlast_a_daemon_that_leaves() -> None:
    """A leaving daemon's addresses and shares move to the other one, where the last sharer frees them."""
    with two_daemons() as cluster:
        pool = Pool(cluster)
        requests = [wanted("alone", families=DUAL), wanted("x", key="k"), wanted("y", key="k")]
        async with pool.at("b") as manager:
            before = [await manager.allocate(request) for request in requests]
        cluster.daemons["b"].ask("POST", "/v1/leave")
        stays = cluster.daemons["a"]
        stays.wait(lambda: cluster.states("a").get("b", "left") == "left", "alone", PATIENCE_S)

        async with pool.at("a") as manager:
            assert [await manager.allocate(request) for request in requests] == before
            for request in requests:
                await manager.release(request.service)
        assert pool.keys() == []
