"""Runs the health checks of this node's proxy, and stores what `proxy_health` needs after a restart."""

from __future__ import annotations

import asyncio
import itertools
import socket
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from weaveipam.config.cluster_facts import HEALTH_PORT, OPENSHIFT_HEALTH_PORT
from weaveipam.core.protocol.fitness import CILIUM, KUBE_PROXY
from weaveipam.daemon.kubernetes.services.proxy_health import POLL_S, ProxyHealth, ProxyStatus, Response
from weaveipam.system import files

PORTS: Mapping[str, int] = {KUBE_PROXY: HEALTH_PORT, CILIUM: 9879}
"""The health port of each proxy. Cilium comes last, because it can also run beside kube-proxy."""
TIMEOUT_S = 2.0
"""Seconds to wait for the response to a health check."""
_MOVED_PORTS = {HEALTH_PORT: OPENSHIFT_HEALTH_PORT}
"""The ports to which distributions move a default health port."""
_SEARCH_ROUNDS = 5
"""A port that has never responded is checked once in this many rounds."""
_REQUEST = "GET {} HTTP/1.0\r\nrequire-k8s-connectivity: false\r\n\r\n"
"""Without the header, which Cilium's own liveness probe sends too, an API server outage fails the check."""


class ProxyWatch:
    """
    Keeps `health` up to date while `follow` runs.

    Once a proxy has responded, a file with its name in the data directory lists the outdated Services.
    """

    def __init__(self, data_dir: Path, ports: Mapping[str, int] = PORTS) -> None:
        self._data_dir, self._ports = data_dir, ports
        self._stored: dict[str, frozenset[str]] = {}
        self._storing = asyncio.Lock()
        for name in ports:
            with suppress(OSError):
                self._stored[name] = frozenset((data_dir / name).read_text(errors="replace").split())
        self.health = {name: ProxyHealth(name, self._stored.get(name), time.monotonic()) for name in ports}

    @property
    def statuses(self) -> tuple[ProxyStatus, ...]:
        """The input for the election."""
        return tuple(health.status for health in self.health.values())

    async def follow(self, is_needed: Callable[[], bool], changed: Callable[[], None]) -> None:
        """
        Checks the proxies until cancelled, and calls `changed` for each new status.

        Unless `is_needed`, the checks pause after the first one that does not fail. That one keeps the first
        Service from changing the profiles of all nodes.
        """
        rounds = itertools.count()
        await self.check()
        changed()
        while True:
            await asyncio.sleep(POLL_S)
            before = self.statuses
            if is_needed() or any(status.response != "healthy" for status in before):
                await self.check(searches=next(rounds) % _SEARCH_ROUNDS == 0)
            if before != self.statuses:
                changed()

    async def check(self, *, searches: bool = True) -> None:
        """Checks the proxies up to the one that has responded. Only `searches` includes the unknown ones."""
        for name, health in self.health.items():
            if searches or health.status.name:
                port = self._ports[name]
                health.note_response(await check_proxy(port, _MOVED_PORTS.get(port)), time.monotonic())
                await self.store()
            if health.status.has_responded:
                return

    async def store(self) -> None:
        """Stores the changes that a proxy may have missed. Call it before storing the Services themselves."""
        async with self._storing:
            for name, health in self.health.items():
                await self._store(name, health.memory)

    async def _store(self, name: str, memory: frozenset[str] | None) -> None:
        if memory is not None and memory != self._stored.get(name):
            with suppress(OSError):  # if the disk is full, the next check tries again
                content = "\n".join(sorted(memory)).encode()
                await asyncio.to_thread(files.replace, self._data_dir / name, content, 0o600)
                self._stored[name] = memory


async def check_proxy(port: int, moved_port: int | None) -> Response:
    """Checks a proxy on its default port, and then on `moved_port`, where `/healthz` may be a kubelet's."""
    response = await check_health(port)
    if response == "closed" and moved_port:
        return await check_health(moved_port, tries_healthz=False)
    return response


async def check_health(port: int, timeout_s: float = TIMEOUT_S, *, tries_healthz: bool = True) -> Response:
    """
    Asks a proxy on this host for its health.

    kube-proxy's `/healthz` also fails while the Node is about to be deleted, so it is used only if there is
    no `/livez`. A server that responds unlike a proxy counts as a closed port.
    """
    try:
        async with asyncio.timeout(timeout_s):
            status = await _get_status(port, "/livez")
            if status == b"404" and tries_healthz:
                status = await _get_status(port, "/healthz")
    except TimeoutError:
        return "hung"
    if status == b"200":
        return "healthy"
    return "stuck" if status == b"503" else "closed"


async def _get_status(port: int, path: str) -> bytes:
    """Returns the status code of a response, or nothing. In an IPv6 cluster, a proxy listens only on ::1."""
    loop = asyncio.get_running_loop()
    for family, host in ((socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "::1")):
        with (
            suppress(OSError),
            socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as connection,
        ):
            await loop.sock_connect(connection, (host, port))
            await loop.sock_sendall(connection, _REQUEST.format(path).encode())
            return (await loop.sock_recv(connection, 4096)).partition(b" ")[2][:3]
    return b""
