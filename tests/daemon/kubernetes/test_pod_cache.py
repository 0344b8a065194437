"""The pod cache, against a real API server that also stops and rejects requests."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext, suppress
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.waiting import async_wait_until
from support.mutation import Mutation
from support.patience import PATIENCE_S
from weaveipam.core.protocol.effects import Report
from weaveipam.daemon.kubernetes.pod_cache import DAEMON_LABEL, LAST_APPLIED, PAUSE_S, PodCache
from weaveipam.daemon.kubernetes.pods import MIRROR_ANNOTATION, Pod, PodLookup, encode_pods
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import NAMESPACES, PODS, Client, Kind, Object
from weaveipam.kube.watch import Changes

pytestmark = pytest.mark.slow

ACCOUNTS = Kind("serviceaccounts")
SHORT_S = 0.2
"""How long the directory waits where no answer can come."""
TIMEOUT = f"no response within {SHORT_S} s, so the API server or this node's kube-proxy may be down"


def pod(name: str, node: str = "node-1", **about: Any) -> Object:
    """A new pod on a node."""
    containers = [{"name": "main", "image": "none"}]
    spec = {"nodeName": node, "containers": containers, "terminationGracePeriodSeconds": 0}
    return {"metadata": {"name": name, **about}, "spec": spec}


@asynccontextmanager
async def following(access: Access, reports: list[Report]) -> AsyncIterator[PodCache]:
    """The pod cache of node-1, which follows the API server."""
    async with Client(access) as client:
        directory = PodCache(client, "node-1", reports.append, PATIENCE_S)
        task = asyncio.ensure_future(directory.follow())
        try:
            yield directory
        finally:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task


async def test_generated_names_are_not_stable(any_kubeconfig: Path) -> None:
    """A name that the API server has generated is not stable, unlike one that a controller has chosen."""
    access = from_kubeconfig([any_kubeconfig])
    owner = {"apiVersion": "example.org/v1", "kind": "StatefulSet", "name": "db", "uid": "1"}
    cases = [
        (pod("", generateName="run-"), False),
        (pod("", generateName="long" * 20), False),
        (pod("db-0", generateName="db-"), True),
        (pod("db-alpha", generateName="db-"), True),
        (pod("db-24567", generateName="db-", ownerReferences=[owner]), True),
    ]
    async with Client(access) as client, following(access, []) as cache:
        await client.create(NAMESPACES, {"metadata": {"name": "batch"}})
        for item, is_stable in cases:
            name = (await client.create(PODS, item, "batch"))["metadata"]["name"]
            found = (await cache.find("batch", name)).pod
            await client.delete(PODS, name, "batch")

            assert found is not None
            assert is_stable == found.has_stable_name, name


async def test_pods_are_found(any_kubeconfig: Path) -> None:
    """The cache has the pods of its own node, and treats a different UID as a different pod."""
    access, reports = from_kubeconfig([any_kubeconfig]), list[Report]()
    annotations = {"weaveipam.io/pools": "fast", LAST_APPLIED: "{}"}
    async with Client(access) as client, following(access, reports) as directory:
        await client.create(NAMESPACES, {"metadata": {"name": "shop", "labels": {"tier": "gold"}}})
        # Of a group that the server does not have, or its garbage collector would delete the pod.
        owner = {"apiVersion": "example.org/v1", "kind": "ReplicaSet", "name": "web", "uid": "1"}
        new = pod("web", labels={"app": "web"}, annotations=annotations, ownerReferences=[owner])
        made = await client.create(PODS, new, "shop")

        found = await directory.find("shop", "web", made["metadata"]["uid"])  # perhaps before the watch

        assert found.pod is not None
        assert found.namespace is not None
        assert ({"app": "web"}, {"weaveipam.io/pools": "fast"}) == (found.pod.labels, found.pod.annotations)
        assert "gold" == found.namespace.labels["tier"]
        assert not found.pod.has_stable_name

        await client.create(PODS, pod("static", annotations={MIRROR_ANNOTATION: "of-the-kubelet"}), "shop")
        await client.create(PODS, pod("elsewhere", node="node-2"), "shop")
        await async_wait_until(lambda: len(directory.pods()) == 2)
        assert {"web", "static"} == {each.name for each in await directory.list_pods()}
        mirrored = (await directory.find("shop", "static", "of-the-kubelet")).pod
        assert mirrored is not None
        assert mirrored.has_stable_name
        assert (await directory.find("shop", "web", "another")).pod is None, "another pod of this name"
        assert (await directory.find("shop", "none")).pod is None
        for name in ("web", "static", "elsewhere"):
            await client.delete(PODS, name, "shop")
        await async_wait_until(lambda: not directory.pods())
    assert [] == reports


async def test_an_outage_delays_only_unknown_pods(own_api_server: ApiServer) -> None:
    """During an outage, known pods are found in memory. An unknown pod waits a limited time."""
    access, reports = from_kubeconfig([own_api_server.kubeconfig]), list[Report]()
    async with Client(access) as client, following(access, reports) as directory:
        await client.create(PODS, pod("known"), "default")
        await async_wait_until(lambda: bool(directory.pods()))
        await async_wait_until(lambda: "default" in directory._namespaces)
        found = await directory.find("default", "known")
        directory.wait_s = SHORT_S
        own_api_server.stop()
        try:
            assert found == await directory.find("default", "known")
            since = time.monotonic()
            missing = await directory.find("default", "unknown", "some")
            assert PodLookup(None, found.namespace, TIMEOUT) == missing
            assert time.monotonic() - since >= SHORT_S
        finally:
            await asyncio.to_thread(own_api_server.start)
        await client.delete(PODS, "known", "default")


@pytest.mark.parametrize("has_defect", [False, True], ids=["correct", "planted-defect"])
async def test_a_stored_pod_yields_to_the_api_server(
    any_kubeconfig: Path, tmp_path: Path, has_defect: bool
) -> None:
    """A pod that was deleted while the daemon was down is not found, even before the watch has started."""
    file = tmp_path / "pods.json"
    file.write_bytes(encode_pods([Pod("default", "deleted", "uid", {}, {}, (), False, False, "")], []))
    defect = Mutation(PodCache.find, "error and pod is None and not self.is_synced", "pod is None")
    async with Client(from_kubeconfig([any_kubeconfig])) as client:
        with defect.applied() if has_defect else nullcontext():
            found = await PodCache(client, "node-1", lambda _: None, PATIENCE_S, file).find(
                "default", "deleted"
            )
    assert (found.pod is not None) == has_defect


async def test_a_server_that_does_not_answer() -> None:
    """If the API server accepts connections but hangs, one timeout covers a pod and its namespace."""
    reports = list[Report]()
    with socket.create_server(("127.0.0.1", 0)) as silent:
        access = Access(f"http://127.0.0.1:{silent.getsockname()[1]}")
        async with following(access, reports) as directory:
            directory.wait_s, since = SHORT_S, time.monotonic()
            assert PodLookup(None, None, TIMEOUT) == await directory.find("shop", "web", "1")
            assert time.monotonic() - since >= SHORT_S


async def test_a_server_that_fails_gets_few_requests() -> None:
    """Requests to a failing API server back off, or the nodes of a large cluster would keep it overloaded."""
    asked_at: list[float] = []

    async def fail(request: web.BaseRequest) -> web.Response:
        if request.path == PODS.path("shop", "web"):
            asked_at.append(time.monotonic())
        return web.Response(status=500)

    async with RawTestServer(fail, host="127.0.0.1") as server:
        access = Access(f"http://127.0.0.1:{server.port}")
        async with following(access, []) as directory, asyncio.TaskGroup() as group:
            finding = group.create_task(directory.find("shop", "web", "1"))
            await async_wait_until(lambda: len(asked_at) >= 4)
            finding.cancel()
    for number, (before, after) in enumerate(pairwise(asked_at)):
        assert after - before >= PAUSE_S * 2**number


async def test_a_denial_is_not_a_pod_without_annotations(any_kubeconfig: Path) -> None:
    """A missing RBAC permission makes the lookup uncertain, and causes one warning that names it."""
    access, reports = from_kubeconfig([any_kubeconfig]), list[Report]()
    async with Client(access) as client:
        await client.create(ACCOUNTS, {"metadata": {"name": "old"}}, "default")
        made = await client.create(Kind("serviceaccounts/old/token"), {"spec": {}}, "default")
    old = Access(access.server, authority=access.authority, token=made["status"]["token"])
    async with following(old, reports) as directory:
        for _ in range(3):
            assert "cannot get" in (await directory.find("default", "web", "1")).error
    (report,) = reports
    assert "pods-unread" == report.event
    assert "cannot" in str(dict(report.fields)["detail"])


async def test_a_new_pod_gets_its_namespace_as_it_is_now(any_kubeconfig: Path) -> None:
    """A new pod gets the current state of its namespace, not the one cached for an earlier pod."""
    access = from_kubeconfig([any_kubeconfig])
    async with Client(access) as client, following(access, []) as directory:
        await client.create(NAMESPACES, {"metadata": {"name": "changing"}})
        for count, name in enumerate(("first", "second"), 1):
            await client.patch(NAMESPACES, "changing", {"metadata": {"labels": {"for": name}}})
            await client.create(PODS, pod(name), "changing")
            await async_wait_until(lambda: len(directory.pods()) == count)  # noqa: B023 - awaited at once
            namespace = (await directory.find("changing", name)).namespace
            assert namespace is not None
            assert name == namespace.labels["for"]
        for name in ("first", "second"):
            await client.delete(PODS, name, "changing")
        await async_wait_until(lambda: not directory.pods())


async def test_the_pod_after_a_refusal_is_right() -> None:
    """A pod is found even if the watch has no list yet, because a starting API server has rejected it."""
    about = {"namespace": "shop", "name": "web", "uid": "1", "annotations": {"weaveipam.io/pools": "fast"}}
    reports = list[Report]()

    async def answer(request: web.BaseRequest) -> web.Response:
        is_list = request.path == PODS.path()
        return web.json_response({}, status=403) if is_list else web.json_response({"metadata": about})

    async with (
        RawTestServer(answer, host="127.0.0.1") as server,
        following(Access(f"http://127.0.0.1:{server.port}"), reports) as directory,
    ):
        await async_wait_until(lambda: bool(reports))
        found = await directory.find("shop", "web", "1")

    assert [about["annotations"]] * 2 == [part and part.annotations for part in (found.pod, found.namespace)]


async def test_a_deletion_keeps_the_namespace_of_a_waiting_pod() -> None:
    """A late deletion event for a pod does not evict the namespace while its successor is being read."""
    about = {"namespace": "shop", "name": "web", "annotations": {"weaveipam.io/pools": "fast"}}
    old = {"metadata": {**about, "uid": "1", "resourceVersion": "1"}}

    async def answer(request: web.BaseRequest) -> web.Response:
        if request.path == PODS.path("shop", "web"):
            await async_wait_until(lambda: "shop" in directory._namespaces)
            directory._pods.take(Changes((), [old]))
        return web.json_response({"metadata": {**about, "uid": "2"}})

    async with (
        RawTestServer(answer, host="127.0.0.1") as server,
        Client(Access(f"http://127.0.0.1:{server.port}")) as client,
    ):
        directory = PodCache(client, "node-1", lambda _: None, PATIENCE_S)
        with directory._pods.subscribed(directory._note_pod):
            found = await directory.find("shop", "web", "2")

    assert [about["annotations"]] * 2 == [part and part.annotations for part in (found.pod, found.namespace)]


async def test_the_daemon_knows_whether_its_pod_is_ready(any_kubeconfig: Path) -> None:
    """The daemon knows whether its own pod is ready. A terminating pod does not count as ready."""
    access = from_kubeconfig([any_kubeconfig])
    async with Client(access) as client, following(access, []) as directory:
        new = pod("daemon", labels=dict([DAEMON_LABEL]), finalizers=["example.org/keep"])
        await client.create(PODS, new, access.namespace)
        await async_wait_until(lambda: not directory.is_daemon_ready())
        status = {"conditions": [{"type": "Ready", "status": "True"}]}
        await client.patch(PODS, "daemon", {"status": status}, access.namespace, part="status")
        await async_wait_until(directory.is_daemon_ready)
        await client.delete(PODS, "daemon", access.namespace)
        await async_wait_until(lambda: not directory.is_daemon_ready())
        await client.patch(PODS, "daemon", {"metadata": {"finalizers": None}}, access.namespace)
        await async_wait_until(lambda: not directory.pods())
