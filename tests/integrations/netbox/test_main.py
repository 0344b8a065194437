"""Sources and the mirror, with two real daemons and the NetBox test server."""

from __future__ import annotations

import asyncio
import io
import json
import re
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, aclosing, contextmanager
from ipaddress import ip_interface, ip_network
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from click.testing import CliRunner

from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.hosts.relay import Relay
from simulations.testbeds.netbox.database import ADDRESSES, PREFIXES, RANGES, TAGS, TENANTS, VRFS, Record
from simulations.testbeds.netbox.server import TOKEN, Fault, NetBoxServer
from simulations.testbeds.waiting import async_wait_until
from support.patience import PATIENCE_S
from weaveipam.cli.program import program
from weaveipam.client import internal_client
from weaveipam.config.netbox import load_netbox
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.keys import SHARING_LABEL
from weaveipam.core.protocol.reports import Level
from weaveipam.integrations.grpc.purelb_store import SHARES_RANGE
from weaveipam.integrations.netbox.client import BATCH, NetBox
from weaveipam.integrations.netbox.main import Synchronizer
from weaveipam.integrations.netbox.metrics import serve_metrics
from weaveipam.integrations.netbox.problems import publish
from weaveipam.system.log import PlainLog

pytestmark = pytest.mark.slow
Build = Callable[..., Synchronizer]


@contextmanager
def pair(directory: Path) -> Iterator[list[Daemon]]:
    """Runs the daemons a and b."""
    with Relay(["a", "b"]) as relay:
        plans = plan_cluster(["a", "b"], relay, directory, ("pods=10.32.0.0/24",))
        with Daemon(plans[0]) as a, Daemon(plans[1]) as b:
            a.start()
            b.start()
            a.wait_ready(PATIENCE_S)
            b.wait_ready(PATIENCE_S)
            yield [a, b]


@pytest.fixture(scope="module")
def daemons(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Daemon]]:
    """A cluster in which each test uses pools of its own."""
    with pair(tmp_path_factory.mktemp("nb")) as running:
        yield running


@pytest.fixture
async def build(daemons: list[Daemon], server: NetBoxServer, netbox: NetBox) -> AsyncIterator[Build]:
    """Makes a newly started synchronizer that uses daemon a."""

    def make(**flags: object) -> Synchronizer:
        config = load_netbox(
            {"url": server.url, "cluster": "c", "socket": str(daemons[0].socket), **flags}, {}, None
        )
        log = PlainLog("json", Level.DEBUG, io.StringIO())
        daemon = internal_client.InternalClient(config.socket)
        stack.push_async_callback(daemon.aclose)
        return Synchronizer(config, netbox, daemon, log)

    async with AsyncExitStack() as stack:
        yield make


def create(daemon: Daemon, name: str, ranges: object, **settings: object) -> None:
    """Creates a pool."""
    daemon.ask("POST", "/v1/pools?wait=14", {"name": name, "ranges": ranges, **settings})


def allocate(daemon: Daemon, pool: str, key: str, **more: object) -> dict[str, Any]:
    """The first address of a new allocation. It waits until the daemon knows the pool."""
    answers: list[Any] = []

    def ask() -> bool:
        answers.append(daemon.ask("POST", "/v1/allocations", {"key": key, "pool": pool, **more}))
        return True

    daemon.wait(ask, "an address", PATIENCE_S)
    return dict(answers[0]["addresses"][0])


def pool_of(daemon: Daemon, name: str) -> dict[str, Any]:
    """A pool as the API shows it."""
    return next(dict(pool) for pool in daemon.ask("GET", "/v1/pools") if pool["name"] == name)


def described(server: NetBoxServer, table: str = ADDRESSES) -> dict[str, str]:
    """The description of each address or prefix."""
    return {each.get("address") or each["prefix"]: each["description"] for each in server.database.all(table)}


async def sync_until(holds: Callable[[], object], sync: Synchronizer) -> None:
    """Runs rounds of `sync` until a condition is true, because addresses may be in transfer."""
    if not holds():
        await async_wait_until(sync.once, accept=lambda _: holds(), details=lambda: sync.problems)


async def kinds(sync: Synchronizer) -> list[str]:
    """The kinds of all differences, sorted."""
    return sorted(difference.kind for difference in await sync.differences())


