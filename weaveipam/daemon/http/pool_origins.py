"""Looks up where pools are defined, for the routes that show it or give advice."""

from __future__ import annotations

from collections.abc import Collection

from aiohttp import web

from weaveipam.config.pool_origin import PoolOrigin, origin_of
from weaveipam.core.protocol.values import Pool
from weaveipam.daemon.http.check import FINDINGS
from weaveipam.daemon.reload import Reloader

RELOADER: web.AppKey[Reloader | None] = web.AppKey("reloader")


async def find_origins(app: web.Application, pools: Collection[Pool]) -> dict[str, PoolOrigin]:
    """
    Returns where each pool is defined, by name. The result is empty if `app` has no configuration.

    On Kubernetes, each call with any pools sends one request to the API server.
    """
    reloader = app[RELOADER]
    if reloader is None or not pools:
        return {}
    configured = await app[FINDINGS].cluster.read_configured_pools()
    return {pool.name: origin_of(pool, reloader.running, configured) for pool in pools}
