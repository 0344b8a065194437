"""Two planners, beside the two daemons of a real cluster."""

from __future__ import annotations

import asyncio
import itertools
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.relay import Relay
from simulations.testbeds.waiting import async_wait_until
from support.daemon_clients import Counting
from support.network_plans import GATEWAY, claim, instance, prefix
from weaveipam.client.internal_client import InternalClient
from weaveipam.integrations.nephio.documents import read_claim, read_instance
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.integrations.nephio.values import Holding, InstanceName

pytestmark = pytest.mark.slow

NUMBERS = itertools.count(1)
NET = {"net": "one"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Daemons a and b. Each test has an instance of its own, with the same addresses."""
    with tempfile.TemporaryDirectory() as directory, Relay(["a", "b"]) as relay:
        plans = plan_cluster(["a", "b"], relay, Path(directory), ("pods=10.0.1.0/24",))
        with Cluster(plans, Path("no-cni-program")) as started:
            started.start()
            yield started


class Vpc:
    """An instance, and a planner at each daemon."""

    def __init__(self, daemons: list[InternalClient]) -> None:
        self.name = InstanceName("default", f"vpc-{next(NUMBERS)}")
        self.a, self.b = map(Planner, daemons)

    async def claim(self, name: str, select: dict[str, str] | None = None, **spec: Any) -> Holding:
        """Claims through daemon a."""
        return await self.a.claim(read_claim(claim(self.name.name, name, select, **spec)))

    async def prefix(self, name: str, text: str, **spec: Any) -> Holding:
        """Creates a prefix through daemon a."""
        return await self.a.claim(read_claim(prefix(self.name.name, name, text, **spec)))

    async def settled(self) -> None:
        """Waits until both daemons know the same decisions."""

        async def agree() -> bool:
            return await self.a.revision() == await self.b.revision()

        await async_wait_until(agree)


@pytest.fixture
async def vpc(cluster: Cluster) -> AsyncIterator[Vpc]:
    """A new instance with an aggregate of each family."""
    daemons = [InternalClient(str(daemon.socket)) for daemon in cluster.daemons.values()]
    made = Vpc(daemons)
    await made.a.create_instance(read_instance(instance(made.name.name, "10.0.0.0/8", "fd00::/32")))
    yield made
    for daemon in daemons:
        await daemon.aclose()


async def refusal(call: Any) -> Reason:
    """Why a call is refused."""
    with pytest.raises(PlanError) as refused:
        await call
    return refused.value.reason


async def test_addresses_of_a_network(vpc: Vpc) -> None:
    """Claims get dynamic, static, numbered and selected addresses, and a selected one stays."""
    await vpc.prefix("net", "10.0.1.1/24", labels=NET | GATEWAY)
    await vpc.prefix("net6", "fd00:0:1::1/64", labels=NET)
    assert (await vpc.claim("any", NET)).status == {"prefix": "10.0.1.2/24", "gateway": "10.0.1.1"}
    assert (await vpc.claim("six", NET, addressFamily="ipv6")).status == {"prefix": "fd00:0:1::2/64"}
    assert (await vpc.claim("seventh", NET, index=7)).prefix == "10.0.1.7/24"
    assert (await vpc.claim("router", NET | GATEWAY)).prefix == "10.0.1.1/24"
    static = await vpc.claim("static", prefix="10.0.1.10/24", labels={"port": "n3"})
    user = await vpc.claim("user", NET | {"port": "n3"})
    assert user.status == static.status == {"prefix": "10.0.1.10/24", "gateway": "10.0.1.1"}
    assert await vpc.claim("user", NET | {"port": "n3"}) == user
    assert await refusal(vpc.claim("thief", prefix="10.0.1.10/24")) is Reason.TAKEN
    assert await refusal(vpc.a.delete_claim(vpc.name, static.owner)) is Reason.REFERRED
    await vpc.settled()
    assert await vpc.b.lookup(vpc.name, user.owner) == user
    for owner in (user.owner, static.owner, static.owner):
        await vpc.b.delete_claim(vpc.name, owner)
    assert (await vpc.claim("thief", prefix="10.0.1.10/24")).prefix == "10.0.1.10/24"
    assert (await vpc.claim("pool", kind="pool", createPrefix=True, prefixLength=16)).prefix == "10.1.0.0/16"


async def test_changes_of_a_parent(vpc: Vpc) -> None:
    """Children are stale after a change of their parent, and keep their addresses where these still fit."""
    net = await vpc.prefix("net", "10.0.1.0/29", labels=NET)
    child = await vpc.claim("child", NET, labels={"a": "b"})
    assert await vpc.a.stale([net, child]) == []
    assert (await vpc.claim("gateway", prefix="10.0.1.6/29", labels=GATEWAY)).gateway == "10.0.1.6"
    assert await vpc.a.stale([net, child]) == [child]
    await vpc.prefix("net", "10.0.1.5/29", labels=NET | {"more": "labels"})
    child = await vpc.claim("child", NET, labels={"a": "c"})
    assert child.status == {"prefix": "10.0.1.1/29", "gateway": "10.0.1.6"}
    assert await refusal(vpc.prefix("net", "11.0.1.0/29")) is Reason.NO_PARENT
    assert await vpc.a.stale([child]) == []
    await vpc.prefix("net", "10.0.2.1/30", labels=NET | GATEWAY)
    assert await vpc.a.lookup(vpc.name, child.owner) is None
    assert (await vpc.claim("child", NET)).prefix == "10.0.2.2/30"
    assert await refusal(vpc.claim("second", NET)) is Reason.EXHAUSTED


async def test_a_refused_change_keeps_everything(vpc: Vpc) -> None:
    """A rejected change keeps addresses, references and prefixes. A change can reuse its own space."""
    full = {"net": "full"}
    pool: dict[str, Any] = {"kind": "pool", "createPrefix": True}
    await vpc.prefix("net", "10.0.1.1/24", labels=NET)
    await vpc.prefix("full", "10.0.2.1/30", labels=full)
    await vpc.prefix("space", "10.8.0.0/15", kind="aggregate", labels={"for": "pools"})
    before = [
        await vpc.claim("static", prefix="10.0.2.2/30", labels={"port": "n3"}),
        await vpc.claim("user", {"port": "n3"}),
        await vpc.claim("host", NET),
        await vpc.claim("pool", {"for": "pools"}, prefixLength=16, **pool),
        await vpc.claim("inside", kind="pool", prefix="10.8.0.1/32"),
    ]
    for name in ("user", "host", "pool"):
        assert await refusal(vpc.claim(name, {"net": "typo"})) is Reason.NO_PARENT
        assert await refusal(vpc.claim(name, full)) is Reason.EXHAUSTED
        assert await refusal(vpc.claim(name, prefix="10.0.2.2/30")) is Reason.TAKEN
        assert await refusal(vpc.claim(name, NET, index=1)) is Reason.TAKEN
        assert await refusal(vpc.claim(name, prefixLength=9, index=0, **pool)) is Reason.NESTING
        assert await vpc.a.stale(before) == []
    await vpc.prefix("other", "10.9.0.0/17", kind="pool")
    assert (
        await vpc.claim("pool", {"for": "pools"}, prefixLength=17, index=0, **pool)
    ).prefix == "10.8.0.0/17"


async def test_changes_at_once(vpc: Vpc) -> None:
    """If two claims change to one address, the loser keeps its old one."""
    await vpc.prefix("net", "10.0.1.1/24", labels=NET)
    before = [await vpc.claim(name, NET) for name in "xy"]
    changed = [read_claim(claim(vpc.name.name, name, prefix="10.0.1.9/24")) for name in "xy"]
    await asyncio.gather(*map(vpc.a.claim, changed), return_exceptions=True)
    after = [await vpc.a.lookup(vpc.name, holding.owner) for holding in before]
    assert [holding and holding.prefix for holding in after] in (
        ["10.0.1.9/24", before[1].prefix],
        [before[0].prefix, "10.0.1.9/24"],
    )


async def test_a_reference_to_a_lost_address_goes(vpc: Vpc) -> None:
    """A refused claim does not keep an address that others can get."""
    await vpc.prefix("net", "10.0.1.1/24", labels=NET | GATEWAY)
    router = await vpc.claim("router", NET | GATEWAY)
    await vpc.prefix("net", "10.0.1.0/24", labels=NET)
    assert await refusal(vpc.claim("router", NET | GATEWAY)) is Reason.NO_PARENT
    assert await vpc.a.lookup(vpc.name, router.owner) is None


async def test_aggregate_around_addresses(vpc: Vpc) -> None:
    """An aggregate can be created around an existing address, which stays, but a pool cannot."""
    lone = await vpc.claim("lone", kind="loopback", prefix="10.9.0.1/32")
    assert await refusal(vpc.prefix("pool", "10.9.0.0/16", kind="pool")) is Reason.NESTING
    await vpc.prefix("inner", "10.9.0.0/16", kind="aggregate")
    found = await vpc.a.lookup(vpc.name, lone.owner)
    assert found is not None
    assert found.status == {"prefix": "10.9.0.1/32"}


async def test_claim_before_its_network(vpc: Vpc) -> None:
    """A network address waits for a network. It keeps an address of the aggregate that k8s-ipam gave it."""
    assert await refusal(vpc.claim("early")) is Reason.NO_PARENT
    older = read_claim(claim(vpc.name.name, "older") | {"status": {"prefix": "10.9.0.1/8"}})
    assert (await vpc.a.claim(older)).prefix == "10.9.0.1/8"
    await vpc.prefix("net", "10.0.0.1/24")
    assert (await vpc.claim("early")).prefix == "10.0.0.2/24"
    assert (await vpc.a.claim(older)).prefix == "10.9.0.1/8"


async def test_network_of_somebody_else(vpc: Vpc, cluster: Cluster) -> None:
    """A network that only has the name of an instance is neither taken over nor deleted."""
    daemon, named = cluster.daemons["a"], read_instance(instance("blue"))
    daemon.ask("POST", "/v1/networks", {"name": "default.blue"})
    daemon.ask("POST", "/v1/pools", {"name": "vms", "network": "default.blue", "ranges": ["10.5.0.0/24"]})
    await vpc.a.delete_instance(named.name)
    assert "vms" in {pool["name"] for pool in daemon.ask("GET", "/v1/pools")}
    assert await refusal(vpc.a.create_instance(named)) is Reason.TAKEN


async def test_planners_at_once(vpc: Vpc) -> None:
    """Two concurrent planners give each owner one response, and no two owners the same."""
    await vpc.prefix("net", "10.0.1.1/24", labels=NET)
    await vpc.settled()
    name = vpc.name.name
    documents = [claim(name, f"host-{number}", NET) for number in range(6)]
    documents += [
        claim(name, f"{n}" * 200, kind="pool", createPrefix=True, prefixLength=24) for n in range(3)
    ]
    claims = list(map(read_claim, documents))
    first, second = await asyncio.gather(
        asyncio.gather(*map(vpc.a.claim, claims)), asyncio.gather(*map(vpc.b.claim, reversed(claims)))
    )
    assert first == second[::-1]
    assert len({holding.prefix for holding in first}) == len(claims)
    assert await vpc.a.stale(first) == []


async def test_hints_and_deletion(vpc: Vpc, cluster: Cluster) -> None:
    """A deleted instance leaves nothing behind, and hints bring back the same addresses."""
    name = vpc.name.name
    documents = [
        claim(name, "net", createPrefix=True, prefixLength=24, labels=NET)
        | {"status": {"prefix": "10.7.7.0/24"}},
        claim(name, "host", NET) | {"status": {"prefix": "10.7.7.77/24"}},
    ]
    holdings = [await vpc.a.claim(read_claim(document)) for document in documents]
    assert [holding.prefix for holding in holdings] == ["10.7.7.0/24", "10.7.7.77/24"]
    assert (
        await vpc.a.claim(read_claim(documents[1] | {"metadata": {"name": "copy"}}))
    ).prefix == "10.7.7.1/24"
    for _ in range(2):
        await vpc.a.delete_instance(vpc.name)
    assert f"default.{name}" not in {
        network["name"] for network in cluster.daemons["a"].ask("GET", "/v1/networks")
    }
    assert await vpc.a.stale(holdings) == holdings
    assert await refusal(vpc.claim("host", NET)) is Reason.NO_INSTANCE


async def test_time_to_live(vpc: Vpc) -> None:
    """Only claims whose TTL is over expire, and a permanent claim stays permanent."""
    times = {"short": 1, "long": 3600, "permanent": 1}
    await vpc.claim("permanent", kind="loopback")
    held = [
        await vpc.a.claim(read_claim(claim(vpc.name.name, name, kind="loopback")), ttl_s=ttl_s)
        for name, ttl_s in reversed(times.items())
    ]
    expired = await async_wait_until(vpc.b.expire, pause_s=0.1)
    assert expired == [(vpc.name, held[-1].owner)]
    assert await vpc.a.stale(held) == held[-1:]


async def test_each_instance_costs_the_same(vpc: Vpc, cluster: Cluster) -> None:
    """The planner sends as many requests, and reads as many pools, for a later instance as for the first."""
    costs = []
    async with aclosing(Counting(str(cluster.daemons["a"].socket))) as daemon:
        planner = Planner(daemon)
        await planner.instances()
        for number in range(3):
            daemon.requests, daemon.pools_read = [], 0
            await planner.create_instance(read_instance(instance(f"{vpc.name.name}-{number}", "10.0.0.0/8")))
            await planner.instances()
            costs.append((len(daemon.requests), daemon.pools_read))

    assert [costs[0]] * 3 == costs
    assert 6 == costs[0][1]  # three pools, each as the answer to its creation and as a change
