"""Runs the health checks of this node's kube-proxy, and stores what `proxy_health` needs after a restart."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

from weaveipam.config.cluster_facts import HEALTH_PORT
from weaveipam.daemon.kubernetes.services.proxy_health import POLL_S, ProxyHealth, Response
from weaveipam.system import files

FILE_NAME = "kube-proxy"
"""The file in the data directory that exists once kube-proxy has responded. It lists outdated Services."""
TIMEOUT_S = 2.0
"""Seconds to wait for the response to a health check."""


class ProxyWatch:
    """Keeps `health` up to date while `follow` runs."""

    def __init__(self, data_dir: Path, port: int = HEALTH_PORT) -> None:
        self._file, self._port = data_dir / FILE_NAME, port
        self._stored: frozenset[str] | None = None
        with suppress(OSError):
            self._stored = frozenset(self._file.read_text(errors="replace").split())
        self.health = ProxyHealth(self._stored, time.monotonic())

    async def follow(self, is_needed: Callable[[], bool], changed: Callable[[], None]) -> None:
        """
        Checks kube-proxy until cancelled, and calls `changed` for each new status.

        Unless `is_needed`, the checks pause after the first one that does not fail. That one keeps the first
        Service from changing the profiles of all nodes.
        """
        for number in itertools.count():
            status = self.health.status
            if number == 0 or status.is_failing or is_needed():
                await self.check()
            if status != self.health.status:
                changed()
            await asyncio.sleep(POLL_S)

    async def check(self) -> None:
        """Runs one health check. If the disk is full, the next check stores the result."""
        self.health.note_response(await check_health(self._port), time.monotonic())
        memory = self.health.memory
        if memory is not None and memory != self._stored:
            with suppress(OSError):
                await asyncio.to_thread(files.replace, self._file, "\n".join(sorted(memory)).encode(), 0o600)
                self._stored = memory


async def check_health(port: int, timeout_s: float = TIMEOUT_S) -> Response:
    """
    Asks the kube-proxy on this host for its health.

    `/healthz` also fails while the Node is about to be deleted, so it is used only for the releases that lack
    `/livez`. A server that responds unlike kube-proxy counts as a closed port.
    """
    try:
        async with asyncio.timeout(timeout_s):
            status = await _get_status(port, "/livez")
            if status == b"404":
                status = await _get_status(port, "/healthz")
    except TimeoutError:
        return "hung"
    except (OSError, ValueError):
        return "closed"
    if status == b"200":
        return "healthy"
    return "stuck" if status == b"503" else "closed"


async def _get_status(port: int, path: str) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with closing(writer):
        writer.write(f"GET {path} HTTP/1.0\r\n\r\n".encode())
        return (await reader.readline()).partition(b" ")[2][:3]
