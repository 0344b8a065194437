"""The Services that nodes announce, on real API servers."""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientResponse

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import create_service, create_slice
from simulations.testbeds.installation import ACCOUNT, apply, install
from simulations.testbeds.waiting import async_wait_until
from weaveipam.daemon.kubernetes.services.cache import (
    BATCH_S,
    BURST,
    ServiceCache,
    read_service,
)
from weaveipam.daemon.kubernetes.services.forwarding import Forwarded
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.permissions import BINDING
from weaveipam.daemon.kubernetes.services.snapshot import Snapshot, SnapshotWriter, read_snapshot
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import BINDINGS as CLUSTER_BINDINGS
from weaveipam.kube.client import CONFIG_MAPS, Client, Kind, Object
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.objects import Condition, with_conditions
from weaveipam.kube.service_status import RECORD, SERVICES, SETTINGS, Announced, Announcers, text_of

RIGHTS = Path(__file__).parents[4] / "deploy" / "services" / "node-rights.yaml"
GOOD = Announced("192.0.2.5", "local", "192.0.2.0/24", 24)
DAMAGED = [
    Announced("192.0.2.1", "local", length=0),
    Announced("192.0.2.2", "local", "x"),
    Announced("192.0.2.3", []),  # type: ignore[arg-type] # it is damaged
]
HEADLESS = "service.kubernetes.io/headless"
NAME = "announced"
NAMESPACE = "kube-system"
ROLE_BINDINGS = Kind("rolebindings", CLUSTER_BINDINGS.group)


class Mirror:
    """What the changes from a `ServiceCache` add up to."""

    def __init__(self, cache: ServiceCache) -> None:
        self.cache = cache
        self.updates = 0
        """The number of Services that the changes have listed."""
        self.reads = 0
        """How often the changes were taken."""
        self._services: dict[str, AnnouncedService | None] = {}

    def snapshot(self) -> Snapshot | None:
        """Applies the latest changes, and returns the Services, or None if the cache is not ready."""
        changes = self.cache.take_changes()
        if changes is None:
            return None
        self.updates += len(changes.services)
        self.reads += 1
        self._services.update(changes.services)
        return Snapshot(tuple(filter(None, self._services.values())), tuple(changes.servers))


class CountingClient(Client):
    """A client that counts its requests for the EndpointSlices of all namespaces."""

    slice_reads = 0

    async def request(self, method: str, path: str, *arguments: Any, **more: Any) -> ClientResponse:
        self.slice_reads += path == SLICES[0].path()
        return await super().request(method, path, *arguments, **more)


Until = Callable[[Callable[[Mirror], object]], Awaitable[Mirror]]


@contextlib.asynccontextmanager
async def following(client: Client, known: Sequence[str] = ()) -> AsyncIterator[Until]:
    """Follows the Services. Yields a function that waits for a condition."""
    changed = asyncio.Event()
    services = Mirror(ServiceCache(client, changed.set, known))

    async def until(holds: Callable[[Mirror], object]) -> Mirror:
        while not holds(services):
            await changed.wait()
            changed.clear()
        return services

    async with asyncio.timeout(120), asyncio.TaskGroup() as group:
        task = group.create_task(services.cache.follow())
        yield until
        task.cancel()


@contextlib.asynccontextmanager
async def a_service(client: Client) -> AsyncIterator[None]:
    """A Service without a selector, whose record has damaged entries."""
    record = Condition(RECORD, True, "Assigned", text_of([*DAMAGED, GOOD]))
    about = {"name": NAME}
    spec = {"type": "LoadBalancer", "ports": [{"port": 80}], "externalTrafficPolicy": "Local"}
    await client.create(SERVICES, {"metadata": about, "spec": spec}, "default")
    try:
        status = {
            "loadBalancer": {"ingress": [{"ip": entry.address} for entry in (*DAMAGED, GOOD)]},
            "conditions": with_conditions({"metadata": {"generation": 0}}, record),
        }
        await client.patch(SERVICES, NAME, {"status": status}, "default", part="status")
        yield
    finally:
        await client.delete(SERVICES, NAME, "default")


