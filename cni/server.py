"""
Serves the Unix socket through which the CNI binary forwards its calls to the daemon.

Each connection carries one call and its reply. Deletions that the binary spooled while the daemon was down
are replayed before any call, so that an ADD never overtakes an earlier DEL of the same container.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from cni.codes import CniError, Code
from cni.framing import AGAIN, HEAD, Call, CniReply, FramingError, decode_request, encode_reply, request_size
from cni.netconf import version_of
from cni.outcomes import record_add
from cni.plugin import Plugin
from cni.result import format_error
from cni.spool import LogSink, Spool
from weaveipam.core.protocol.effects import Report
from weaveipam.daemon.check.refusals import RefusalTracker
from weaveipam.daemon.transport.sockets import listen_unix, unlink_unix
from weaveipam.system.tasks import keep_running, start_job

BACKLOG = 512
"""The listen backlog of the socket. The kernel may cap it at `net.core.somaxconn`."""

CLOSE_TIMEOUT_S = 1.0
"""Seconds allowed for sending the remaining replies when the server closes."""

_OVERLOADED = CniError(Code.TRY_LATER, "too many CNI calls are in progress on this node")
_DEL_PENDING = CniError(Code.TRY_LATER, "an earlier DEL of the container is pending", "see the daemon's log")


@dataclass(frozen=True, slots=True, kw_only=True)
class CallLimits:
    """The limits and timeouts of a `CniServer`."""

    connections_max: int = 128
    """
    The maximum number of concurrent calls. Any further call is told to try again.

    A node runs about 110 pods, which may all start together after a reboot. Each request can be up to 1 MiB.
    """
    request_timeout_s: float = 5.0
    """
    Seconds allowed for receiving a whole request, which the CNI binary sends immediately after it connects.
    """
    reply_timeout_s: float = 9.5
    """
    Seconds allowed for handling a request: less than the CNI binary's 10, but more than an allocation's 8.
    """
    drain_interval_s: float = 5.0
    """Seconds between two scans of the spool while there are no calls."""


class CniServer:
    """The server for the CNI socket. Create it with `start`."""

    def __init__(
        self,
        path: Path,
        plugin: Plugin,
        spool: Spool,
        report: LogSink,
        limits: CallLimits,
        refusals: RefusalTracker,
    ) -> None:
        self._path = path
        self._plugin = plugin
        self._spool = spool
        self._report = report
        self.limits = limits
        self._refusals = refusals
        self._drain_lock = asyncio.Lock()
        self.connections: set[_Connection] = set()
        self._closing = False
        self._inode = 0
        self._server: asyncio.Server | None = None
        self._drainer: asyncio.Task[None] | None = None

    @classmethod
    async def start(
        cls,
        path: Path,
        plugin: Plugin,
        spool: Spool,
        report: LogSink = lambda _: None,
        limits: CallLimits = CallLimits(),
        refusals: RefusalTracker | None = None,
    ) -> CniServer:
        """
        Starts listening on a socket that only its owner may use (mode 0600).

        The daemon's node does not have to be running yet, because calls and spooled deletions wait for it.
        `refusals` records the outcome of each ADD.

        Raises:
            ConfigError: the socket cannot be created (see `listen_unix`).
            OSError: the spool directory cannot be created.
        """
        server = cls(path, plugin, spool, report, limits, refusals or RefusalTracker())
        path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        spool.prepare()
        listener = listen_unix(path)
        server._inode = listener.inode
        loop = asyncio.get_running_loop()
        server._server = await loop.create_unix_server(
            lambda: _Connection(server), sock=listener.socket, backlog=BACKLOG
        )
        server._drainer = keep_running("queued DEL calls", server._keep_draining)
        return server

    def stop_accepting(self) -> None:
        """Tells all future callers to try again, because the daemon is stopping."""
        self._closing = True

    async def close(self) -> None:
        """Stops accepting calls, removes the socket, and waits for the calls in progress."""
        self.stop_accepting()
        assert self._server is not None, "start was called"
        assert self._drainer is not None, "as above"
        unlink_unix(self._path, self._inode)
        self._server.close()
        self._drainer.cancel()
        for connection in self.connections:
            if connection.task is None:
                connection.abort()
        tasks = [connection.task for connection in self.connections if connection.task is not None]
        await asyncio.gather(self._drainer, *tasks, return_exceptions=True)
        closed = [connection.closed for connection in self.connections]
        if closed:
            await asyncio.wait(closed, timeout=CLOSE_TIMEOUT_S)

    def admit(self, request: bytes) -> bool:
        """Returns whether another call can be accepted. A rejection for overload is logged and recorded."""
        calls_count = sum(connection.task is not None for connection in self.connections)
        if calls_count >= self.limits.connections_max:
            detail = f"{calls_count} calls are in progress, so a new call was told to try again"
            self._report(Report.warning("cni-crowded", detail=detail))
            with suppress(FramingError):
                self._record(decode_request(request), _OVERLOADED)
            return False
        return not self._closing

    def report_bad_request(self, detail: str) -> None:
        """Logs a connection that did not send a valid request in time."""
        self._report(Report.warning("cni-bad-frame", detail=detail))

    async def reply_to(self, request: bytes) -> bytes:
        """Handles a request, and returns the encoded reply. `AGAIN` tells the binary to spool or retry it."""
        try:
            call = decode_request(request)
        except FramingError as error:
            self.report_bad_request(str(error))
            return encode_reply(AGAIN, b"")
        reply = await self._handle_call(call)
        self._record(call, _DEL_PENDING if reply is None else reply.error)
        command = call.environ.get("CNI_COMMAND")
        if reply is None or (reply.is_retryable and (command == "DEL" or self._closing)):
            return encode_reply(AGAIN, b"")
        return encode_reply(reply.status, reply.stdout)

    def _record(self, call: Call, error: CniError | None) -> None:
        """Records the outcome of an ADD after its reply has been written, so that the pod does not wait."""
        if call.environ.get("CNI_COMMAND") == "ADD":
            asyncio.get_running_loop().call_soon(record_add, self._refusals, call, error)

    async def _handle_call(self, call: Call) -> CniReply | None:
        """
        Replays spooled deletions, and then passes a call to the plugin.

        A timeout or a bug produces a "try again later" error. Returns None for an ADD that has to wait for an
        earlier DEL of the same container.
        """
        try:
            async with asyncio.timeout(self.limits.reply_timeout_s):
                await self._drain()
                container_id = call.environ.get("CNI_CONTAINERID")
                if call.environ.get("CNI_COMMAND") == "ADD" and container_id in self._spool.unfinished:
                    return None
                return await self._plugin.handle(call)
        except TimeoutError:
            problem = f"the daemon did not respond within {self.limits.reply_timeout_s:g} s"
        except Exception as error:  # noqa: BLE001  # reply to this caller, and keep serving others
            self._report(Report.error("cni-call-failed", detail=repr(error)))
            problem = "the daemon failed to handle the call. See its log"
        retry_error = CniError(Code.TRY_LATER, problem, "see `weaveipam status`, then try again")
        return CniReply(
            1, format_error(version_of(call.stdin), retry_error), is_retryable=True, error=retry_error
        )

    async def _drain(self) -> None:
        if self._spool.list_pending() or self._spool.unfinished:
            async with self._drain_lock:
                await self._spool.drain(self._plugin)

    async def _keep_draining(self) -> None:
        while True:
            try:
                async with self._drain_lock:
                    self._spool.tidy()
                await self._drain()
                self._plugin.refresh_routes()
            except OSError as error:
                self._report(Report.error("cni-drain-failed", detail=repr(error)))
            await asyncio.sleep(self.limits.drain_interval_s)


class _Connection(asyncio.Protocol):
    """The connection for one call of the CNI binary. If the binary exits early, the call is cancelled."""

    def __init__(self, server: CniServer) -> None:
        self._server = server
        self._request = bytearray()
        self._size: int | None = None
        self._transport: asyncio.Transport
        self._deadline: asyncio.TimerHandle | None = None
        self.task: asyncio.Task[None] | None = None
        """The task that handles the call. None until the whole request has arrived and has been admitted."""
        self.closed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Completed when the connection has closed."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # This is a stream transport, but uvloop's transports do not derive from asyncio's classes.
        self._transport = cast("asyncio.Transport", transport)
        self._server.connections.add(self)
        timeout_s = self._server.limits.request_timeout_s
        self._deadline = asyncio.get_running_loop().call_later(
            timeout_s, self._reject, f"no complete request arrived within {timeout_s:g} s"
        )

    def data_received(self, data: bytes) -> None:
        if self.task is not None or self._transport.is_closing():
            return
        self._request += data
        if self._size is None and len(self._request) >= HEAD.size:
            try:
                self._size = request_size(bytes(self._request[: HEAD.size]))
            except FramingError as error:
                self._reject(str(error))
                return
        if self._size is not None and len(self._request) >= self._size:
            request = bytes(self._request)
            self._request.clear()
            if self._deadline is not None:
                self._deadline.cancel()
            if not self._server.admit(request):
                self._transport.write(encode_reply(AGAIN, b""))
                self._transport.close()
                return
            self.task = start_job("CNI call", self._serve(request))

    def _reject(self, detail: str) -> None:
        self._server.report_bad_request(detail)
        self._transport.abort()

    async def _serve(self, request: bytes) -> None:
        self._transport.write(await self._server.reply_to(request))
        self._transport.close()

    def abort(self) -> None:
        """Closes the connection without a reply."""
        self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002  # asyncio's signature
        self._server.connections.discard(self)
        if self._deadline is not None:
            self._deadline.cancel()
        if self.task is not None:
            self.task.cancel()
        if not self.closed.done():
            self.closed.set_result(None)
