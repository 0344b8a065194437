"""Connects the functions of a service to gRPC: messages, status codes and the log."""

from __future__ import annotations

import traceback
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import TypeAlias

import grpc

from weaveipam.api.async_client import RefusedError
from weaveipam.protocol.effects import Report
from weaveipam.rpc.schemas import Message, Method, Service
from weaveipam.rpc.status import code_of

DETAIL_CHARACTERS_MAX = 1000
"""The sentence travels in a header. Clients drop headers of more than 8 KiB."""

Fields: TypeAlias = Mapping[str, object]
"""The fields of a response."""
Call: TypeAlias = Callable[[Message], Awaitable[Fields]]
"""Answers a request, or raises `RefusedError`. It is cancelled if the client has gone."""


@dataclass(frozen=True, slots=True)
class Served:
    """A service with a function for each method."""

    service: Service
    calls: Mapping[str, Call]

    def handler(self, report: Callable[[Report], None]) -> grpc.GenericRpcHandler:
        """For `grpc.aio.server`."""
        methods = {
            name: _unary(method, self.calls[name], report) for name, method in self.service.methods.items()
        }
        return grpc.method_handlers_generic_handler(self.service.name, methods)


def _unary(
    method: Method, call: Call, report: Callable[[Report], None]
) -> grpc.RpcMethodHandler[Message, Message]:
    async def handle(request: Message, context: grpc.aio.ServicerContext[Message, Message]) -> Message:
        try:
            return method.response(**await call(request))
        except RefusedError as error:
            code, detail = code_of(error.reason), str(error)[:DETAIL_CHARACTERS_MAX]
            report(Report.warning("grpc-refused", method=method.path, code=code.name, detail=detail))
        except Exception:  # noqa: BLE001 - one call fails, and the log says where
            code, detail = grpc.StatusCode.INTERNAL, "weaveipam has failed. See the log of `weaveipam grpc`."
            report(Report.error("grpc-failed", method=method.path, detail=traceback.format_exc(limit=-2)))
        return await context.abort(code, detail)

    return grpc.unary_unary_rpc_method_handler(
        handle, method.request.FromString, method.response.SerializeToString
    )
