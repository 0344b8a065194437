"""Pods that disappear while their objects are at a real API server, or are deleted there."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from cni.framing import Call
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.waiting import async_wait_until
from support.patience import PATIENCE_S
from support.traces import Host
from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import PODS, Client

pytestmark = pytest.mark.slow


class Cluster:
    """The pods of one node, and its files."""

    def __init__(self, host: Host, client: Client, directory: PodCache) -> None:
        self.host = host
        self._client = client
        self._directory = directory

    async def create(self, name: str) -> str:
        """Creates a pod, and returns the `CNI_ARGS` of its runtime."""
        containers = [{"name": "main", "image": "none"}]
        spec = {"nodeName": "node-1", "containers": containers, "terminationGracePeriodSeconds": 0}
        made = await self._client.create(PODS, {"metadata": {"name": name}, "spec": spec}, "default")
        uid = made["metadata"]["uid"]
        await async_wait_until(lambda: uid in self._known())
        return f"K8S_POD_NAMESPACE=default;K8S_POD_NAME={name};K8S_POD_UID={uid}"

    async def delete(self, name: str) -> None:
        """Deletes the object of a pod."""
        await self._client.delete(PODS, name, "default")
        await async_wait_until(lambda: name not in self._known().values())

    def _known(self) -> dict[str, str]:
        return {pod.uid: pod.name for pod in self._directory.pods()}


@pytest.fixture
async def cluster(
    api_server: ApiServer, tmp_path: Path, allocator: Any, make_call: Callable[..., Call]
) -> AsyncIterator[Cluster]:
    """A node with a pod that stays."""
    async with Client(from_kubeconfig([api_server.kubeconfig])) as client:
        directory = PodCache(client, "node-1", lambda _: None, PATIENCE_S)
        task = asyncio.ensure_future(directory.follow())
        made = Cluster(Host(tmp_path, allocator, make_call, directory), client, directory)
        await made.host.add("stays", CNI_ARGS=await made.create("stays"))
        yield made
        for pod in directory.pods():
            await client.delete(PODS, pod.name, "default")
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def test_a_namespace_and_the_pod_suffice(cluster: Cluster, api_server: ApiServer) -> None:
    """
    Despite its cached result, an address is released when both the pod and its netns are gone.

    Nothing is released while the API server does not respond.
    """
    host, held = cluster.host, cluster.host.allocator.held
    keys = {await host.add(name, CNI_ARGS=await cluster.create(name)) for name in ("c1", "c2")}
    await cluster.delete("c1")
    await host.check(3)
    assert keys < set(held), "its namespace exists"

    (host.netns / "c1").unlink()
    (host.netns / "c2").unlink()
    await host.check()
    api_server.stop()
    try:
        await host.check(2)
        assert keys < set(held), "the API server does not answer"
    finally:
        await asyncio.to_thread(api_server.start)
    await host.check(2)

    assert {"cni/net/stays/eth0", "cni/net/c2/eth0"} == set(held)
    (report,) = host.reports
    assert ("pod-vanished", "cni/net/c1/eth0") == (report.event, dict(report.fields)["key"])
    assert ("cni/net/c2/eth0",) == host.allocator.vanished, "the API server has this pod"


async def test_a_deleted_pod_whose_namespace_was_never_seen_is_reported(cluster: Cluster) -> None:
    """A Pod object can be deleted while its containers run, so that alone releases nothing."""
    host = cluster.host
    key = await host.add("c1", CNI_ARGS=await cluster.create("c1"), CNI_NETNS="/not/visible")
    await cluster.delete("c1")
    await host.check(3)

    assert (True, (key,)) == (key in host.allocator.held, host.allocator.vanished)
