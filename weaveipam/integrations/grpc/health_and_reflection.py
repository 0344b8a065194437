"""Implements the standard gRPC health checking and server reflection services, which gRPC tools expect."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncGenerator, Collection, Sequence
from dataclasses import replace

from grpc import StatusCode

from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.refusals import Reason
from weaveipam.integrations.grpc import schemas
from weaveipam.integrations.grpc.handlers import Fields, ServiceImplementation
from weaveipam.integrations.grpc.schemas import DESCRIPTORS, Message

CACHE_TTL_S = 0.5
"""Seconds for which the daemon's readiness is cached, so that health checks share one request."""
READY_TIMEOUT_S = 5.0
"""Seconds after which a daemon that has not responded counts as not ready."""


class DaemonHealth:
    """A cached check of whether the daemon is ready to allocate addresses."""

    def __init__(self, daemon: InternalClient) -> None:
        self._daemon = daemon
        self._lock = asyncio.Lock()
        self._status, self._checked_at = "NOT_SERVING", -math.inf

    async def status(self) -> str:
        """Returns `SERVING` if the daemon is ready, and otherwise `NOT_SERVING`."""
        async with self._lock:
            if time.monotonic() - self._checked_at >= CACHE_TTL_S:
                try:
                    async with asyncio.timeout(READY_TIMEOUT_S):
                        await self._daemon.require_ready()
                    self._status = "SERVING"
                except (DaemonError, TimeoutError):
                    self._status = "NOT_SERVING"
                self._checked_at = time.monotonic()
            return self._status


def with_health_and_reflection(
    services: Sequence[ServiceImplementation], readiness: DaemonHealth
) -> list[ServiceImplementation]:
    """Returns the given services, followed by the health and reflection services that describe them."""
    names = [implementation.service.name for implementation in services]
    health = _health(names, readiness)
    reflection = _reflection([*names, health.service.name])
    alpha_schema = replace(reflection.service, name="grpc.reflection.v1alpha.ServerReflection")
    return [*services, health, reflection, replace(reflection, service=alpha_schema)]


def _health(names: Collection[str], readiness: DaemonHealth) -> ServiceImplementation:
    async def status_of(name: str) -> str:
        return await readiness.status() if not name or name in names else "SERVICE_UNKNOWN"

    async def check(request: Message) -> Fields:
        status = await status_of(request.service)
        if status == "SERVICE_UNKNOWN":
            detail = (
                f"there is no service {request.service[:100]!r}. Omit the name, or use one of "
                f"{', '.join(names)}."
            )
            raise RefusedError(Reason.NOT_FOUND, detail)
        return {"status": status}

    async def watch(request: Message) -> AsyncGenerator[Fields, None]:
        sent = None
        while True:
            status = await status_of(request.service)
            if status != sent:
                yield {"status": status}
                sent = status
            await asyncio.sleep(CACHE_TTL_S)

    service = schemas.load("health.proto", "grpc.health.v1.Health")
    return ServiceImplementation(service, {"Check": check}, {"Watch": watch}, is_limited=False)


def _reflection(names: Sequence[str]) -> ServiceImplementation:
    service = schemas.load("reflection.proto", "grpc.reflection.v1.ServerReflection")

    async def info(request: Message) -> AsyncGenerator[Fields, None]:
        try:
            response = _reflection_response(request, [*names, service.name])
        except KeyError:
            detail = "this server has no such file, symbol or extension"
            response = {
                "error_response": {"error_code": StatusCode.NOT_FOUND.value[0], "error_message": detail}
            }
        yield {"valid_host": request.host, "original_request": request, **response}

    return ServiceImplementation(service, {}, {"ServerReflectionInfo": info})


def _reflection_response(request: Message, names: Sequence[str]) -> Fields:
    """Returns the response to a reflection request. Raises KeyError if the requested item is unknown."""
    match request.WhichOneof("message_request"):
        case "list_services":
            return {"list_services_response": {"service": [{"name": name} for name in names]}}
        case "all_extension_numbers_of_type":  # our schemas have no extensions
            name = DESCRIPTORS.FindMessageTypeByName(request.all_extension_numbers_of_type).full_name
            return {"all_extension_numbers_response": {"base_type_name": name}}
        case "file_by_filename":
            file = request.file_by_filename
        case "file_containing_symbol":
            file = _file_of(request.file_containing_symbol)
        case other:
            raise KeyError(other)
    return {"file_descriptor_response": {"file_descriptor_proto": schemas.serialized_descriptors(file)}}


def _file_of(symbol: str) -> str:
    try:
        return str(DESCRIPTORS.FindFileContainingSymbol(symbol).name)
    except KeyError:  # FindFileContainingSymbol does not find methods
        return str(DESCRIPTORS.FindMethodByName(symbol).containing_service.file.name)