def has(*endpoints: str) -> Callable[[Mirror], bool]:
    """Whether the only Service has these endpoints."""
    wanted = [
        AnnouncedService(f"default/{NAME}", [GOOD], is_local=True, endpoints=[*endpoints], ports=("80/TCP",))
    ]

    def holds(services: Mirror) -> bool:
        snapshot = services.snapshot()
        return snapshot is not None and wanted == [
            s._replace(endpoints=[*s.endpoints], created="", backends=0) for s in snapshot.services
        ]

    return holds


def endpoint(node: str, *, ready: bool) -> Object:
    """An endpoint of an EndpointSlice."""
    return {"addresses": ["10.32.0.1"], "conditions": {"ready": ready}, "nodeName": node}


@pytest.mark.slow
async def test_only_ready_endpoints_count(any_kubeconfig: Path) -> None:
    """Unready endpoints, slices that kube-proxy ignores, and damaged entries of the record are omitted."""
    about = {"name": NAME, "labels": {"kubernetes.io/service-name": NAME}}
    endpoints = [endpoint("a", ready=True), endpoint("b", ready=False)]
    part = {"metadata": about, "addressType": "IPv4", "endpoints": endpoints}
    async with Client(from_kubeconfig([any_kubeconfig])) as client, a_service(client):
        kind = SLICES[0]
        async with following(client) as until:
            await until(has(""))
            await client.create(kind, part, "default")
            await until(has("a"))
            for labels, node in (({HEADLESS: ""}, ""), ({HEADLESS: None}, "a")):
                await client.patch(kind, NAME, {"metadata": {"labels": labels}}, "default")
                await until(has(node))
            await client.delete(kind, NAME, "default")
            assert "" == (await until(has(""))).cache.last_error


@pytest.mark.slow
@pytest.mark.parametrize("name", ["service-proxy-name", "headless"])
async def test_a_service_that_kube_proxy_ignores(any_kubeconfig: Path, name: str) -> None:
    """A Service has no ports while a label, even an empty one, makes kube-proxy ignore it."""

    def is_closed(services: Mirror) -> bool:
        snapshot = services.snapshot()
        return snapshot is not None and [service.ports for service in snapshot.services] == [()]

    async with (
        Client(from_kubeconfig([any_kubeconfig])) as client,
        a_service(client),
        following(client) as until,
    ):
        for value, holds in (("", is_closed), (None, has(""))):
            change = {"metadata": {"labels": {f"service.kubernetes.io/{name}": value}}}
            await client.patch(SERVICES, NAME, change, "default")
            await until(holds)


@pytest.mark.slow
async def test_the_condition_decides(any_kubeconfig: Path) -> None:
    """A Service without labels is announced, except while its record has the status False."""

    def is_empty(services: Mirror) -> bool:
        snapshot = services.snapshot()
        return snapshot is not None and not snapshot.services

    async with (
        Client(from_kubeconfig([any_kubeconfig])) as client,
        a_service(client),
        following(client) as until,
    ):
        await until(has(""))
        for status, holds in ((False, is_empty), (True, has(""))):
            record = Condition(RECORD, status, "Assigned", text_of([GOOD]))
            change = {"status": {"conditions": with_conditions({"metadata": {"generation": 0}}, record)}}
            await client.patch(SERVICES, NAME, change, "default", part="status")
            await until(holds)


