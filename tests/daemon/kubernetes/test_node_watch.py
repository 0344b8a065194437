"""A daemon follows its Node, on a real API server."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

import pytest

from ring.address import parse_cidr
from support.patience import PATIENCE_S
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import Allocations
from weaveipam.core.protocol.requests.settings import Join, SetCordoned, SetNodeLabels, SetPodCidrs
from weaveipam.core.protocol.values import Endpoint
from weaveipam.core.settings import NodeSettings
from weaveipam.daemon.kubernetes.node_watch import NodeWatch, with_stored_node
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NODES, Client, Kind

SETTINGS = NodeSettings(endpoint=Endpoint("127.0.0.1", 6783))
R = TypeVar("R")


class Daemon:
    """Records requests and reports."""

    def __init__(self, refuses: Callable[[Request], bool] = lambda _: False) -> None:
        self.asked: list[Request] = []
        self.reports = asyncio.Queue[Report]()
        self._refuses = refuses
        self._unread = asyncio.Queue[Request]()

    async def ask(self, request: Request) -> Response:
        """Records the request, and responds to it."""
        self.asked.append(request)
        self._unread.put_nowait(request)
        return Refusal(Reason.NOT_READY, "the disk is full") if self._refuses(request) else Allocations(())

    async def next(self, kind: type[R]) -> R:
        """Waits for the next request of a kind. `SetCordoned` is the last one for each change of the Node."""
        while not isinstance(request := await self._unread.get(), kind):
            pass
        return request

    @asynccontextmanager
    async def watching(self, client: Client, name: str, data_dir: Path) -> AsyncIterator[NodeWatch]:
        """Runs the watch, as one process of the daemon does."""
        watch = NodeWatch(client, name, data_dir, self.ask, self.reports.put_nowait)
        watch.retry_s = 0
        async with asyncio.timeout(PATIENCE_S), asyncio.TaskGroup() as group:
            task = group.create_task(watch.run())
            yield watch
            task.cancel()


@pytest.fixture
async def client(any_kubeconfig: Path) -> AsyncIterator[Client]:
    """The client of an administrator. The Nodes of the test are deleted at the end."""
    async with Client(from_kubeconfig([any_kubeconfig])) as admin:
        yield admin
        for node in (await admin.listing(NODES)).items:
            if node["metadata"]["name"].startswith("watched"):
                await admin.delete(NODES, node["metadata"]["name"])


@pytest.mark.slow
async def test_a_daemon_knows_the_labels_of_its_node(client: Client, tmp_path: Path) -> None:
    """The daemon gets its Node's labels immediately, after each change, and from a file on restart."""
    daemon = Daemon()
    for name in ("watched", "watched-not"):
        await client.create(NODES, {"metadata": {"name": name, "labels": {"zone": name}}})
    async with daemon.watching(client, "watched", tmp_path):
        assert SetNodeLabels((("zone", "watched"),)) == await daemon.next(SetNodeLabels)
        await client.patch(NODES, "watched", {"metadata": {"annotations": {"a": "b"}}})
        await client.patch(NODES, "watched", {"metadata": {"labels": {"zone": None, "disk": "ssd"}}})
        assert SetNodeLabels((("disk", "ssd"),)) == await daemon.next(SetNodeLabels)

    assert (("disk", "ssd"),) == with_stored_node(SETTINGS, tmp_path).allocation.object_labels


@pytest.mark.slow
async def test_a_daemon_knows_whether_its_node_is_cordoned(client: Client, tmp_path: Path) -> None:
    """The daemon knows whether its Node is cordoned. An autoscaler's deletion candidate does not count."""

    def tainted(key: str, effect: str = "NoSchedule") -> dict[str, object]:
        return {"unschedulable": None, "taints": [{"key": key, "effect": effect}]}

    daemon = Daemon()
    await client.create(NODES, {"metadata": {"name": "watched"}})
    async with daemon.watching(client, "watched", tmp_path):
        found = [await daemon.next(SetCordoned)]
        for spec in (
            {"unschedulable": True},
            tainted("DeletionCandidateOfClusterAutoscaler", "PreferNoSchedule"),
            tainted("ToBeDeletedByClusterAutoscaler"),
            tainted("karpenter.sh/disrupted"),
            tainted("karpenter.sh/disruption"),
            tainted("cloud.google.com/impending-node-termination"),
            {"taints": None},
        ):
            await client.patch(NODES, "watched", {"spec": spec})
            found.append(await daemon.next(SetCordoned))

    assert [False, True, False, True, True, True, True, False] == [request.cordoned for request in found]
    assert [found[1]] == [request for request in found if request.may_stay]


@pytest.mark.slow
async def test_only_internal_addresses_are_its_own(client: Client, tmp_path: Path) -> None:
    """Only internal addresses are a node's own, so it keeps announcing a Service on its `ExternalIP`."""
    daemon = Daemon()
    addresses = [
        {"type": "InternalIP", "address": "192.0.2.1"},
        {"type": "ExternalIP", "address": "192.0.2.9"},
    ]
    await client.create(NODES, {"metadata": {"name": "watched"}, "status": {"addresses": addresses}})
    async with daemon.watching(client, "watched", tmp_path) as watch:
        await daemon.next(SetCordoned)

    assert ["192.0.2.1"] == watch.addresses