async def test_a_pool_grows_ahead_of_need(daemons: list[Daemon], server: NetBoxServer, build: Build) -> None:
    """A low pool takes a block, then one from its second prefix, and reports when all are full."""
    for prefix in ("10.1.0.0/28", "10.2.0.0/28", "10.2.0.0/29"):
        server.database.add(PREFIXES, prefix=prefix)
    sync = build(source=tuple(f"pool=grow,prefix=10.{n}.0.0/28,block=29,low=3" for n in (1, 2)))

    assert (await sync.once(), sync.added) == ([], ["10.1.0.0/29"])
    server.requests.clear()
    assert (await sync.once(), [method for method, _ in server.requests]) == ([], ["GET"] * 4)
    for number in range(13):
        given = allocate(daemons[number % 2], "grow", f"grow-{number}")
        await sync.once()
    await sync_until(lambda: "no free" in "".join(sync.problems["source"]), sync)

    assert pool_of(daemons[0], "grow")["ranges"] == ["10.1.0.0/29", "10.1.0.8/29", "10.2.0.8/29"]
    assert pool_of(daemons[0], "grow")["gateways"] == ["10.1.0.1", "10.1.0.9", "10.2.0.9"]
    assert given["prefix_length"] == 29
    assert described(server, PREFIXES)["10.2.0.8/29"] == "[weaveipam-block:c] pool grow"
    assert "10.2.0.0/28 has no free /29" in sync.problems["source"][0]


async def test_a_crash_neither_leaks_nor_doubles(server: NetBoxServer, build: Build) -> None:
    """After a crash, the next process adds the block whose response was lost, and takes no other."""
    server.database.add(PREFIXES, prefix="10.3.0.0/16")
    server.faults.append(Fault(502, "POST", is_executed=True))
    source = "pool=crash,prefix=10.3.0.0/16"
    assert "status 502" in (await build(source=source).once())[0]

    sync = build(source=source)
    assert await kinds(sync) == ["unused-block"]
    assert (await sync.once(), sync.added) == ([], ["10.3.0.0/24"])
    assert list(described(server, PREFIXES)) == ["10.3.0.0/16", "10.3.0.0/24"]
    assert await kinds(sync) == []


async def test_blocks_spare_what_is_in_use(daemons: list[Daemon], server: NetBoxServer, build: Build) -> None:
    """Addresses and ranges in NetBox, and ranges of pools, are left out. The pool keeps its settings."""
    server.database.add(PREFIXES, prefix="10.4.0.0/24")
    server.database.add(RANGES, start_address="10.4.0.8/24", end_address="10.4.0.17/24")
    server.database.add(ADDRESSES, address="10.4.0.20/24")
    dns = {"nameservers": ["10.0.0.53"]}
    create(daemons[0], "lan", "10.4.0.2-10.4.0.3", prefix_length=24, dns=dns, vlan=7, labels={"a": "b"})
    sync = build(source="pool=lan,prefix=10.4.0.0/24,block=29,low=8,subnet=prefix,gateway=10.4.0.1")
    assert await kinds(sync) == ["low", "unknown-block"]

    assert (await sync.once(), sync.added) == ([], ["10.4.0.4/30", "10.4.0.16/29"])

    pool = pool_of(daemons[0], "lan")
    assert (pool["excluded"], pool["definition"]["labels"]) == (["10.4.0.16/31", "10.4.0.20"], {"a": "b"})
    given = allocate(daemons[0], "lan", "lan", address="10.4.0.23")
    assert (given["prefix_length"], given["gateway"], given["dns"], given["vlan"]) == (24, "10.4.0.1", dns, 7)


