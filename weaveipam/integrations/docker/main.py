"""Runs the `weaveipam docker` process: opens the plugin socket, and wires up the driver's components."""

from __future__ import annotations

import asyncio
import json
import socket
from collections.abc import Callable
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from aiohttp import web

from weaveipam.client.async_client import AsyncClient, method_of
from weaveipam.client.errors import DaemonError, NotReadyError, UnreachableError
from weaveipam.client.operations import release_at
from weaveipam.core.protocol.reports import Report
from weaveipam.errors import ConfigError
from weaveipam.integrations.docker.driver import DAEMON_TIMEOUT_S, Driver, Method
from weaveipam.integrations.docker.engine import Engine
from weaveipam.integrations.docker.errors import NO_DAEMON, CallError, NoDaemonError
from weaveipam.integrations.docker.gateways import Gateways
from weaveipam.integrations.docker.reconciler import Reconciler
from weaveipam.integrations.docker.releases import Releases
from weaveipam.system.files import remove_stale_socket
from weaveipam.system.log import PlainLog
from weaveipam.system.tasks import start_essential, stop_with, supervising

GRACE_S = 10.0
"""Seconds that calls in progress get to finish at shutdown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DriverSettings:
    """The command-line options of `weaveipam docker`."""

    daemon: str
    """The socket of the daemon's HTTP API."""
    listen: Path
    """The path of the plugin socket, from which dockerd derives the driver's name."""
    docker_socket: Path
    docker_pidfile: Path
    interval_s: float
    require_mac: bool


class DriverClient(AsyncClient):
    """
    A client that releases allocations only on the local daemon.

    Starting containers wait for pending releases, so a release must never wait for another host.
    """

    release = method_of(release_at)


async def run(settings: DriverSettings, log: PlainLog, on_ready: Callable[[], None]) -> None:
    """
    Serves dockerd's calls until cancelled. Neither the daemon nor dockerd has to be running yet.

    Raises:
        ConfigError: the plugin socket cannot be opened.
        TaskFailedError: a background task has failed.
    """
    async with AsyncExitStack() as stack:
        stack.enter_context(supervising(log))
        listener = stack.enter_context(_listen(settings.listen))
        client = await stack.enter_async_context(DriverClient(settings.daemon, retry_for=DAEMON_TIMEOUT_S))
        engine = Engine(settings.docker_socket, settings.docker_pidfile)
        await stack.enter_async_context(aclosing(engine))
        releases, gateways = Releases(client, engine, log), Gateways(client, log)
        reconciler = Reconciler(
            client, engine, releases, gateways, log, name=settings.listen.stem, interval_s=settings.interval_s
        )
        application = web.Application()
        driver = Driver(client, engine, releases, gateways, reconciler, require_mac=settings.require_mac)
        for name, method in driver.methods().items():
            application.router.add_post(f"/{name}", partial(_handle_call, method, log))
        runner = web.AppRunner(application, access_log=None, shutdown_timeout=GRACE_S)
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        await web.SockSite(runner, listener).start()
        log(Report.info("docker-listening", socket=str(settings.listen)))
        on_ready()
        # Containers wait for the releases, and this process has no other way to report a failing task.
        stop_with(stack, start_essential("releases", releases.run()))
        stop_with(stack, start_essential("reconciler", reconciler.run()))
        await asyncio.Event().wait()


def _listen(path: Path) -> socket.socket:
    """Returns a listening Unix socket to which only the current user can connect."""
    listener = socket.socket(socket.AF_UNIX)
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        why = remove_stale_socket(path)
        if not why:
            listener.bind(str(path))
            path.chmod(0o600)
            listener.listen()
            return listener
    except OSError as error:
        why = f"{error.strerror or error}. Run the command as root"
    listener.close()
    raise ConfigError(f"cannot listen at {path}: {why}, or set --listen")


async def _handle_call(method: Method, log: PlainLog, request: web.Request) -> web.Response:
    try:
        call = json.loads(await request.read() or "{}")
        if not isinstance(call, dict):
            raise CallError("the request is not a JSON object")  # noqa: TRY301 - handled with the other errors
        return web.json_response(await method(call))
    except (CallError, DaemonError, ValueError) as error:
        log(Report.warning("docker-refused", call=request.path[1:], detail=str(error)))
        needs_daemon = isinstance(error, NoDaemonError | NotReadyError | UnreachableError)
        prefix = NO_DAEMON if needs_daemon else "weaveipam"
        # Libnetwork reads the `Error` field only if the HTTP status is 200.
        return web.json_response({"Error": f"{prefix}: {error}"})