@pytest.mark.slow
async def test_only_a_new_node_joins_again(client: Client, tmp_path: Path) -> None:
    """Restarts do not make the daemon join. A Node with another UID does."""
    daemon = Daemon()
    for _ in range(2):
        made = await client.create(NODES, {"metadata": {"name": "watched"}})
        for _ in range(2):
            async with daemon.watching(client, "watched", tmp_path):
                await daemon.next(SetCordoned)
        assert made["metadata"]["uid"] == (tmp_path / "node-uid").read_text()
        await client.delete(NODES, "watched")

    assert 1 == daemon.asked.count(Join())
    assert daemon.reports.empty()


@pytest.mark.slow
async def test_the_next_process_notices_a_new_node(client: Client, tmp_path: Path) -> None:
    """The process that runs while its Node is created again does not join, and stores the new UID apart."""
    daemon = Daemon()
    first = await client.create(NODES, {"metadata": {"name": "watched"}})
    async with daemon.watching(client, "watched", tmp_path):
        await daemon.next(SetCordoned)
        await client.delete(NODES, "watched")
        second = await client.create(NODES, {"metadata": {"name": "watched"}})
        await daemon.next(SetCordoned)

    assert Join() not in daemon.asked
    assert second["metadata"]["uid"] == (tmp_path / "node-uid-latest").read_text()
    assert first["metadata"]["uid"] == (tmp_path / "node-uid").read_text()


@pytest.mark.slow
async def test_a_refusal_is_asked_again_after_the_next_start(client: Client, tmp_path: Path) -> None:
    """The request to join is repeated after the next start if the daemon has refused it."""
    daemon, file = Daemon(lambda request: request == Join()), tmp_path / "node-uid"
    file.write_text("another")
    await client.create(NODES, {"metadata": {"name": "watched"}})
    async with daemon.watching(client, "watched", tmp_path):
        await daemon.next(SetCordoned)

    assert "another" == file.read_text()


@pytest.mark.slow
async def test_pod_cidrs_are_known_after_a_restart(client: Client, tmp_path: Path) -> None:
    """The daemon gets its `podCIDRs` once, when Kubernetes assigns them, and from a file after a restart."""
    daemon, cidrs = Daemon(), ["10.244.9.0/24"]
    assert SETTINGS == with_stored_node(SETTINGS, tmp_path)
    await client.create(NODES, {"metadata": {"name": "watched"}})
    async with daemon.watching(client, "watched", tmp_path):
        await daemon.next(SetCordoned)
        for spec in ({"podCIDR": cidrs[0], "podCIDRs": cidrs}, {"unschedulable": True}):
            await client.patch(NODES, "watched", {"spec": spec})
            await daemon.next(SetCordoned)

    expected = tuple(parse_cidr(cidr)[:2] for cidr in cidrs)
    assert [SetPodCidrs(expected)] == [asked for asked in daemon.asked if isinstance(asked, SetPodCidrs)]
    assert expected == with_stored_node(SETTINGS, tmp_path).allocation.pod_cidrs


@pytest.mark.slow
async def test_a_daemon_with_a_full_disk_is_told_later(client: Client, tmp_path: Path) -> None:
    """If a full disk makes the daemon reject all requests, the Node's labels are sent to it again later."""
    refusals = iter((True,))
    daemon = Daemon(lambda _: next(refusals, False))
    await client.create(NODES, {"metadata": {"name": "watched"}})
    async with daemon.watching(client, "watched", tmp_path / "no folder"):
        await daemon.next(SetCordoned)

    assert [SetNodeLabels(()), SetNodeLabels(()), SetCordoned(cordoned=False)] == daemon.asked


@pytest.mark.slow
async def test_a_missing_node_is_reported(client: Client, tmp_path: Path) -> None:
    """A missing Node is reported, and the daemon reads it as soon as it exists."""
    daemon = Daemon()
    async with daemon.watching(client, "watched", tmp_path):
        assert "node-unread" == (await daemon.reports.get()).event
        await client.create(NODES, {"metadata": {"name": "watched"}})
        await daemon.next(SetCordoned)


@pytest.mark.slow
async def test_a_missing_right_is_reported(client: Client, tmp_path: Path) -> None:
    """A missing RBAC permission causes a warning that names it."""
    await client.create(Kind("serviceaccounts"), {"metadata": {"name": "without-nodes"}}, "default")
    made = await client.create(Kind("serviceaccounts/without-nodes/token"), {"spec": {}}, "default")
    access = replace(client.access, certificate=None, key=None, token=made["status"]["token"], _tls=None)
    daemon = Daemon()
    async with Client(access) as limited, daemon.watching(limited, "watched", tmp_path):
        report = await daemon.reports.get()

    assert "node-unread" == report.event
    assert 'cannot list resource "nodes"' in str(dict(report.fields)["detail"])


@pytest.mark.slow
def test_a_damaged_file_is_ignored(tmp_path: Path) -> None:
    """A damaged file is ignored, and the labels and `podCIDRs` are read from the API server again."""
    for text in ("", "[]", "{"):
        for name in ("node-labels", "pod-cidrs"):
            (tmp_path / name).write_text(text)
        assert SETTINGS == with_stored_node(SETTINGS, tmp_path)