@pytest.mark.slow
async def test_a_new_service_needs_no_request(own_api_server: ApiServer) -> None:
    """Its endpoints come from the running watch, and only a change that matters updates a Service."""
    count = 10

    def nodes_in(services: Mirror) -> list[str]:
        snapshot = services.snapshot() or Snapshot(())
        return sorted(node for service in snapshot.services for node in service.endpoints)

    def is_complete(services: Mirror) -> bool:
        assert "a" in nodes_in(services)
        return nodes_in(services) == ["a", *"b" * count]

    access = from_kubeconfig([own_api_server.kubeconfig])
    async with Client(access) as admin, CountingClient(access) as client:
        await create_slice(admin, "unrelated", "z")
        async with following(client) as until:
            await until(Mirror.snapshot)
            assert client.slice_reads == 0
            await create_service(admin, "first", [GOOD], "a")
            await until(nodes_in)
            complete = asyncio.ensure_future(until(is_complete))
            for number in range(count):
                await create_service(admin, f"web-{number}", [GOOD], "b")
            updates = (await complete).updates
            await admin.patch(SERVICES, "web-0", {"metadata": {"annotations": {"a": "b"}}}, "default")
            await admin.patch(SLICES[0], "first", {"endpoints": [endpoint("c", ready=True)]}, "default")
            assert updates + 1 == (await until(lambda services: "c" in nodes_in(services))).updates
            assert client.slice_reads == 2, "one list and one watch"
        async with following(client) as until:
            assert [*"b" * count, "c"] == nodes_in(await until(Mirror.snapshot))


@pytest.mark.slow
async def test_many_new_services_arrive_in_batches(own_api_server: ApiServer) -> None:
    """After a burst, the number of wake-ups depends only on the time, and the last Service arrives too."""
    count = 3 * BURST

    def is_complete(services: Mirror) -> bool:
        return len((services.snapshot() or Snapshot(())).services) == count

    record = Condition(RECORD, True, "Assigned", text_of([GOOD]))
    status = {
        "loadBalancer": {"ingress": [{"ip": GOOD.address}]},
        "conditions": with_conditions({"metadata": {"generation": 0}}, record),
    }
    spec = {"type": "LoadBalancer", "ports": [{"port": 80}]}
    async with Client(from_kubeconfig([own_api_server.kubeconfig])) as client, following(client) as until:
        await until(Mirror.snapshot)
        began, complete = time.monotonic(), asyncio.ensure_future(until(is_complete))
        for name in (f"web-{number}" for number in range(count)):
            await client.create(SERVICES, {"metadata": {"name": name}, "spec": spec}, "default")
            await client.patch(SERVICES, name, {"status": status}, "default", part="status")

        reads = (await complete).reads

    # The initial lists add a few wake-ups, and each timer can fire too early once.
    assert reads <= BURST + 10 + 2 * (time.monotonic() - began) / BATCH_S


@pytest.mark.slow
@pytest.mark.parametrize(
    "lost",
    [
        [(CLUSTER_BINDINGS, BINDING, None)],
        [(CLUSTER_BINDINGS, BINDING, None), (CLUSTER_BINDINGS, ACCOUNT, None)],
        [(ROLE_BINDINGS, ACCOUNT, NAMESPACE), (CLUSTER_BINDINGS, BINDING, None)],
    ],
    ids=["one binding", "cluster bindings", "role binding too"],
)
async def test_only_disabling_the_feature_drops_the_services(
    own_api_server: ApiServer, lost: list[tuple[Kind, str, str | None]]
) -> None:
    """Without its permissions, a daemon keeps its Services, also after a restart, until they are disabled."""

    async def is_denied(cache: ServiceCache) -> bool:
        return cache.denied_at < math.inf

    access = from_kubeconfig([own_api_server.kubeconfig])
    async with Client(access) as admin, a_service(admin):
        token = await install(admin, {"a": "192.0.2.1"})
        async with Client(
            replace(access, certificate=None, key=None, token=token, namespace=NAMESPACE)
        ) as client:
            async with following(client) as until:
                services = await until(lambda services: services.snapshot() == Snapshot(()))
                assert "apply deploy/services" in services.cache.last_error
                await admin.create(CONFIG_MAPS, {"metadata": {"name": SETTINGS}}, NAMESPACE)
                await apply(admin, RIGHTS)
                await until(has(""))

                for kind, name, namespace in lost:
                    await admin.delete(kind, name, namespace)
                await async_wait_until(partial(is_denied, services.cache))
                assert has("")(services)

            async with following(client, known=[f"default/{NAME}"]) as until:
                services = await until(lambda services: services.cache.is_forbidden)
                assert services.snapshot() is None
                assert await is_denied(services.cache)

                await admin.delete(CONFIG_MAPS, SETTINGS, NAMESPACE)
                await apply(admin, RIGHTS.parents[1] / "kubernetes" / "rbac.yaml")
                await until(lambda services: services.snapshot() == Snapshot(()))
                assert (services.updates, await is_denied(services.cache)) == (1, False)


