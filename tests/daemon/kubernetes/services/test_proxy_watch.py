"""The health checks of kube-proxy, against servers on the loopback interface."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, closing
from pathlib import Path

import pytest

from support.patience import PATIENCE_S
from weaveipam.core.protocol.fitness import CILIUM, KUBE_PROXY
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.proxy_health import proxy_in_use
from weaveipam.daemon.kubernetes.services.proxy_watch import ProxyWatch, check_health, check_proxy


@asynccontextmanager
async def serving(statuses: Mapping[str, object]) -> AsyncIterator[int]:
    """Runs a server that responds to each path with a status, and yields its port."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            path = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode()
            writer.write(f"HTTP/1.0 {statuses.get(path, 404)} Text\r\n\r\n".encode())

    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1]


@pytest.mark.parametrize(
    ("statuses", "response"),
    [
        ({"/livez": 200, "/healthz": 503}, "healthy"),
        ({"/livez": 503}, "stuck"),
        ({"/healthz": 200}, "healthy"),
        ({"/healthz": 503}, "stuck"),
        ({}, "closed"),
        ({"/livez": "x" * 100_000}, "closed"),
    ],
)
async def test_responses(statuses: Mapping[str, object], response: str) -> None:
    """`/healthz` counts only without `/livez`, and another program's response does not count at all."""
    async with serving(statuses) as port:
        assert response == await check_health(port, PATIENCE_S)


@pytest.mark.parametrize(
    ("statuses", "response"),
    [({"/livez": 200}, "healthy"), ({"/livez": 503}, "stuck"), ({"/healthz": 200}, "closed")],
)
async def test_the_port_of_openshift(statuses: Mapping[str, object], response: str) -> None:
    """kube-proxy is found on its other port, but a kubelet that listens there is not mistaken for it."""
    async with serving({}) as default, serving(statuses) as moved:
        assert response == await check_proxy(default, moved)


async def test_no_response() -> None:
    """A closed port is distinguished from a process that does not respond."""
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        assert "closed" == await check_health(server.getsockname()[1], PATIENCE_S)
        server.listen()
        assert "hung" == await check_health(server.getsockname()[1], 0.01)


async def test_the_next_process_knows_what_is_outdated(tmp_path: Path) -> None:
    """That a proxy has responded, and which changes it has missed, survives a restart."""
    statuses = {"/livez": 200}
    async with serving(statuses) as port:
        first = ProxyWatch(tmp_path, {CILIUM: port})
        await first.check()
        statuses.clear()
        first.health[CILIUM].note_services(
            {"a/b": AnnouncedService("a/b", [], False, [])}, {}, time.monotonic()
        )
        await first.check()

        second = ProxyWatch(tmp_path, {CILIUM: port})
        await second.check()

    assert (True, frozenset({"a/b"})) == (second.statuses[0].is_failing, second.statuses[0].outdated)


async def test_cilium_counts_only_without_kube_proxy(tmp_path: Path) -> None:
    """A healthy Cilium agent hides no dead kube-proxy, but takes its place once no node has one."""
    statuses = {"/livez": 200}
    async with serving(statuses) as port, serving({"/healthz": 200}) as cilium:
        first = ProxyWatch(tmp_path, {KUBE_PROXY: port, CILIUM: cilium})
        await first.check()
        statuses.clear()
        await first.check()
        restarted = ProxyWatch(tmp_path, {KUBE_PROXY: port, CILIUM: cilium})
        await restarted.check()

    assert (KUBE_PROXY, "closed") == proxy_in_use(first.statuses, ())[:2]
    assert (KUBE_PROXY, "closed") == proxy_in_use(restarted.statuses, [KUBE_PROXY])[:2]
    assert (CILIUM, "healthy") == proxy_in_use(restarted.statuses, ())[:2]
