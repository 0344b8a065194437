"""Connects the functions of a service to gRPC: messages, deadlines, status codes and the log."""

from __future__ import annotations

import traceback
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing, asynccontextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TypeAlias

import grpc

from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.refusals import Reason
from weaveipam.integrations.grpc.call_limit import CallLimit
from weaveipam.integrations.grpc.schemas import DecodeError, Message, Method, ServiceSchema
from weaveipam.integrations.grpc.status import TYPES, code_of
from weaveipam.integrations.nephio.errors import PlanError

DETAIL_BYTES_MAX = 2000
"""The sentence travels in a header, where a byte can take three. Clients drop headers of more than 8 KiB."""
REQUEST_BYTES_MAX = 1 << 20
"""The same limit as in the HTTP API."""
TYPE_TRAILER = "weaveipam-type"
"""The trailer with the `type` of the problem document."""

Context: TypeAlias = "grpc.aio.ServicerContext[bytes, bytes]"
Fields: TypeAlias = Mapping[str, object]
"""The fields of a response."""
Call: TypeAlias = Callable[[Message], Awaitable[Fields]]
"""Answers a request, or raises `RefusedError` or `PlanError`. It is cancelled if the client has gone."""
Stream: TypeAlias = Callable[[Message], AsyncGenerator[Fields, None]]
"""The same with many responses. If the client streams too, it is called for each request."""
Authenticate: TypeAlias = Callable[[str], None]
"""Takes the header `authorization`, which may be empty. Raises `RefusedError` if the client may not call."""
Admit: TypeAlias = Callable[[str], Awaitable[None]]
"""The same for the address and port of the client, as gRPC writes them."""

_CONTEXT: ContextVar[Context] = ContextVar("context")


def time_left_s() -> float | None:
    """Seconds until the deadline of the present call. None: it has none."""
    return _CONTEXT.get().time_remaining()


@dataclass(frozen=True, slots=True)
class Served:
    """A service with a function for each method."""

    service: ServiceSchema
    calls: Mapping[str, Call]
    streams: Mapping[str, Stream] = field(default_factory=dict)
    limited: bool = True
    """Whether its calls count towards the limit. Streams always do."""


@dataclass(frozen=True, slots=True)
class Handlers:
    """Makes the handlers for one socket or port."""

    limit: CallLimit
    report: Callable[[Report], None]
    authenticate: Authenticate | None = None
    admit: Admit | None = None

    def of(self, served: Served) -> grpc.GenericRpcHandler:
        """The handler of a service, for `grpc.aio.server`."""
        methods = {
            name: self._stream(method, served.streams[name])
            if name in served.streams
            else self._unary(method, served.calls[name], limited=served.limited)
            for name, method in served.service.methods.items()
        }
        return grpc.method_handlers_generic_handler(served.service.name, methods)

    def _unary(self, method: Method, call: Call, *, limited: bool) -> grpc.RpcMethodHandler[bytes, bytes]:
        async def handle(request: bytes, context: Context) -> bytes:
            async with self._answering(method, context):
                if not limited:
                    return _encode(method, await call(_decode(method, request)))
                with self.limit.counted("calls"):
                    return _encode(method, await call(_decode(method, request)))

        return grpc.unary_unary_rpc_method_handler(handle)

    def _stream(self, method: Method, stream: Stream) -> grpc.RpcMethodHandler[bytes, bytes]:
        async def send(request: bytes, context: Context) -> None:
            async with aclosing(stream(_decode(method, request))) as responses:
                async for fields in responses:
                    try:
                        await context.write(_encode(method, fields))
                    except grpc.aio.InternalError:  # the client has gone during the write
                        return

        async def handle_one(request: bytes, context: Context) -> None:
            async with self._answering(method, context), self.limit.stream():
                await send(request, context)

        async def handle_many(requests: AsyncIterator[bytes], context: Context) -> None:
            async with self._answering(method, context), self.limit.stream():
                async for request in requests:
                    await send(request, context)

        if method.client_streams:
            return grpc.stream_stream_rpc_method_handler(handle_many)
        return grpc.unary_stream_rpc_method_handler(handle_one)

    @asynccontextmanager
    async def _answering(self, method: Method, context: Context) -> AsyncIterator[None]:
        """Authenticates the client, and ends the call with a status if the block raises."""
        _CONTEXT.set(context)
        try:
            if self.authenticate is not None:
                headers = context.invocation_metadata() or ()
                self.authenticate(next((str(text) for name, text in headers if name == "authorization"), ""))
            if self.admit is not None:
                await self.admit(context.peer())
            yield
        except (DaemonError, PlanError) as error:
            reason = str(TYPES[error.reason] if isinstance(error, PlanError) else error.reason)
            code = code_of(reason)
            detail = str(error) if isinstance(error, PlanError) else error.detail
            detail = detail.encode(errors="replace")[:DETAIL_BYTES_MAX].decode(errors="ignore")
            self.report(Report.warning("grpc-refused", method=method.path, code=code.name, detail=detail))
        except Exception:  # noqa: BLE001 - one call fails, and the log says where
            reason, detail = "internal", "weaveipam has failed. See the log of `weaveipam grpc`."
            where = traceback.format_exc(limit=-2)
            self.report(Report.error("grpc-failed", method=method.path, detail=where))
        else:
            return
        await context.abort(code_of(reason), detail, ((TYPE_TRAILER, reason),))


def _decode(method: Method, request: bytes) -> Message:
    if len(request) > REQUEST_BYTES_MAX:
        detail = f"the request has {len(request)} bytes. Send at most {REQUEST_BYTES_MAX}."
        raise RefusedError(Reason.INVALID, detail)
    try:
        return method.request.FromString(request)
    except DecodeError:
        detail = f"the request is no {method.request.DESCRIPTOR.full_name}. Generate your client again."
        raise RefusedError(Reason.INVALID, detail) from None


def _encode(method: Method, fields: Fields) -> bytes:
    encoded: bytes = method.response(**fields).SerializeToString()
    return encoded