@pytest.mark.slow
async def test_an_interrupted_watch(own_api_server: ApiServer) -> None:
    """The cache knows that it is not watching, and notices the recovery although no Service changes."""
    async with Client(from_kubeconfig([own_api_server.kubeconfig])) as client, following(client) as until:
        await until(lambda it: it.cache.is_watching)
        await asyncio.to_thread(own_api_server.stop)
        await until(lambda it: not it.cache.is_watching)
        await asyncio.to_thread(own_api_server.start)
        await until(lambda it: it.cache.is_watching)


@pytest.mark.parametrize(
    ("label", "selector", "is_local"),
    [
        ("cilium.io/ingress", None, False),
        ("io.cilium.gateway/owning-gateway", None, False),
        ("cilium.io/ingress", {"app": "web"}, True),
        ("gateway.networking.k8s.io/gateway-name", None, True),
    ],
)
def test_every_node_serves_ciliums_proxy(label: str, selector: object, *, is_local: bool) -> None:
    """The policy `Local` needs no endpoint on the node only for Cilium's own Services."""
    metadata = {"namespace": "a", "name": "b", "creationTimestamp": "", "labels": {label: "true"}}
    spec = {"selector": selector, "externalTrafficPolicy": "Local"}

    assert is_local == read_service({"metadata": metadata, "spec": spec}).is_local


def test_facts_on_the_disk(tmp_path: Path) -> None:
    """A snapshot is read back as written. An empty snapshot has no file, and a damaged file is ignored."""
    file = tmp_path / "facts"
    service = AnnouncedService("a/b", [GOOD], is_local=True, endpoints=["a"])
    snapshot = Snapshot(
        [service], ["192.0.2.9"], forwarded=Forwarded({"192.0.2.5": 2}, {"192.0.2.5": "192.0.2.1"})
    )
    writer = SnapshotWriter(file)

    writer.write(snapshot)
    assert snapshot == read_snapshot(file)
    file.write_text(json.dumps([[service[:4]], {"a": [["192.0.2.1"], True, False]}]))  # as 0.1.0 stored them
    assert Snapshot([service], hosts={"a": "192.0.2.1"}) == read_snapshot(file)
    limited = snapshot._replace(services=[service._replace(announcers=(Announcers("dmz", ("eth1",)),))])
    limited = limited._replace(hosts={"b": "192.0.2.2"})
    writer.write(limited)
    assert limited == read_snapshot(file)
    writer.write(Snapshot(()))
    assert not file.exists()
    for text in ("", "{}", "[[7], {}]", "[[], []]"):
        file.write_text(text)
        assert read_snapshot(file) is None


def test_a_snapshot_keeps_backends_and_modes(tmp_path: Path) -> None:
    """It also reads the form of 0.13.0, which stored a `layer2` address as `local`, and listed it again."""
    file, other = tmp_path / "snapshot", Announced("fd00::5", "local")
    service = AnnouncedService("a/b", [GOOD._replace(mode="layer2"), other], True, ["a"], backends=5)

    SnapshotWriter(file).write(Snapshot([service], []))
    assert Snapshot([service], []) == read_snapshot(file)
    stored = ["a/b", [GOOD, other], True, ["a"], None, "", []]
    file.write_text(json.dumps([[stored], {}, [], {}, [], [GOOD.address], {"a/b": 5}]))
    assert Snapshot([service], []) == read_snapshot(file)