async def test_blocks_spare_what_the_token_cannot_view(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """A block excludes addresses that the token cannot view, even at its ends, but not the mirror's own."""
    server.database.add(PREFIXES, prefix="10.41.0.0/24")
    for last in (0, 5, 15):
        server.database.add(ADDRESSES, address=f"10.41.0.{last}/24", description="secret")
    ends = {"start_address": "10.41.0.8/24", "end_address": "10.41.0.9/24"}
    server.database.add(RANGES, **ends, mark_populated=True, description="secret")
    server.database.add(ADDRESSES, address="10.41.0.3/24", description="[weaveipam:c] web on a")
    server.constraint = lambda record: record["description"] != "secret"

    assert await build(source="pool=hidden,prefix=10.41.0.0/24,block=28,subnet=none,manual=true").once() == []

    assert pool_of(daemons[0], "hidden")["excluded"] == [
        "10.41.0.0",
        "10.41.0.5",
        "10.41.0.8/31",
        "10.41.0.15",
    ]


@pytest.mark.parametrize(("name", "page_max"), [("fd00:42::", 1000), ("fd00:43::", 20)])
async def test_a_large_block_with_hidden_addresses_waits(
    daemons: list[Daemon], server: NetBoxServer, build: Build, name: str, page_max: int
) -> None:
    """
    A large block with hidden addresses waits, because NetBox only reveals its beginning.

    No other block is taken meanwhile.
    """
    server.page_max, pool = page_max, f"large-{page_max}"
    server.database.add(PREFIXES, prefix=f"{name}/48")
    server.database.add(ADDRESSES, address=f"{name}9/64")
    server.constraint = lambda record: "address" not in record
    sync = build(source=f"pool={pool},prefix={name}/48,manual=true")
    for _ in range(2):
        assert f"NetBox hides {name}9 from the token" in (await sync.once())[0]

    server.constraint = lambda _: True
    assert (await sync.once(), sync.added) == ([], [f"{name}/64"])
    assert f"{name}9" in pool_of(daemons[0], pool)["excluded"]


async def test_a_block_that_the_token_cannot_view_stops_the_source(
    server: NetBoxServer, build: Build
) -> None:
    """A block that the token cannot view stops the source, as more unchecked ones would use up the prefix."""
    server.database.add(PREFIXES, prefix="10.44.0.0/16")
    server.constraint = lambda record: not record["description"]
    sync = build(source="pool=unseen,prefix=10.44.0.0/16,manual=true")
    for _ in range(2):
        assert "cannot view the new block 10.44.0.0/24" in (await sync.once())[0]

    server.constraint = lambda _: True
    assert (await sync.once(), sync.added) == ([], ["10.44.0.0/24"])


async def test_a_block_that_another_pool_has_is_skipped(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """The source skips a block that another pool has, and continues with the next one."""
    server.database.add(PREFIXES, prefix="10.46.0.0/16")
    create(daemons[0], "earlier", "10.46.0.0/24", manual=True)
    sync = build(source="pool=later,prefix=10.46.0.0/16,manual=true")

    assert (await sync.once(), sync.added) == ([], ["10.46.1.0/24"])


async def test_records_get_fields_and_tags(daemons: list[Daemon], server: NetBoxServer, build: Build) -> None:
    """Blocks and addresses have fields of their own. An older record gets them when it is changed."""
    server.database.add(PREFIXES, prefix="10.45.0.0/16")
    server.database.add(ADDRESSES, address="10.45.0.9/24", description="[weaveipam:c] old")
    server.database.add(TAGS, slug="k8s")
    server.database.custom_fields = {ADDRESSES: {"team": True}, PREFIXES: {"zone": True}}
    settings: dict[str, object] = {"source": "pool=tagged,prefix=10.45.0.0/16,manual=true", "tags": ("k8s",)}
    assert "prefix_fields" in (await build(**settings).once())[0]

    settings["prefix_fields"] = '{"custom_fields": {"zone": 3}}'
    fields = {"custom_fields": {"team": "web"}, "role": "vip"}
    assert await build(**settings, address_fields=fields).once() == []
    for last in (9, 10):
        allocate(daemons[0], "tagged", f"tagged-{last}", address=f"10.45.0.{last}")
    assert await build(**settings, mirror="tagged", address_fields=fields).once() == []

    (old, gateway, new), block = server.database.all(ADDRESSES), server.database.all(PREFIXES)[1]
    assert (block["custom_fields"], block["tags"]) == ({"zone": 3}, [{"slug": "k8s"}])
    assert (gateway["custom_fields"], gateway.get("role")) == ({"team": "web"}, None)
    assert {**fields, "tags": [{"slug": "k8s"}]}.items() <= new.items()
    assert (old["custom_fields"], old["description"]) == ({"team": "web"}, "[weaveipam:c] tagged-9 on a")


async def test_a_network_is_a_vrf(daemons: list[Daemon], server: NetBoxServer, build: Build) -> None:
    """Blocks of both families come from the VRF, and records go there, with the tenant."""
    daemons[0].ask("POST", "/v1/networks?wait=14", {"name": "red"})
    vrf, tenant = (
        server.database.add(VRFS, name="Röt & co")["id"],
        server.database.add(TENANTS, slug="t")["id"],
    )
    server.database.add(PREFIXES, prefix="10.5.0.0/24")
    keys = "pool=red,network=red,subnet=none,manual=true"
    sources = (f"{keys},prefix=10.5.0.0/24,block=30", f"{keys},prefix=FD00:5::/48")
    sync = build(source=sources, mirror="red", vrfs="red=Röt & co", tenant="t")
    assert "no prefix 10.5.0.0/24 in VRF 'Röt & co'" in (await sync.once())[0]
    for prefix in ("10.5.0.0/24", "fd00:5::/48"):
        server.database.add(PREFIXES, prefix=prefix, vrf=vrf)

    assert (await sync.once(), sync.added) == ([], ["10.5.0.0/30", "fd00:5::/64"])
    given = allocate(daemons[0], "red", "red", network="red", address="10.5.0.0")
    assert await sync.once() == []

    assert (given["prefix_length"], given["gateway"]) == (32, None)
    ours = server.database.all(ADDRESSES) + server.database.all(PREFIXES)[3:]
    ours += server.database.all(RANGES)
    assert [(each["vrf"], each["tenant"]) for each in ours] == [(vrf, tenant)] * 5


async def test_special_pools_take_only_what_helps(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """A pool with a limit takes nothing. One with `per_node` keeps a block for another node."""
    server.database.add(PREFIXES, prefix="10.6.0.0/16")
    create(daemons[0], "limited", "10.7.0.0/29", limit=1)
    create(daemons[0], "nodes", "10.7.1.0/24", per_node=["/25"])
    await async_wait_until(lambda: len(pool_of(daemons[0], "nodes")["blocks"] or ()) == 2)
    sync = build(source=("pool=limited,prefix=10.6.0.0/16", "pool=nodes,prefix=10.6.0.0/16"), mirror="nodes")
    allocate(daemons[1], "nodes", "nodes")

    (problem,) = await sync.once()

    assert ("has the setting limit" in problem, sync.added) == (True, ["10.6.0.0/24"])
    daemons[1].ask("DELETE", "/v1/allocations/nodes")
    await sync_until(lambda: list(described(server)) == ["10.6.0.1/24"], sync)


async def test_the_mirror_follows_the_cluster(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """Addresses and blocks of all members are written in bulk, repaired, and deleted. Texts stay texts."""
    a, b = daemons
    server.page_max = 20
    create(a, "bulk", "10.8.0.0/22")
    for number in range(60):
        allocate(a, "bulk", f"bulk-{number}")
    pod = allocate(b, "bulk", "p", labels={"namespace": "shop", "pod": "web-0"})["address"] + "/22"
    odd = allocate(b, "bulk", 'ä<b>&"x"=%s')["address"] + "/22"
    block = allocate(a, "bulk", "rack", prefix_length=28)["range"]
    sync = build(mirror="bulk")
    assert await kinds(sync) == ["missing"] * 63

    assert await sync.once() == []
    assert [method for method, _ in server.requests if method != "GET"] == ["POST"] * 3
    assert described(server)[pod] == "[weaveipam:c] Pod shop/web-0 on b"
    assert described(server)[odd] == '[weaveipam:c] ä<b>&"x"=%s on b'
    assert described(server, PREFIXES) == {block: "[weaveipam:c] rack on a"}
    server.requests.clear()
    assert (await sync.once(), server.requests) == ([], [])

    before = described(server)
    server.database.all(ADDRESSES)[0].update(description="[weaveipam:c] edited", comments="kept")
    a.ask("DELETE", "/v1/allocations/rack")
    await sync_until(lambda: not described(server, PREFIXES), build(mirror="bulk"))
    assert (described(server), server.database.all(ADDRESSES)[0]["comments"]) == (before, "kept")


async def test_the_mirror_names_services(daemons: list[Daemon], server: NetBoxServer, build: Build) -> None:
    """A shared address has the sharing key. The dummy addresses of shares are left out."""
    a = daemons[0]
    create(a, "balanced", "10.99.0.0/24")
    create(a, "shares", SHARES_RANGE, manual=True)
    service = {"namespace": "shop", "service": "web"}
    allocate(a, "balanced", "own", labels=service)
    allocate(a, "balanced", "shared", labels={SHARING_LABEL: "dns"})
    allocate(a, "shares", "share", labels={**service, SHARING_LABEL: "dns"})

    assert await build(mirror=["balanced", "shares"]).once() == []
    assert sorted(described(server).values()) == [
        "[weaveipam:c] Service shop/web",
        "[weaveipam:c] Services with the sharing key dns",
    ]


async def test_records_of_others_are_left_alone(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """
    Others' records are left alone, even if NetBox ignores filters or a user has removed our mark.

    One bad record stops no other.
    """
    create(daemons[0], "mixed", "10.9.0.0/24")
    for last in range(10, 16):
        allocate(daemons[0], "mixed", f"mixed-{last}", address=f"10.9.0.{last}")
    others = {"10.9.0.10/32": "printer", "10.9.0.99/24": "[weaveipam:C] of another cluster"}
    for address, description in others.items():
        server.database.add(ADDRESSES, address=address, description=description)
    server.database.refused, server.database.ignored_filters = {"10.9.0.12"}, {"description__isw", "address"}
    sync = build(mirror="mixed")

    assert [problem.partition(":")[0] for problem in await sync.once()] == [
        "cannot write 1 of the records. 10.9.0.10 is taken",
        "cannot write 1 of the records. 10.9.0.12 is refused",
    ]
    assert (await kinds(sync), len(described(server))) == (["refused", "taken"], 6)
    next(each for each in server.database.all(ADDRESSES) if ".15/" in each["address"])["description"] = "mine"
    for last in range(10, 16):
        daemons[0].ask("DELETE", f"/v1/allocations/mixed-{last}")

    await sync_until(lambda: len(described(server)) == 3, sync)
    assert (described(server), await sync.once()) == ({**others, "10.9.0.15/24": "mine"}, [])


async def test_only_the_backlog_grows(daemons: list[Daemon], server: NetBoxServer, build: Build) -> None:
    """Allocations continue while the token is expired. Afterwards each is written once, despite faults."""
    create(daemons[0], "down", "10.10.0.0/24")
    server.expired.add(TOKEN)
    sync = build(mirror="down", interval=0.01)
    async with asyncio.TaskGroup() as tasks, serve_metrics(sync, "127.0.0.1", 0) as port:
        task = tasks.create_task(sync.run())
        for number in range(3):
            allocate(daemons[1], "down", f"down-{number}")
        await async_wait_until(lambda: len(sync.mirror.backlog()) == 3 and sync.problems["mirror"])
        async with aiohttp.request("GET", f"http://127.0.0.1:{port}/metrics") as response:
            assert re.search(r"^weaveipam_netbox_backlog 3", await response.text(), re.MULTILINE)
        async with aiohttp.request("GET", f"http://127.0.0.1:{port}/healthz") as response:
            assert "Token expired" in (await response.json())["problems"]["mirror"][0]

        server.faults += [Fault(409, "POST"), Fault(500, "POST", is_executed=True), Fault(429)]
        server.expired.clear()
        await async_wait_until(lambda: not sync.problems["mirror"])
        task.cancel()

    assert (len(described(server)), sync.mirror.backlog()) == (3, [])


async def test_a_silent_member_deletes_nothing(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """An unreachable member's records stay, new ones are written, and a pool still gets its block."""
    a, b = daemons
    server.database.add(PREFIXES, prefix="10.12.0.0/16")
    create(a, "silent", "10.11.0.0/24")
    allocate(b, "silent", "at-b")
    allocate(a, "silent", "at-a")
    await build(mirror="silent").once()
    b.kill()
    try:
        await async_wait_until(lambda: "dead" in {member["state"] for member in a.ask("GET", "/v1/members")})
        allocate(a, "silent", "later")
        problems = await build(mirror="silent", source="pool=waits,prefix=10.12.0.0/16").once()
    finally:
        b.start()
        b.wait_ready(PATIENCE_S)
        await async_wait_until(
            lambda: {member["state"] for member in a.ask("GET", "/v1/members")} == {"alive"}
        )

    assert problems == ["no record is deleted, because b did not respond"]
    assert (len(described(server)), len(described(server, PREFIXES))) == (4, 2)
    assert "waits" in {pool["name"] for pool in a.ask("GET", "/v1/pools")}


@pytest.mark.parametrize("how", ["leave", "peer remove b"])
async def test_records_go_with_their_member(
    server: NetBoxServer, build: Build, tmp_path_factory: pytest.TempPathFactory, how: str
) -> None:
    """A member that has left, or was removed, no longer holds deletions back."""
    with pair(tmp_path_factory.mktemp("nb")) as (a, b):
        allocate(b, "pods", "at-b", durable=False)
        sync = build(mirror="*", socket=str(a.socket))
        await sync_until(lambda: described(server), sync)
        if how == "leave":
            b.ask("DELETE", "/v1/allocations/at-b")
        else:
            b.kill()
            await async_wait_until(
                lambda: "dead" in {member["state"] for member in a.ask("GET", "/v1/members")}
            )
        socket = (b if how == "leave" else a).socket
        result = CliRunner().invoke(program, [*how.split(), "--socket", str(socket)])
        assert result.exit_code == 0, result.output

        await sync_until(lambda: not described(server), sync)


@pytest.mark.parametrize(("number", "gateway"), [(13, "10.13.0.6"), (14, "none")])
async def test_old_ranges_keep_their_gateway(
    daemons: list[Daemon], server: NetBoxServer, build: Build, number: int, gateway: str
) -> None:
    """A gateway of the whole pool does not apply to a block that is a subnet of its own."""
    name = f"gateway-{number}"
    server.database.add(PREFIXES, prefix=f"10.{number}.128.0/17")
    create(daemons[0], name, f"10.{number}.0.0/29", gateway=gateway)

    assert await build(source=f"pool={name},prefix=10.{number}.128.0/17").once() == []

    assert set(pool_of(daemons[0], name)["gateways"]) == {gateway, f"10.{number}.128.1"} - {"none"}


def watch_offers(server: NetBoxServer, daemon: Daemon, parent: Record, pool: str) -> list[str]:
    """Returns a growing list of the addresses of the pool that NetBox offered after any request."""
    offered: list[str] = []

    def look() -> None:
        free = ip_interface(next(server.database.free_addresses(parent))).ip
        pools = (each for each in daemon.ask("GET", "/v1/pools") if each["name"] == pool)
        if any(free in ip_network(text) for each in pools for text in each["ranges"]):
            offered.append(str(free))

    server.after_request = look
    return offered


async def test_netbox_never_offers_an_address_of_a_pool(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """NetBox offers no pool address after any request, so a process killed in between exposes nothing."""
    parent = server.database.add(PREFIXES, prefix="10.50.0.0/16")
    offered = watch_offers(server, daemons[0], parent, "covered")
    sync = build(source="pool=covered,prefix=10.50.0.0/16,manual=true", mirror="covered")
    assert await sync.once() == []
    allocate(daemons[0], "covered", "covered", address="10.50.0.2")

    assert (await sync.once(), await kinds(sync), offered) == ([], [], [])
    assert described(server) == {
        "10.50.0.1/24": "[weaveipam-block:c] gateway of pool covered",
        "10.50.0.2/24": "[weaveipam:c] covered on a",
    }


async def test_a_block_waits_for_its_range(server: NetBoxServer, build: Build) -> None:
    """While NetBox fails to create the IP range, the pool does not get the block."""
    server.database.add(PREFIXES, prefix="10.57.0.0/16")
    server.database.add(PREFIXES, prefix="10.57.0.0/24", description="[weaveipam-block:c] pool unprotected")
    server.faults.append(Fault(502, "POST"))
    sync = build(source="pool=unprotected,prefix=10.57.0.0/16,manual=true,subnet=none")

    assert ("POST ipam/ip-ranges/ with status 502" in (await sync.once())[0], sync.added) == (True, [])
    assert (await sync.once(), sync.added) == ([], ["10.57.0.0/24"])


async def test_an_uncommitted_address_of_another_client_is_excluded(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """An address that NetBox validated before our range existed, and commits afterwards, is excluded."""
    server.database.add(PREFIXES, prefix="10.58.0.0/16")
    sync = build(source="pool=raced,prefix=10.58.0.0/16,manual=true,subnet=none")
    async with asyncio.TaskGroup() as tasks, server.address_lock:
        syncing = tasks.create_task(sync.once())
        await async_wait_until(lambda: syncing.done() or ("POST", f"/api/{ADDRESSES}/") in server.requests)
        server.database.add(ADDRESSES, address="10.58.0.1/16")

    assert (syncing.result(), pool_of(daemons[0], "raced")["excluded"]) == ([], ["10.58.0.1"])


@pytest.mark.parametrize(
    ("number", "method", "is_executed", "restarts"),
    [
        (60, "POST", True, True),
        (61, "POST", True, False),
        (62, "PATCH", False, True),
        (63, "PATCH", True, False),
    ],
)
async def test_an_interrupted_write_leaves_no_staged_record(
    daemons: list[Daemon],
    server: NetBoxServer,
    build: Build,
    *,
    number: int,
    method: str,
    is_executed: bool,
    restarts: bool,
) -> None:
    """The next round completes an interrupted write, in the same process or in a new one."""
    name = f"staged-{number}"
    parent = server.database.add(PREFIXES, prefix=f"10.{number}.0.0/16")
    await build(source=f"pool={name},prefix=10.{number}.0.0/16,manual=true,subnet=none").once()
    allocate(daemons[0], name, name, address=f"10.{number}.0.1")
    offered = watch_offers(server, daemons[0], parent, name)
    server.faults.append(Fault(502, method, is_executed=is_executed))
    sync = build(mirror=name)
    assert ("status 502" in (await sync.once())[0], len(described(server))) == (True, 1)

    await sync_until(
        lambda: list(described(server)) == [f"10.{number}.0.1/32"], build(mirror=name) if restarts else sync
    )
    assert offered == []


@pytest.mark.parametrize(
    ("number", "advice"), [(64, "NetBox 4.4.9"), (65, "100::/64"), (66, "100::/64"), (88, "100::/64")]
)
async def test_uniqueness_beats_records(
    daemons: list[Daemon], server: NetBoxServer, build: Build, number: int, advice: str
) -> None:
    """If NetBox or the token prevents staging, it is tried once. Other pools still get their records."""
    name, plain = f"unstaged-{number}", f"plain-{number}"
    parent = server.database.add(PREFIXES, prefix=f"10.{number}.0.0/16")
    await build(source=f"pool={name},prefix=10.{number}.0.0/16,manual=true,subnet=none").once()
    create(daemons[0], plain, f"10.{number + 100}.0.0/24", manual=True)
    for key in range(BATCH + 1):
        allocate(daemons[0], name, f"{name}-{key}")
    allocate(daemons[0], plain, plain)
    server.database.allows_updates_in_ranges = number != 64
    server.forbidden = {("PATCH", ADDRESSES)} if number == 65 else set()
    if number in {66, 88}:
        server.constraint = lambda record: not record.get("address", "").startswith("100:")
    server.rejects_missing_ids = number == 88
    offered = watch_offers(server, daemons[0], parent, name)
    sync = build(mirror=[name, plain])

    (problem,) = await sync.once()

    assert (advice in problem, await kinds(sync), offered) == (True, ["unrecorded"] * (BATCH + 1), [])
    assert list(described(server).values()) == [f"[weaveipam:c] {plain} on a"]
    assert [method for method, _ in server.requests].count("PATCH") == 1


async def test_only_our_own_ranges_get_staged_records(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """A populated range that is not ours still rejects our record. One rejected record stops no other."""
    for first, last, description in ((2, 9, "DHCP"), (10, 19, "[weaveipam-block:c] pool dhcp")):
        ends = {"start_address": f"10.67.0.{first}/24", "end_address": f"10.67.0.{last}/24"}
        server.database.add(RANGES, **ends, mark_populated=True, description=description)
    server.database.refused = {"10.67.0.11"}
    create(daemons[0], "dhcp", "10.67.0.0/24", manual=True)
    for last in (9, 10, 11, 20):
        allocate(daemons[0], "dhcp", f"dhcp-{last}", address=f"10.67.0.{last}")
    sync = build(mirror="dhcp")

    await sync.once()

    assert (await kinds(sync), set(described(server))) == (
        ["refused"] * 2,
        {"10.67.0.10/24", "10.67.0.20/24"},
    )


async def test_a_range_that_was_left_open_is_closed(server: NetBoxServer, build: Build) -> None:
    """A range whose `mark_populated` a user or a killed 0.3.0 cleared is closed again, and keeps its ID."""
    server.database.add(PREFIXES, prefix="10.59.0.0/16")
    sync = build(source="pool=reopened,prefix=10.59.0.0/16,manual=true")
    await sync.once()
    (before,) = server.database.all(RANGES)
    before["mark_populated"] = False

    assert await kinds(sync) == ["unprotected"]
    assert (await sync.once(), await kinds(sync)) == ([], [])
    assert [(each["id"], each["mark_populated"]) for each in server.database.all(RANGES)] == [
        (before["id"], True)
    ]


async def test_a_covered_block_is_added_again(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """
    A covered block that is added again keeps its range populated.

    The range remembers the addresses that the token cannot view.
    """
    server.database.add(PREFIXES, prefix="10.51.0.0/16")
    server.database.add(ADDRESSES, address="10.51.0.7/24", description="secret")
    server.constraint = lambda record: record["description"] != "secret"
    sync = build(source="pool=again,prefix=10.51.0.0/16,manual=true,subnet=none")
    await sync.once()
    daemons[0].ask("DELETE", "/v1/pools/again?wait=14")
    server.forbidden = {("PATCH", RANGES)}

    assert (await sync.once(), sync.added) == ([], ["10.51.0.0/24"] * 2)
    assert pool_of(daemons[0], "again")["excluded"] == ["10.51.0.7"]


async def test_a_token_that_cannot_cover_gets_advice(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """A token that cannot create IP ranges gets advice, and the source and the mirror still work."""
    name = "advice"
    server.database.add(PREFIXES, prefix="10.52.0.0/16")
    server.forbidden = {("POST", RANGES)}
    sync = build(source=f"pool={name},prefix=10.52.0.0/16,manual=true", mirror=name)
    assert await sync.once() == []
    allocate(daemons[0], name, name)

    assert (await sync.once(), len(described(server)), await kinds(sync)) == ([], 2, ["unprotected"])
    assert "Let the token add and change IP ranges" in sync.advice[0]
    assert sum(sent == "POST" and RANGES in path for sent, path in server.requests) == 1


async def test_later_records_stay_out_of_use(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """
    Addresses that others record later are kept out of use, even while a member is down.

    One that is already in use is reported, and the pool grows to replace the rest.
    """
    a, b = daemons
    server.database.add(PREFIXES, prefix="10.54.0.0/16")
    server.forbidden = {("POST", RANGES)}
    sync = build(source="pool=late,prefix=10.54.0.0/16,manual=true")
    await sync.once()
    allocate(a, "late", "late-a", address="10.54.0.2")
    allocate(b, "late", "late-b", address="10.54.0.200")
    server.database.add(ADDRESSES, address="10.54.0.2/16")
    server.database.add(RANGES, start_address="10.54.0.4/24", end_address="10.54.0.127/24")
    server.database.add(PREFIXES, prefix="10.54.0.128/25")
    assert set(await kinds(sync)) == {"taken", "unreserved", "unprotected"}
    b.kill()
    try:
        await async_wait_until(lambda: "dead" in {member["state"] for member in a.ask("GET", "/v1/members")})
        (problem,) = await sync.once()
        assert "10.54.0.2 is taken: late-a on a" in problem
        assert pool_of(a, "late")["reserved"] == ["10.54.0.2", "10.54.0.4-10.54.0.254"]
    finally:
        b.start()
        b.wait_ready(PATIENCE_S)
        await async_wait_until(
            lambda: {member["state"] for member in a.ask("GET", "/v1/members")} == {"alive"}
        )

    a.ask("DELETE", "/v1/allocations/late-a")
    assert allocate(a, "late", "late-next")["address"] == "10.54.0.3"
    await sync_until(lambda: len(sync.added) == 2, sync)


async def test_the_next_user_gets_a_new_record(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """
    The next user of an address gets a new record, but a sticky name keeps its record under any key.

    The token needs no permission for ranges.
    """
    a, b = daemons
    server.forbidden = {("GET", RANGES)}
    create(a, "next", "10.55.0.0/24")
    allocate(a, "next", "first", address="10.55.0.99")
    allocate(a, "next", "run-1", name="db", sticky=True)
    await build(mirror="next").once()
    for record in server.database.all(ADDRESSES):
        record["dns_name"] = "old.example.org"
    for key in ("first", "run-1"):
        a.ask("DELETE", f"/v1/allocations/{key}")
    allocate(a, "next", "second", address="10.55.0.99")
    assert await build(mirror="next").once() == []
    allocate(b, "next", "run-2", name="db", sticky=True)
    await build(mirror="next").once()

    assert {each["description"]: each.get("dns_name") for each in server.database.all(ADDRESSES)} == {
        "[weaveipam:c] second on a": None,
        "[weaveipam:c] run-2 on b as db": "old.example.org",
    }


async def test_the_address_of_an_interface_stays(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """
    An address that is assigned to an interface is reported and reserved.

    Its record is neither deleted nor passed on until it is unassigned.
    """
    a = daemons[0]
    server.database.add(PREFIXES, prefix="10.56.0.0/16")
    sync = build(source="pool=primary,prefix=10.56.0.0/16,manual=true", mirror="primary")
    await sync.once()
    allocate(a, "primary", "vm-1", address="10.56.0.9")
    await sync.once()
    record = server.database.all(ADDRESSES)[-1]
    record["assigned_object_id"] = 1
    a.ask("DELETE", "/v1/allocations/vm-1")

    await sync_until(lambda: sync.reserved == ["10.56.0.9"], sync)
    assert await kinds(build(mirror="primary")) == ["assigned"]
    allocate(a, "primary", "vm-2", address="10.56.0.9")
    assert "Unassign it" in (await sync.once())[0]
    assert described(server)["10.56.0.9/24"] == "[weaveipam:c] vm-1 on a"
    record["assigned_object_id"] = None
    assert await build(mirror="primary").once() == []
    assert described(server)["10.56.0.9/24"] == "[weaveipam:c] vm-2 on a"


def checked(daemon: Daemon, *flags: str) -> dict[str, str]:
    """The problems with NetBox that `weaveipam check` lists, by kind."""
    result = CliRunner().invoke(program, ["check", *flags, "-o", "json", "--socket", str(daemon.socket)])
    problems = json.loads(result.stdout)
    assert result.exit_code == (4 if problems else 0)
    assert not [each for each in problems if "lists all differences" in each["summary"]], "that is a step"
    return {each["kind"]: each["detail"] for each in problems if each["kind"].startswith("netbox-")}


async def test_check_reports_what_diff_knows(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """`check` lists lasting differences at the daemon beside the process, and with `--all` at any daemon."""
    a, b = daemons
    server.database.add(PREFIXES, prefix="10.68.0.0/16")
    server.forbidden = {("POST", RANGES)}
    create(a, "checked", "10.68.9.0/24", manual=True)
    allocate(a, "checked", "checked", address="10.68.9.7")
    server.database.add(ADDRESSES, address="10.68.9.7/24", description="printer")
    sync = build(source="pool=checked,prefix=10.68.0.0/16,low=300", mirror="checked,typo")
    await sync.once()

    found = checked(a)
    assert await kinds(sync) == ["no-pool", "taken", "unknown-block", "unprotected"]
    assert (list(found), checked(b, "--all")) == ([f"netbox-{kind}" for kind in await kinds(sync)], found)
    assert re.search("10.68.9.7 is taken.*printer.*weaveipam netbox diff", found["netbox-taken"])
    problems = b.ask("GET", "/v1/cluster/check")["problems"]
    assert {it["kind"]: (it["pools"], it["addresses"], len(it["steps"])) for it in problems} == {
        "netbox-no-pool": (["typo"], [], 1),
        "netbox-taken": ([], ["10.68.9.7"], 1),
        "netbox-unknown-block": (["checked"], [], 1),
        "netbox-unprotected": (["checked"], [], 1),
    }
    for name in ("10.68.9.7", "checked?kind=pool"):
        assert "netbox-taken" in [
            it["kind"] for it in b.ask("GET", f"/v1/cluster/describe/{name}")["findings"]
        ]

    await build(mirror="pods").once()
    assert checked(a) == {}


async def test_check_follows_the_running_process(
    daemons: list[Daemon], server: NetBoxServer, build: Build
) -> None:
    """`check` lists an error until a round succeeds."""
    server.expired.add(TOKEN)
    sync = build(mirror="pods", interval=0.01)
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(sync.run())
        await async_wait_until(lambda: "Token expired" in checked(daemons[0]).get("netbox-failed", ""))
        server.expired.clear()
        await async_wait_until(lambda: not checked(daemons[0]))
        task.cancel()


async def test_any_text_reaches_check(daemons: list[Daemon]) -> None:
    """A long text with control characters, as NetBox may send one, is shortened to one line."""
    async with aclosing(internal_client.InternalClient(str(daemons[0].socket))) as daemon:
        await publish(daemon, [Problem("refused", "a\nb" * 1000)], 60)

    assert checked(daemons[0])["netbox-refused"].startswith("a?ba?b")
