"""
Implements `resource.Resource`, the gRPC service of Nokia's k8s-ipam, on top of the Nephio planner.

As in k8s-ipam, the Kubernetes object in a request's `spec` identifies the claim and its owner. The request's
header only selects the kind of resource, and the watchers that receive the claim's events.

Source: nokia/k8s-ipam, pkg/proxy.
"""

from __future__ import annotations

import json
import math
from collections.abc import AsyncGenerator
from datetime import UTC, datetime

from weaveipam.client.documents import Document
from weaveipam.client.errors import RefusedError
from weaveipam.config.file_formats import parse_body
from weaveipam.core.protocol.refusals import Reason
from weaveipam.core.protocol.values import TTL_MAX_S
from weaveipam.errors import RequestError
from weaveipam.integrations.grpc import schemas
from weaveipam.integrations.grpc.handlers import Fields, ServiceImplementation
from weaveipam.integrations.grpc.lost_claims import LostClaims
from weaveipam.integrations.grpc.schemas import Message
from weaveipam.integrations.nephio.documents import read_claim, read_instance, read_names, read_query
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.integrations.nephio.values import GROUP, VERSION, Holding, Instance

NEVER = "never"
"""The `expiryTime` of a claim that does not expire."""


def create_service(planner: Planner, lost: LostClaims, *, expires: bool) -> ServiceImplementation:
    """
    Returns the service's implementation, to be registered with a gRPC server.

    Args:
        planner: Executes the claims.
        lost: Tracks every served claim, and notifies the watchers if it is lost.
        expires: Whether claims are deleted at their `expiryTime`. Nokia's client sends an expiry time, but
            never refreshes its claims.
    """
    calls = _Calls(planner, lost, expires=expires)
    unary = {
        "CreateIndex": calls.create_index,
        "DeleteIndex": calls.delete_index,
        "Claim": calls.claim,
        "GetClaim": calls.get_claim,
        "DeleteClaim": calls.delete_claim,
    }
    return ServiceImplementation(schemas.nephio(), unary, {"WatchClaim": calls.watch})


class _Calls:
    def __init__(self, planner: Planner, lost: LostClaims, *, expires: bool) -> None:
        self._planner = planner
        self._lost = lost
        self._expires = expires

    async def create_index(self, request: Message) -> Fields:
        # Ignore the instance's prefixes, because the client claims and deletes them individually.
        await self._planner.create_instance(
            Instance(read_instance({**_parse_spec(request), "spec": {}}).name)
        )
        return {}

    async def delete_index(self, request: Message) -> Fields:
        await self._planner.delete_instance(read_instance({**_parse_spec(request), "spec": {}}).name)
        return {}

    async def claim(self, request: Message) -> Fields:
        document = _parse_spec(request)
        ttl_s = _ttl_s(request.expiryTime) if self._expires else None
        holding = await self._planner.claim(read_claim(document), ttl_s=ttl_s)
        self._lost.track(holding, request.header)
        return _response(request, document, holding)

    async def get_claim(self, request: Message) -> Fields:
        document = _parse_spec(request)
        query = read_query(document)
        holding = await self._planner.query(query)
        if holding.owner == query.owner:  # otherwise this header would replace the real owner's header
            self._lost.track(holding, request.header)
        return _response(request, document, holding)

    async def delete_claim(self, request: Message) -> Fields:
        names = read_names(_parse_spec(request))
        with self._lost.deleting(*names):
            await self._planner.delete_claim(*names)
        return {}

    def watch(self, request: Message) -> AsyncGenerator[Fields, None]:
        _check_group(request.header)
        return self._lost.watch(request.header.ownerGvk)


def _check_group(header: Message) -> None:
    """Rejects requests for other API groups, under which Nokia's server offers VLANs and more."""
    api_version = f"{header.gvk.group}/{header.gvk.version}"
    if api_version != f"{GROUP}/{VERSION}":
        detail = f"header.gvk: this server has only {GROUP}/{VERSION}, not {api_version[:100]!r}."
        raise RefusedError(Reason.INVALID, detail)


def _parse_spec(request: Message) -> Document:
    _check_group(request.header)
    try:
        return parse_body(request.spec.encode())
    except RequestError as error:
        raise RefusedError(Reason.INVALID, f"spec: send the whole object as JSON ({error}).") from None


def _ttl_s(expiry: str) -> int | None:
    """Returns the seconds until an `expiryTime`, or None if the claim never expires."""
    if expiry.strip().lower() in {"", NEVER}:
        return None
    now = datetime.now(UTC)
    try:
        left_s = (datetime.fromisoformat(expiry.strip().upper()) - now).total_seconds()
    except (ValueError, TypeError):  # a TypeError means that the time zone is missing
        detail = f'expiryTime: expected "never" or a time such as {now:%FT%TZ}, not {expiry[:100]!r}.'
        raise RefusedError(Reason.INVALID, detail) from None
    if left_s <= 0:
        detail = (
            f"expiryTime: {expiry} is in the past, because the server's time is {now:%FT%TZ}. Check the "
            "client's clock."
        )
        raise RefusedError(Reason.INVALID, detail)
    return min(math.ceil(left_s), TTL_MAX_S)


def _response(request: Message, document: Document, holding: Holding) -> Fields:
    """
    Builds the response to a claim or a query.

    The client decodes `status` as a complete IPClaim, and sends `header` and `spec` back to refresh the
    claim.
    """
    status = holding.status
    if request.expiryTime not in {"", NEVER}:
        status["expiryTime"] = request.expiryTime
    return {
        "header": request.header,
        "spec": request.spec,
        "status": json.dumps({**document, "status": status}),
        "statusCode": "Valid",
        "expiryTime": request.expiryTime,
    }
