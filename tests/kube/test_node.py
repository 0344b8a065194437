"""A daemon that has left joins again when its Node was created again. This uses a real API server."""

from __future__ import annotations

from pathlib import Path

import pytest

from ring.address import parse_cidr
from simulations.testbeds.apiserver import ApiServer
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Answer, Reason, Refusal, Request
from weaveipam.core.protocol.requests.allocation import Allocations
from weaveipam.core.protocol.requests.settings import Join, SetNodeLabels, SetPodCidrs
from weaveipam.core.protocol.values import Endpoint
from weaveipam.core.settings import NodeSettings
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NODES, Client
from weaveipam.kube.node import learn_pod_cidrs, notice_new_node, tell, with_pod_cidrs

pytestmark = pytest.mark.slow


class Daemon:
    """Returns a fixed answer, and records the requests."""

    def __init__(self, answer: Answer) -> None:
        self.answer = answer
        self.asked: list[Request] = []

    async def ask(self, request: Request) -> Answer:
        """Records the request, and returns the answer."""
        self.asked.append(request)
        return self.answer


async def test_only_a_new_node_joins_again(api_server: ApiServer, tmp_path: Path) -> None:
    """Restarts do not make the daemon join. A Node with another UID does."""
    access = from_kubeconfig([api_server.kubeconfig])
    daemon, file = Daemon(Allocations(())), tmp_path / "node-uid"
    reports: list[Report] = []
    async with Client(access) as client:
        for _ in range(2):
            made = await client.create(NODES, {"metadata": {"name": "node-7"}})
            for _ in range(2):
                await notice_new_node("node-7", file, access, daemon.ask, reports.append)
            assert made["metadata"]["uid"] == file.read_text()
            await client.delete(NODES, "node-7")

    assert ([Join()], []) == (daemon.asked, reports)


async def test_a_refusal_is_asked_again_after_the_next_start(api_server: ApiServer, tmp_path: Path) -> None:
    """The request is repeated after the next start if the daemon has refused it."""
    access, file = from_kubeconfig([api_server.kubeconfig]), tmp_path / "node-uid"
    file.write_text("another")
    daemon = Daemon(Refusal(Reason.NOT_READY, "the daemon is stopping"))
    async with Client(access) as client:
        await client.create(NODES, {"metadata": {"name": "node-8"}})
    await notice_new_node("node-8", file, access, daemon.ask, lambda _: None)

    assert "another" == file.read_text()


async def test_pod_cidrs_are_known_after_a_restart(api_server: ApiServer, tmp_path: Path) -> None:
    """The daemon is told when Kubernetes has assigned them. The next start finds them in the file."""
    access, daemon = from_kubeconfig([api_server.kubeconfig]), Daemon(Allocations(()))
    settings = NodeSettings(endpoint=Endpoint("127.0.0.1", 6783))
    before = with_pod_cidrs(settings, tmp_path)
    cidrs = ["10.244.9.0/24"]
    async with Client(access) as client:
        await client.create(
            NODES, {"metadata": {"name": "node-9"}, "spec": {"podCIDR": cidrs[0], "podCIDRs": cidrs}}
        )
    await learn_pod_cidrs("node-9", tmp_path, access, daemon.ask, lambda _: None)
    after = with_pod_cidrs(settings, tmp_path)

    assert settings == before
    expected = tuple(parse_cidr(cidr)[:2] for cidr in cidrs)
    assert [SetPodCidrs(expected)] == daemon.asked
    assert expected == after.allocation.pod_cidrs


async def test_a_daemon_with_a_full_disk_is_told_later(tmp_path: Path) -> None:
    """The setting cannot be stored then, and the daemon refuses all requests."""
    answers: list[Answer] = [Allocations(()), Refusal(Reason.NOT_READY, "the disk is full")]

    async def ask(_request: Request) -> Answer:
        return answers.pop()

    await tell(SetNodeLabels(()), ask, tmp_path / "no folder" / "node-labels", "{}", pause_s=0)

    assert not answers
