"""The events of a Node that waits for its daemon, on a real API server."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from ring.ring import Peer
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.installation import install
from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.status import Status
from weaveipam.daemon.kubernetes.node_events import report_wait_reason
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import EVENTS, Client
from weaveipam.kube.events import CLUSTER_NAMESPACE

WAITING = Status(Peer("node-20", 1), False, "syncing", "waiting for n1", "", 1, 1, (), 0, 0, (), "")


@pytest.mark.slow
async def test_a_node_says_what_it_waits_for(api_server: ApiServer) -> None:
    """With the manifest's permissions, a Node gets one event per reason for waiting, and one at the end."""
    admin = from_kubeconfig([api_server.kubeconfig])
    async with asyncio.timeout(60), Client(admin) as client:
        access = replace(admin, certificate=None, key=None, token=await install(client, {}), _tls=None)

        async def events() -> list[tuple[str, str]]:
            listing = await client.listing(EVENTS, CLUSTER_NAMESPACE, fields="involvedObject.name=node-20")
            return sorted((event["type"], event["message"].rpartition(": ")[2]) for event in listing.items)

        async def ask(_request: Request) -> Response:
            later = (replace(WAITING, why_not_ready="waiting for n2"), replace(WAITING, ready=True))
            return (WAITING, *later)[len(await events())]

        async with Client(access) as daemon:
            await report_wait_reason(daemon, "node-20", ask, poll_s=0.05)

        assert [
            ("Normal", "weaveipam allocates addresses"),
            ("Warning", "waiting for n1"),
            ("Warning", "waiting for n2"),
        ] == await events()
