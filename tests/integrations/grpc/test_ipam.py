"""weaveipam's own gRPC service, with the daemons of a real cluster."""

from __future__ import annotations

import asyncio
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from simulations.bench.daemons import add_allocations, single_daemon, start
from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.processes import Daemon, HttpError
from simulations.testbeds.hosts.relay import Relay
from simulations.testbeds.ports import free_port
from simulations.testbeds.waiting import async_wait_until
from support.grpc_calls import Caller, refusal, serving
from support.patience import PATIENCE_S
from weaveipam.client import internal_client as requests
from weaveipam.client.errors import RefusedError
from weaveipam.daemon.http.schema import ALLOCATION
from weaveipam.integrations.grpc import schemas
from weaveipam.integrations.grpc.watch import Selection, Watchers

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
HEALTH = schemas.load("health.proto", "grpc.health.v1.Health")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Daemons a and b, for all tests that leave them running."""
    with tempfile.TemporaryDirectory() as directory, Relay(["a", "b"]) as relay:
        plans = plan_cluster(["a", "b"], relay, Path(directory), ("pods=10.32.0.0/22",))
        with Cluster(plans, Path("no-cni-program")) as started:
            started.start()
            pool = {"name": "vms", "ranges": ["10.9.0.0/24", "fd00:9::/48"], "manual": True, "vlan": 7}
            more = {"labels": {"zone": "a"}, "dns": {"nameservers": ["10.9.0.53"]}}
            started.daemons["a"].ask("POST", f"/v1/pools?wait={PATIENCE_S}", pool | more)
            # Taken now, so that no other test gets these two addresses by chance.
            for key, address in (("taken", "10.32.0.99"), ("manual", "10.32.0.7")):
                started.daemons["a"].ask("POST", "/v1/allocations", {"key": key, "address": address})
            yield started


@pytest.fixture
async def ipam(cluster: Cluster) -> AsyncIterator[Caller]:
    """A client of a server that uses daemon a."""
    async with serving(cluster.daemons["a"]) as caller:
        yield caller


@pytest.fixture
def lonely() -> Iterator[Daemon]:
    """A daemon that has not started."""
    with (
        tempfile.TemporaryDirectory() as directory,
        Daemon(replace(single_daemon(Path(directory)).plan, preset="test")) as daemon,
    ):
        yield daemon


async def events(watch: Any, count: int) -> list[tuple[str, str]]:
    """The next types and keys of a watch."""
    read = [await watch.read() for _ in range(count)]
    return [(event.Type.Name(event.type), event.allocation.key) for event in read]


@pytest.mark.essential("grpc")
@pytest.mark.parametrize("key", ["vm/ü 100%?#", "..", "a//b/"])
async def test_allocate_look_up_release(ipam: Caller, key: str) -> None:
    """Any key gets the same response twice, can be found, and can be released twice."""
    wanted = {"key": key, "pool": "vms", "family": "FAMILY_DUAL", "labels": {"x": "y"}, "ttl": 600}
    given = await ipam("Allocate", **wanted)
    assert (await ipam("Allocate", **wanted)).addresses == given.addresses
    v4, v6 = given.addresses
    assert (v4.family, v6.family, v4.prefix_length, v4.vlan) == (4, 6, 24, 7)
    assert (list(v4.dns.nameservers), dict(given.labels), given.ttl) == (["10.9.0.53"], {"x": "y"}, 600)
    for subject in (key, v6.address):
        assert (await ipam("Lookup", subject=subject)).allocation.key == key
    assert [held.key for held in (await ipam("Release", key=key)).released] == [key]
    assert not (await ipam("Release", address=v4.address)).released


def test_the_request_has_every_field_of_http() -> None:
    """The gRPC request has every field of the HTTP request."""
    fields = schemas.ipam().methods["Allocate"].request.DESCRIPTOR.fields_by_name

    assert set(ALLOCATION.form) == set(fields)


@pytest.mark.parametrize(
    ("body", "code"),
    [
        ({}, "INVALID_ARGUMENT"),
        ({"key": "k", "ttl": 0}, "INVALID_ARGUMENT"),
        ({"key": "k", "family": 5}, "INVALID_ARGUMENT"),
        ({"key": "k", "within": "10.32.0"}, "INVALID_ARGUMENT"),
        ({"key": "k", "index": 0, "address": "10.32.0.9"}, "INVALID_ARGUMENT"),
        ({"key": "k", "pools": ["vmß"], "subject": {"name": "web", "namespace": "shop"}}, "NOT_FOUND"),
        ({"key": "k", "address": "10.32.0.99"}, "FAILED_PRECONDITION"),
    ],
)
async def test_refusals_are_those_of_http(
    cluster: Cluster, ipam: Caller, body: dict[str, Any], code: str
) -> None:
    """A gRPC refusal has the same type and message as the HTTP refusal."""
    with pytest.raises(HttpError) as raised:
        cluster.daemons["a"].ask("POST", "/v1/allocations", body)
    problem = raised.value.problem

    assert await refusal(ipam("Allocate", **body)) == (code, problem["type"], problem["detail"])


async def test_bad_requests_name_their_cause(ipam: Caller) -> None:
    """Large, empty and unreadable requests are invalid."""
    raw: Any = ipam.channel.unary_unary("/weaveipam.v1.IPAM/Allocate")
    for call, words in (
        (ipam("Allocate", key="k" * (1 << 20)), "Send at most 1048576"),
        (ipam("Lookup", subject="ü" * 9000), "subject: too long"),
        (ipam("Lookup"), "subject: missing"),
        (ipam("Release"), "specify exactly one of the two"),
        (ipam("GetUsage", wait=float("nan")), "wait: expected"),
        (raw(b"\xff"), "is not a valid weaveipam.v1.AllocateRequest"),
    ):
        code, kind, detail = await refusal(call)
        assert (code, kind, words in detail) == ("INVALID_ARGUMENT", "invalid", True), detail
    assert (await refusal(ipam.stream("Watch", pool="vmz").read()))[1] == "no-such-pool"


async def test_the_whole_cluster(cluster: Cluster, ipam: Caller) -> None:
    """Lists, lookups and releases reach another member on request."""
    cluster.daemons["b"].ask("POST", "/v1/allocations", {"key": "there", "labels": {"t": "list"}})
    await ipam("Allocate", key="here", labels={"t": "list"})
    for everywhere, expected in ((False, {("a", "here")}), (True, {("a", "here"), ("b", "there")})):
        (page,) = [page async for page in ipam.stream("List", cluster=everywhere, label="t=list", wait=30)]
        assert {(held.node, held.key) for held in page.allocations} == expected
    assert (await ipam("Lookup", subject="there", cluster=True, wait=30)).found[0].node == "b"
    assert (await ipam("Release", key="there", node="b", wait=30)).released[0].key == "there"
    assert {pool.name: dict(pool.labels) for pool in (await ipam("ListPools")).pools}["vms"] == {"zone": "a"}
    assert max(int(pool.size) for pool in (await ipam("GetUsage")).pools) > 2**64


async def test_watchers_miss_nothing(ipam: Caller) -> None:
    """Watches that begin amid many changes stay consistent, and see even the shortest allocation."""
    labels = {"t": "watch"}

    async def allocate() -> None:
        for number in range(40):
            await ipam("Allocate", key=f"w{number}", labels=labels)

    allocating = asyncio.gather(allocate())
    watches = []
    for _ in range(3):
        await ipam("Allocate", key="unseen")
        watches.append(ipam.stream("Watch", labels=labels))
    await allocating
    for watch in watches:
        assert sorted(key for _, key in await events(watch, 41)) == sorted(
            ["", *(f"w{n}" for n in range(40))]
        )
    await ipam("Allocate", key="short", labels=labels)
    await ipam("Allocate", key="short", labels=labels, ttl=1)
    for watch in watches:
        assert await events(watch, 3) == [("ALLOCATED", "short"), ("CHANGED", "short"), ("RELEASED", "short")]


async def test_a_slow_watcher_is_ended_alone(cluster: Cluster, ipam: Caller) -> None:
    """A slow watcher is told that its events were dropped, and only its watch ends."""
    async with aclosing(requests.InternalClient(str(cluster.daemons["a"].socket))) as daemon:
        watchers, selection = Watchers(daemon, behind_max=2), Selection(labels={"t": "slow"})
        async with aclosing(watchers.watch(selection)) as slow, aclosing(watchers.watch(selection)) as quick:
            assert [await anext(slow), await anext(quick)] == [("SYNCED", None)] * 2
            for number in range(4):
                await ipam("Allocate", key=f"s{number}", labels={"t": "slow"})
                assert (await anext(quick))[0] == "ALLOCATED"
            with pytest.raises(RefusedError, match="2 events behind"):
                await anext(slow)


async def test_deadlines_limits_and_cancelling(lonely: Daemon) -> None:
    """A daemon without a cluster waits as long as the deadline allows, or until the call is cancelled."""
    other = ("127.0.0.1", free_port())
    plan = replace(lonely.plan, seeds=(), consensus=3, join=(f"{other[0]}:{other[1]}",))
    with socket.socket(type=socket.SOCK_DGRAM) as silent, Daemon(plan) as daemon:
        silent.bind(other)
        daemon.start()
        await async_wait_until(lambda: daemon.ask("GET", "/v1/status"), ignoring=(HttpError, OSError))
        async with serving(daemon, calls_max=1) as ipam:
            waiting = ipam("Allocate", key="k")
            await async_wait_until(lambda: daemon.ask("GET", "/v1/status")["pending"] == 1)
            assert (await refusal(ipam("ListPools")))[:2] == ("UNAVAILABLE", "overloaded")
            assert (await replace(ipam, service=HEALTH)("Check")).status == 2
            waiting.cancel()
            await async_wait_until(lambda: daemon.ask("GET", "/v1/status")["pending"] == 0)
            async with asyncio.timeout(PATIENCE_S):  # a busy machine can miss the half second
                while (await refusal(replace(ipam, timeout_s=1)("Allocate", key="k")))[1] != "not-ready":
                    pass


async def test_health_and_watches_follow_the_daemon(lonely: Daemon) -> None:
    """The status changes with the daemon, long lists have pages, and a watch ends with its daemon."""
    async with serving(lonely) as ipam:
        health = replace(ipam, service=HEALTH)
        assert (await refusal(health("Check", service="nothing")))[0] == "NOT_FOUND"
        statuses = health.stream("Watch", service="weaveipam.v1.IPAM")
        assert (await statuses.read()).status == 2
        await asyncio.to_thread(start, lonely)
        assert (await statuses.read()).status == 1
        watch = ipam.stream("Watch")
        assert await events(watch, 1) == [("SYNCED", "")]
        assert await asyncio.to_thread(lonely.terminate, PATIENCE_S) == 0
        assert (await refusal(watch.read()))[:2] == ("UNAVAILABLE", "not-ready")
        assert (await statuses.read()).status == 2
        add_allocations(lonely, 1500)
        await asyncio.to_thread(start, lonely)
        pages = [len(page.allocations) async for page in ipam.stream("List")]
        assert (sum(pages), len(pages) > 1) == (1500, True)
        assert (await events(ipam.stream("Watch"), 1501))[-1] == ("SYNCED", "")


@pytest.mark.nightly
async def test_a_list_names_silent_members() -> None:
    """While a member is unreachable, the last page marks the list as incomplete."""
    with tempfile.TemporaryDirectory() as directory, Relay(["a", "b"]) as relay:
        plans = plan_cluster(["a", "b"], relay, Path(directory), ("pods=10.32.0.0/24",))
        with Cluster(plans, Path("no-cni-program")) as started:
            started.start()
            started.daemons["b"].kill()
            async with serving(started.daemons["a"]) as ipam:
                (page,) = [page async for page in ipam.stream("List", cluster=True)]

    assert [member.name for member in page.unanswered] == ["b"]


@pytest.mark.parametrize("version", ["v1", "v1alpha"])
async def test_reflection(ipam: Caller, version: str) -> None:
    """Reflection lists the services, and describes a method with its comments."""
    service = schemas.load("reflection.proto", "grpc.reflection.v1.ServerReflection")
    method = service.methods["ServerReflectionInfo"]
    path = method.path.replace("v1", version)
    call = ipam.channel.stream_stream(path, method.request.SerializeToString, method.response.FromString)
    asked = [method.request(file_containing_symbol=name) for name in ("weaveipam.v1.IPAM.Watch", "nothing")]
    listed, found, missing = [
        answer async for answer in call(iter([method.request(list_services=""), *asked]))
    ]

    assert "weaveipam.v1.IPAM" in [entry.name for entry in listed.list_services_response.service]
    assert b"then SYNCED" in found.file_descriptor_response.file_descriptor_proto[0]
    assert missing.error_response.error_code == 5


@pytest.mark.parametrize("clean", [False, pytest.param(True, marks=pytest.mark.nightly)])
async def test_the_example_of_the_manual(cluster: Cluster, ipam: Caller, tmp_path: Path, clean: bool) -> None:
    """A client that is generated from the schema prints what the manual says, also without weaveipam."""
    section = (ROOT / "docs/grpc.md").read_text().partition("## Write a client")[2]
    commands, program, printed = re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)[:3]
    install, generate = (line.split()[1:] for line in commands.splitlines())
    shutil.copy(Path(schemas.__file__).with_name("weaveipam.proto"), tmp_path)

    async def run(python: str, *arguments: str) -> str:
        command = [python, "-E", *arguments]
        return await asyncio.to_thread(
            subprocess.check_output, command, cwd=tmp_path, text=True, timeout=4 * PATIENCE_S
        )

    python = str(tmp_path / "venv/bin/python") if clean else sys.executable
    if clean:
        await run(sys.executable, "-m", "venv", "venv")
        await run(python, *install)
    await run(python, *generate)
    await ipam("Release", address="10.32.0.7")
    target = f"unix://{cluster.daemons['a'].plan.directory}/grpc.sock"

    assert await run(python, "-c", program.replace("timeout=10", "timeout=60"), target) == printed


@pytest.mark.parametrize(
    ("fields", "is_durable"),
    [({}, True), ({"durable": False}, False), ({"ttl": 60}, False), ({"ttl": 60, "durable": True}, True)],
)
async def test_an_allocation_is_durable_by_default(
    ipam: Caller, fields: dict[str, object], is_durable: bool
) -> None:
    """An allocation is durable unless the request has a `ttl`, or sets the field to false."""
    allocation = await ipam("Allocate", key="durability", **fields)
    await ipam("Release", key="durability")
    assert is_durable == allocation.durable
