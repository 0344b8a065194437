"""A client for any service of `weaveipam grpc`, and a server beside a real daemon."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import Any

import grpc
import pytest

from simulations.testbeds.hosts.processes import Daemon
from support.patience import PATIENCE_S
from weaveipam.integrations.grpc import schemas
from weaveipam.integrations.grpc.main import ServerSettings, running


@dataclass(frozen=True)
class Caller:
    """Calls the methods of one service."""

    channel: grpc.aio.Channel
    service: schemas.ServiceSchema
    timeout_s: float = PATIENCE_S
    headers: tuple[tuple[str, str], ...] = ()

    def __call__(self, method: str, /, **fields: object) -> Any:
        """Starts a call with one response."""
        return self._start(self.channel.unary_unary, method, fields)

    def stream(self, method: str, /, **fields: object) -> Any:
        """Starts a call with many responses."""
        return self._start(self.channel.unary_stream, method, fields)

    def _start(self, kind: Any, name: str, fields: dict[str, object]) -> Any:
        method = self.service.methods[name]
        call = kind(method.path, method.request.SerializeToString, method.response.FromString)
        return call(method.request(**fields), timeout=self.timeout_s, metadata=self.headers)


@asynccontextmanager
async def serving(daemon: Daemon, /, **options: Any) -> AsyncIterator[Caller]:
    """A new server on a unix socket, and a client of our own service."""
    path = daemon.plan.directory / "grpc.sock"
    settings = replace(ServerSettings(daemon=str(daemon.socket), listen=path), **options)
    async with running(settings, print), grpc.aio.insecure_channel(f"unix:{path}") as channel:
        yield Caller(channel, schemas.ipam())


async def refusal(call: Awaitable[object]) -> tuple[str, str, str]:
    """Returns the status code, the error type and the message of a call that must fail."""
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await call
    error = raised.value
    return error.code().name, str(error.trailing_metadata().get("weaveipam-type")), error.details() or ""
