"""
Adapts the functions that implement a service to grpcio's handler interface.

This module does the work that all services share: authentication, the concurrency limit, encoding and
decoding messages, mapping exceptions to status codes, and logging.
"""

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
"""
The maximum size of an error message.

The message is sent in a header, where percent-encoding can triple its size, and clients drop headers that
exceed 8 KiB.
"""
REQUEST_BYTES_MAX = 1 << 20
"""The maximum size of a request, which is the same as in the HTTP API."""
TYPE_TRAILER = "weaveipam-type"
"""The trailer that carries the error's `type`, as in the HTTP API's problem documents."""

Context: TypeAlias = "grpc.aio.ServicerContext[bytes, bytes]"
Fields: TypeAlias = Mapping[str, object]
"""The fields of a response message, by name."""
Call: TypeAlias = Callable[[Message], Awaitable[Fields]]
"""
The implementation of a unary method, which returns a response or raises `RefusedError` or `PlanError`.

It is cancelled if the client disconnects.
"""
Stream: TypeAlias = Callable[[Message], AsyncGenerator[Fields, None]]
"""
The implementation of a streaming method, which yields responses and otherwise behaves like a `Call`.

If the client streams too, the function is called once for each request.
"""
Authenticate: TypeAlias = Callable[[str], None]
"""A check of the `authorization` header, which may be empty. It raises `RefusedError` to deny the call."""
Admit: TypeAlias = Callable[[str], Awaitable[None]]
"""A check of the client's gRPC peer string (address and port). It raises `RefusedError` to deny the call."""

_CONTEXT: ContextVar[Context] = ContextVar("context")


def time_left_s() -> float | None:
    """Returns the seconds until the current call's deadline, or None if it has no deadline."""
    return _CONTEXT.get().time_remaining()


@dataclass(frozen=True, slots=True)
class ServiceImplementation:
    """A service's schema, together with the function that implements each method."""

    service: ServiceSchema
    calls: Mapping[str, Call]
    streams: Mapping[str, Stream] = field(default_factory=dict)
    is_limited: bool = True
    """Whether the service's unary calls count towards the concurrency limit. Streams always count."""


@dataclass(frozen=True, slots=True)
class Handlers:
    """Builds the grpcio handlers for one socket or port."""

    limit: CallLimit
    report: Callable[[Report], None]
    authenticate: Authenticate | None = None
    admit: Admit | None = None

    def of(self, implementation: ServiceImplementation) -> grpc.GenericRpcHandler:
        """Returns the handler for a service, to be passed to `grpc.aio.server`."""
        methods = {
            name: self._stream(method, implementation.streams[name])
            if name in implementation.streams
            else self._unary(method, implementation.calls[name], is_limited=implementation.is_limited)
            for name, method in implementation.service.methods.items()
        }
        return grpc.method_handlers_generic_handler(implementation.service.name, methods)

    def _unary(self, method: Method, call: Call, *, is_limited: bool) -> grpc.RpcMethodHandler[bytes, bytes]:
        async def handle(request: bytes, context: Context) -> bytes:
            async with self._serving_call(method, context):
                if not is_limited:
                    return _encode(method, await call(_decode(method, request)))
                with self.limit.count("calls"):
                    return _encode(method, await call(_decode(method, request)))

        return grpc.unary_unary_rpc_method_handler(handle)

    def _stream(self, method: Method, stream: Stream) -> grpc.RpcMethodHandler[bytes, bytes]:
        async def send(request: bytes, context: Context) -> None:
            async with aclosing(stream(_decode(method, request))) as responses:
                async for fields in responses:
                    try:
                        await context.write(_encode(method, fields))
                    except grpc.aio.InternalError:  # the client disconnected during the write
                        return

        async def handle_one(request: bytes, context: Context) -> None:
            async with self._serving_call(method, context), self.limit.stream():
                await send(request, context)

        async def handle_many(requests: AsyncIterator[bytes], context: Context) -> None:
            async with self._serving_call(method, context), self.limit.stream():
                async for request in requests:
                    await send(request, context)

        if method.client_streams:
            return grpc.stream_stream_rpc_method_handler(handle_many)
        return grpc.unary_stream_rpc_method_handler(handle_one)

    @asynccontextmanager
    async def _serving_call(self, method: Method, context: Context) -> AsyncIterator[None]:
        """Authenticates the client, and aborts the call with an error status if the `with` block raises."""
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
        except Exception:  # noqa: BLE001 - fail only this call, and log the traceback
            reason, detail = "internal", "weaveipam has failed. See the log of `weaveipam grpc`."
            trace = traceback.format_exc(limit=-2)
            self.report(Report.error("grpc-failed", method=method.path, detail=trace))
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
        detail = f"the request is not a valid {method.request.DESCRIPTOR.full_name}. Regenerate your client."
        raise RefusedError(Reason.INVALID, detail) from None


def _encode(method: Method, fields: Fields) -> bytes:
    encoded: bytes = method.response(**fields).SerializeToString()
    return encoded
