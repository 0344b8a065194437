"""Keeps the pools that clients create or change through the API from disturbing a Kubernetes cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, TypeAlias

from aiohttp import web

from weaveipam.core.protocol.values import DEFAULT_NETWORK, MANAGED_BY_LABEL, Pool
from weaveipam.errors import ConfigError, RequestError
from weaveipam.kube.client import ApiError
from weaveipam.kube.service_cidrs import ServiceCidr, describe_overlap, is_in_cluster_space

ReadCidrs: TypeAlias = Callable[[], Awaitable[Sequence[ServiceCidr]]]
SERVICE_CIDRS: web.AppKey[ReadCidrs | None] = web.AppKey("service_cidrs")
"""The application key for the function that reads the ServiceCIDRs. Only a daemon on Kubernetes has it."""
POD_SETTINGS = ("pod_selector", "namespace_selector", "pod_cidr", "masquerade")
"""The settings that have a meaning only for pods, and so say that a new pool is for them."""
READ_S = 2.0
"""Seconds to wait for the ServiceCIDRs. Pools can change without them, and an overlap is then reported."""


def with_purpose(request: web.Request, body: Mapping[str, Any], current: Pool | None) -> dict[str, Any]:
    """
    Returns a complete pool definition with `pods`, unless its author has stated that setting, even as null.

    An existing pool keeps its purpose, and a new one on Kubernetes is not for pods without `POD_SETTINGS`.
    """
    is_routable = (body.get("network") or DEFAULT_NETWORK) == DEFAULT_NETWORK and not body.get("services")
    is_on_kubernetes = request.app.get(SERVICE_CIDRS) is not None
    is_evident = any(body.get(key) not in (None, "") for key in POD_SETTINGS)
    is_for_pods = current.pods if current else is_evident or not (is_on_kubernetes and is_routable)
    return dict(body) if is_for_pods else {"pods": False, **body}


async def reject_service_cidrs(request: web.Request, current: Pool | None, updated: Pool) -> None:
    """Raises RequestError if a change adds addresses of a ServiceCIDR to a pool for pods or Services."""
    read = request.app.get(SERVICE_CIDRS)
    # All ServiceGroups share one generated pool, so one group's mistake must not block the others.
    if read is None or not is_in_cluster_space(updated) or updated.label(MANAGED_BY_LABEL):
        return
    with suppress(TimeoutError, ApiError, ConfigError):
        async with asyncio.timeout(READ_S):
            cidrs = await read()
        if overlap := describe_overlap(updated, cidrs, current):
            raise RequestError(f"{overlap}. Choose a range outside it")
