"""The process `weaveipam grpc`: its services, where it listens, and its end."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import grpc

from weaveipam.api.async_client import Daemon
from weaveipam.protocol.effects import Report
from weaveipam.rpc import purelb
from weaveipam.rpc.listening import listen_unix

SERVICES = (purelb.served,)
"""Each one makes a service for a daemon."""
GRACE_S = 10.0
"""Seconds for calls under way when the process stops."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The options of the process."""

    daemon: str
    """The socket of the daemon's HTTP API."""
    listen: Path
    group: int | None = None
    """Its members may connect to `listen`."""


@asynccontextmanager
async def running(settings: Settings, report: Callable[[Report], None]) -> AsyncIterator[None]:
    """
    Serves during the `with` block. The daemon does not have to run yet.

    Raises:
        ConfigError: it cannot listen.
    """
    async with aclosing(Daemon(settings.daemon)) as daemon:
        server = grpc.aio.server(handlers=[service(daemon).handler(report) for service in SERVICES])
        listen_unix(server, settings.listen, settings.group)
        await server.start()
        report(Report.info("grpc-listening", socket=str(settings.listen)))
        try:
            yield
        finally:
            await server.stop(GRACE_S)


async def run(settings: Settings, report: Callable[[Report], None]) -> None:
    """Serves until SIGTERM or SIGINT. Raises as `running` does."""
    stopping = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stopping.set)
    async with running(settings, report):
        await stopping.wait()
