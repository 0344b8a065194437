"""The labels of a Node, on a real API server."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path

import pytest

from weaveipam.core.protocol.requests import Answer, Request
from weaveipam.core.protocol.requests.allocation import Allocations
from weaveipam.core.protocol.requests.settings import SetCordoned, SetNodeLabels
from weaveipam.core.protocol.values import Endpoint
from weaveipam.core.settings import NodeSettings
from weaveipam.daemon.kubernetes.labels import follow_labels, with_labels
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NODES, Client


@pytest.mark.slow
async def test_a_daemon_knows_the_labels_of_its_node(any_kubeconfig: Path, tmp_path: Path) -> None:
    """It is told at once, and after each change. The next start finds them in the file."""
    access, asked = from_kubeconfig([any_kubeconfig]), asyncio.Queue[Request]()

    async def ask(request: Request) -> Answer:
        if not isinstance(request, SetCordoned):
            await asked.put(request)
        return Allocations(())

    async with asyncio.timeout(30), Client(access) as client:
        for name in ("node-10", "node-11"):
            await client.create(NODES, {"metadata": {"name": name, "labels": {"zone": name}}})
        following = asyncio.ensure_future(follow_labels("node-10", tmp_path, access, ask, lambda _: None))
        assert SetNodeLabels((("zone", "node-10"),)) == await asked.get()
        await client.patch(NODES, "node-10", {"metadata": {"annotations": {"a": "b"}}})
        await client.patch(NODES, "node-10", {"metadata": {"labels": {"zone": None, "disk": "ssd"}}})
        assert SetNodeLabels((("disk", "ssd"),)) == await asked.get()
        following.cancel()
        for name in ("node-10", "node-11"):
            await client.delete(NODES, name)

    settings = with_labels(NodeSettings(endpoint=Endpoint("127.0.0.1", 6783)), tmp_path)
    assert (("disk", "ssd"),) == settings.allocation.object_labels


@pytest.mark.slow
async def test_a_daemon_knows_whether_its_node_is_cordoned(any_kubeconfig: Path, tmp_path: Path) -> None:
    """A node that an autoscaler only considers for deletion is not."""
    access, asked = from_kubeconfig([any_kubeconfig]), asyncio.Queue[bool]()

    async def ask(request: Request) -> Answer:
        if isinstance(request, SetCordoned):
            await asked.put(request.cordoned)
        return Allocations(())

    def tainted(key: str, effect: str = "NoSchedule") -> dict[str, object]:
        return {"unschedulable": None, "taints": [{"key": key, "effect": effect}]}

    async with asyncio.timeout(30), Client(access) as client:
        await client.create(NODES, {"metadata": {"name": "node-12"}})
        following = asyncio.ensure_future(follow_labels("node-12", tmp_path, access, ask, lambda _: None))
        found = [await asked.get()]
        for spec in (
            {"unschedulable": True},
            tainted("DeletionCandidateOfClusterAutoscaler", "PreferNoSchedule"),
            tainted("ToBeDeletedByClusterAutoscaler"),
            tainted("karpenter.sh/disrupted"),
            {"taints": None},
        ):
            await client.patch(NODES, "node-12", {"spec": spec})
            found.append(await asked.get())
        following.cancel()
        await client.delete(NODES, "node-12")

    assert [False, True, False, True, True, False] == found


@pytest.mark.slow
async def test_only_internal_addresses_are_its_own(any_kubeconfig: Path, tmp_path: Path) -> None:
    """A node goes on announcing the address of a Service that is also its `ExternalIP`."""
    access, noted = from_kubeconfig([any_kubeconfig]), asyncio.Queue[Sequence[str]]()
    addresses = [
        {"type": "InternalIP", "address": "192.0.2.1"},
        {"type": "ExternalIP", "address": "192.0.2.9"},
    ]

    async def ask(_: Request) -> Answer:
        return Allocations(())

    async with asyncio.timeout(30), Client(access) as client:
        await client.create(NODES, {"metadata": {"name": "node-13"}, "status": {"addresses": addresses}})
        following = asyncio.ensure_future(
            follow_labels("node-13", tmp_path, access, ask, lambda _: None, noted.put_nowait)
        )
        found = await noted.get()
        following.cancel()
        await client.delete(NODES, "node-13")

    assert ["192.0.2.1"] == found


def test_a_damaged_file_is_ignored(tmp_path: Path) -> None:
    """The labels are then read from the API server again."""
    settings = NodeSettings(endpoint=Endpoint("127.0.0.1", 6783))
    for text in ("", "[]", "{"):
        (tmp_path / "node-labels").write_text(text)
        assert settings == with_labels(settings, tmp_path)
