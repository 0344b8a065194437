"""Opens the daemon's client-facing servers: CNI and HTTP on Unix sockets, and optionally HTTP on TCP."""

from __future__ import annotations

import contextlib
import ipaddress
import secrets
import time
from functools import partial
from pathlib import Path
from typing import NamedTuple

from aiohttp import web

from cni.holders import warn_of_holder
from cni.lastroutes import LastRoutes
from cni.pods import create_plugin
from cni.sandboxes import Sandboxes
from cni.server import CniServer
from cni.spool import Spool
from weaveipam.config.options import TOKENS_NAME
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Ask, Request, Response
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.text import decode_text
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.check.findings import Findings
from weaveipam.daemon.driver import Driver
from weaveipam.daemon.http.announcements import ANNOUNCEMENTS, PREVIEW
from weaveipam.daemon.http.application import application, serve
from weaveipam.daemon.http.changes import CHANGES, POOL_CHANGES
from weaveipam.daemon.http.check import report_routes
from weaveipam.daemon.http.events import EVENTS
from weaveipam.daemon.http.kubernetes_pools import SERVICE_CIDRS
from weaveipam.daemon.http.pods import FIND_PODS
from weaveipam.daemon.http.policies import routes as policy_routes
from weaveipam.daemon.http.replies import WARN_OF_HOLDER, WarnOfHolder
from weaveipam.daemon.http.routes import CHANGE_WAITER
from weaveipam.daemon.http.sources import ELECTION, FINDINGS, WORKLOADS
from weaveipam.daemon.http.tls import Certificate
from weaveipam.daemon.http.tokens import Tokens
from weaveipam.daemon.keyring import KeyringEditor
from weaveipam.daemon.kubernetes.startup import KubernetesParts
from weaveipam.daemon.log import Reporter
from weaveipam.daemon.metrics import Metrics
from weaveipam.daemon.reload import Reloader
from weaveipam.daemon.transport.host_addresses import is_local_address
from weaveipam.daemon.transport.sockets import listen_tcp, listen_unix, unlink_unix
from weaveipam.errors import ConfigError
from weaveipam.system import files

SPOOL_NAME = "spool"
"""
The name of the directory in which the CNI plugin queues DEL calls while the daemon is down.

The symbolic link to that directory, next to the daemon's socket, has the same name.
"""
TOKEN_NAME = "http.token"  # noqa: S105 - a file name, not a secret


class Backend(NamedTuple):
    """The components that serve the clients of all listeners."""

    ask_node: Ask
    driver: Driver
    kubernetes: KubernetesParts
    findings: Findings
    metrics: Metrics

    async def ask(self, request: Request) -> Response:
        """Serves a client's request, and records the result of an allocation."""
        if not isinstance(request, Allocate):
            return await self.ask_node(request)
        started = time.perf_counter()
        response = await self.kubernetes.allocate(request)
        self.metrics.note_allocation(response, time.perf_counter() - started)
        self.findings.refusals.note_response(request, response)
        return response

    def attach(self, app: web.Application, sandboxes: Sandboxes, reporter: Reporter) -> None:
        """Makes the components available to the routes of an application."""
        app[CHANGE_WAITER] = self.driver.wait_for_change
        app[CHANGES] = self.driver.changes
        app[POOL_CHANGES] = self.driver.pool_changes
        if self.kubernetes.election is not None:
            app[ANNOUNCEMENTS] = self.kubernetes.election.poll
        app[ELECTION] = self.kubernetes.election
        app[WORKLOADS] = self.kubernetes.workloads
        app[PREVIEW] = self.kubernetes.preview
        app[FIND_PODS] = self.kubernetes.find_pods
        app[SERVICE_CIDRS] = self.kubernetes.service_cidrs
        app[FINDINGS] = self.findings
        app[EVENTS] = reporter.recent
        warn: WarnOfHolder = partial(warn_of_holder, sandboxes)
        app[WARN_OF_HOLDER] = warn


async def open_listeners(
    stack: contextlib.AsyncExitStack,
    reloader: Reloader,
    backend: Backend,
    editor: KeyringEditor,
    reporter: Reporter,
) -> CniServer:
    """Starts all client-facing servers, and returns the CNI server. They are closed when `stack` exits."""
    config = reloader.running
    tokens, certificate = Tokens(config.data_dir / TOKENS_NAME, reporter), None
    if config.http_cert and config.http_key:
        certificate = Certificate(config.http_cert, config.http_key, reporter)
    spool = Spool(config.socket.with_name(SPOOL_NAME), config.data_dir / SPOOL_NAME, reporter)
    test_timings = {"settled_s": 1.0, "interval_s": 1.0} if config.preset == "test" else {}
    sandboxes = Sandboxes(config.data_dir, config.cni_socket)
    enforcer = backend.kubernetes.enforcer
    plugin = create_plugin(
        stack,
        backend.ask,
        reporter,
        sandboxes,
        pod_cache=backend.kubernetes.pods,
        last_routes=LastRoutes(config.cni_socket, config.data_dir),
        enforcer=enforcer,
        **test_timings,
    )
    try:
        cni = await CniServer.start(
            config.cni_socket, plugin, spool, reporter, refusals=backend.findings.refusals
        )
    except OSError as error:
        path_hint = "" if error.filename is None else f" ({error.filename})"
        raise ConfigError(f"cannot listen on {config.cni_socket}: {error.strerror}{path_hint}") from error
    stack.push_async_callback(cni.close)
    listening = listen_unix(config.socket)
    stack.callback(unlink_unix, config.socket, listening.inode)
    local = application(backend.ask, backend.metrics.exposition, editor, reloader, tokens=tokens)
    backend.attach(local, sandboxes, reporter)
    local.add_routes([*report_routes(), *policy_routes(enforcer.feed if enforcer else None)])
    api = await serve(local, [listening.socket], reporter)
    stack.push_async_callback(api.cleanup)
    if config.http is not None:
        token = read_or_create_token(config.data_dir / TOKEN_NAME)
        remote = application(
            backend.ask,
            backend.metrics.exposition,
            reloader=reloader,
            token=token,
            tokens=tokens,
            public=lambda: reloader.running.http_public,
        )
        backend.attach(remote, sandboxes, reporter)
        tcp = listen_tcp(config.http, allow_unassigned=True)
        _warn_if_address_missing(tcp.getsockname()[0], config.http, reporter)
        public = await serve(remote, [tcp], reporter, certificate=certificate)
        stack.push_async_callback(public.cleanup)
    return cni


def _warn_if_address_missing(bound: str, http: Endpoint, reporter: Reporter) -> None:
    if ipaddress.ip_address(bound).is_unspecified or is_local_address(bound):
        return
    detail = "the host does not have this address yet. Correct --http, or add the address"
    reporter(Report.warning("no-http-address", endpoint=str(http), detail=detail))


def read_or_create_token(path: Path) -> str:
    """
    Returns the token in a file. If the file is missing or empty, generates a token and stores it durably.

    Raises:
        ConfigError: the file cannot be read or written.
    """
    try:
        with contextlib.suppress(FileNotFoundError):
            content = path.read_bytes()
            if not files.is_blank(content):
                return decode_text(content).strip()
        token = secrets.token_urlsafe(32)
        files.replace(path.resolve(), f"{token}\n".encode(), 0o600)
    except (OSError, ValueError) as error:
        raise ConfigError(f"cannot read or create the token in {path}: {error}") from error
    return token
