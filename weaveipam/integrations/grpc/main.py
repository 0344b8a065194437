"""Runs the `weaveipam grpc` process: creates the services, opens the listeners, and shuts them down."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import grpc

from weaveipam.client.endpoint import Endpoint as DaemonEndpoint
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.values import Endpoint
from weaveipam.integrations.grpc import ipam, nephio, purelb
from weaveipam.integrations.grpc.call_limit import CALLS_MAX, CallLimit
from weaveipam.integrations.grpc.callers import Callers
from weaveipam.integrations.grpc.handlers import (
    REQUEST_BYTES_MAX,
    Admit,
    Authenticate,
    Handlers,
    ServiceImplementation,
)
from weaveipam.integrations.grpc.health_and_reflection import DaemonHealth, with_health_and_reflection
from weaveipam.integrations.grpc.lost_claims import LostClaims
from weaveipam.integrations.grpc.server import listen_tcp, listen_unix
from weaveipam.integrations.grpc.tls import Credentials, TlsPort
from weaveipam.integrations.grpc.watch import Watchers
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.system.signals import stop_event
from weaveipam.system.tasks import keep_running, start_essential, stop_with, supervising

GRACE_S = 10.0
"""Seconds that calls in progress get to finish at shutdown."""
OPTIONS = (
    # Otherwise a second server could bind the same port, and receive half of the connections.
    ("grpc.so_reuseport", 0),
    # Set above our own limit, which gives a clearer error message.
    ("grpc.max_receive_message_length", 2 * REQUEST_BYTES_MAX),
    # Keepalive pings end the streams of clients whose host has disappeared.
    ("grpc.keepalive_time_ms", 60_000),
    ("grpc.http2.max_pings_without_data", 0),
    # Allow clients to send keepalive pings too.
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.min_ping_interval_without_data_ms", 5_000),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerSettings:
    """The command-line options of `weaveipam grpc`."""

    daemon: DaemonEndpoint | str
    """The port or the socket of the daemon's HTTP API."""
    listen: Path | None = None
    group: int | None = None
    """The group whose members may connect to `listen`."""
    tcp: TlsPort | None = None
    insecure_nephio: Endpoint | None = None
    """A port without TLS or authentication, which serves only the k8s-ipam service."""
    nephio_namespaces: Sequence[str] = ()
    """The namespaces whose pods may use the `insecure_nephio` port. If empty, any client may use it."""
    expire_claims: bool = False
    """Whether k8s-ipam claims are deleted at their `expiryTime`."""
    calls_max: int = CALLS_MAX


class _Servers:
    """The running gRPC servers. Each socket or port needs its own, with its services and authentication."""

    def __init__(self, readiness: DaemonHealth, limit: CallLimit, report: Callable[[Report], None]) -> None:
        self._readiness = readiness
        self._limit = limit
        self._report = report
        self._started: list[grpc.aio.Server] = []

    async def start(
        self,
        services: Sequence[ServiceImplementation],
        listen: Callable[[grpc.aio.Server], None],
        authenticate: Authenticate | None = None,
        admit: Admit | None = None,
    ) -> None:
        handlers = Handlers(self._limit, self._report, authenticate)
        # Health checks and reflection skip the `admit` check, because the kubelet is not a pod.
        guarded = replace(handlers, admit=admit)
        service_handlers = [
            (guarded if service in services else handlers).of(service)
            for service in with_health_and_reflection(services, self._readiness)
        ]
        server = grpc.aio.server(handlers=service_handlers, options=OPTIONS)
        listen(server)
        await server.start()
        self._started.append(server)

    async def aclose(self) -> None:
        self._limit.end_streams()
        await asyncio.gather(*(server.stop(GRACE_S) for server in self._started))


@asynccontextmanager
async def running(settings: ServerSettings, report: Callable[[Report], None]) -> AsyncIterator[None]:
    """
    Runs the gRPC servers for the duration of the `with` block. The daemon need not be running yet.

    Raises:
        ConfigError: a socket or port cannot be opened, or the TLS or token files are unusable.
    """
    async with AsyncExitStack() as stack:
        daemon = await stack.enter_async_context(aclosing(InternalClient(settings.daemon)))
        # Health checks and watches have their own connections, so they never queue behind other calls.
        monitoring_client = await stack.enter_async_context(aclosing(InternalClient(settings.daemon)))
        planner, expires = Planner(daemon), settings.expire_claims
        lost = LostClaims(planner, expires=expires)
        stop_with(stack, keep_running("lost claims", partial(lost.follow, report)))
        nokia = nephio.create_service(planner, lost, expires=expires)
        services = [
            ipam.create_service(daemon, Watchers(monitoring_client)),
            purelb.create_service(daemon),
            nokia,
        ]
        servers = _Servers(DaemonHealth(monitoring_client), CallLimit(settings.calls_max), report)
        stack.push_async_callback(servers.aclose)
        listeners = []
        if (port := settings.tcp) is not None:
            credentials = Credentials(port)
            tls = credentials.for_server()
            await servers.start(
                services, lambda server: listen_tcp(server, port.endpoint, tls), credentials.authenticate
            )
            # Without this task, a revoked token would stay valid.
            stop_with(stack, start_essential("credentials", credentials.follow(report)))
            listeners.append(str(port.endpoint))
        if (plain := settings.insecure_nephio) is not None:
            namespaces = settings.nephio_namespaces
            admit = Callers(daemon, namespaces).admit if namespaces else None
            await servers.start([nokia], lambda server: listen_tcp(server, plain, None), admit=admit)
            if admit is None:
                report(Report.warning("grpc-insecure", endpoint=str(plain)))
            listeners.append(str(plain))
        if (path := settings.listen) is not None:
            await servers.start(services, lambda server: listen_unix(server, path, settings.group))
            listeners.append(str(path))
        for listener in listeners:
            report(Report.info("grpc-listening", socket=listener))
        yield


async def run(settings: ServerSettings, report: Callable[[Report], None]) -> None:
    """Serves until SIGTERM or SIGINT. Raises TaskFailedError, and the errors of `running`."""
    stopping = stop_event()
    with supervising(report):
        async with running(settings, report):
            await stopping.wait()
