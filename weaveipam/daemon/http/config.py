"""The HTTP routes that show the configuration and reload it."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from aiohttp import web

from weaveipam.client import responses
from weaveipam.config.config import Config
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.reload_plan import Difference, option_values
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.values import Pool
from weaveipam.daemon.documents import problem
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json, problem_reply, reply
from weaveipam.daemon.reload import Reloader
from weaveipam.errors import ConfigError


def routes(reloader: Reloader) -> list[web.RouteDef]:
    """Returns the routes `/v1/config` and `/v1/reload`."""
    handlers = _Handlers(reloader)
    return routes_of(get_configuration=handlers.show, reload=handlers.reload)


@dataclass(frozen=True, slots=True)
class _Handlers:
    reloader: Reloader

    async def show(self, _request: web.Request, _query: Fields) -> web.Response:
        """Responds with the value and source of each option, and with the current pools."""
        running, restart = self.reloader.running, self.reloader.restart
        pools = await self.reloader.current_pools()
        # Build the document in a thread, because the pools may have thousands of ranges.
        return as_json(await asyncio.to_thread(config_document, running, pools, restart))

    async def reload(self, _request: web.Request, query: Fields) -> web.Response:
        """Reloads the configuration or previews a reload. Responds with the changes, or with all errors."""
        wait_s, dry_run = query["wait"], query["dry_run"]
        try:
            result = await (self.reloader.preview() if dry_run else self.reloader.reload(wait_s))
        except ConfigError as error:
            errors = str(error).splitlines()
            refusal = Refusal(Reason.INVALID, "; ".join(errors))
            return problem_reply({**problem(refusal), "errors": errors})
        if isinstance(result, Refusal):
            return await reply(result)
        pools: list[responses.PoolOutcome] = [
            {"name": pool.name, "outcome": pool.outcome, "detail": pool.detail} for pool in result.pools
        ]
        response: responses.Reload = {
            "applied": list(result.applied),
            "restart": list(result.restart),
            "pools": pools,
        }
        if dry_run:
            for document, pool in zip(pools, result.pools, strict=True):
                document["changes"] = _changes(pool.differences)
            response |= {"dry_run": True, "options": _changes(result.options)}
        return as_json(response)


def config_document(
    running: Config, pools: Sequence[Pool] | None, restart: Sequence[str] = ()
) -> responses.Configuration:
    """
    Converts a daemon's configuration to JSON. It includes the paths of key files, but never the keys.

    Args:
        running: The running configuration.
        pools: The cluster's pools. If it is None, there is no cluster, and the configured pools are shown.
        restart: The options whose new value takes effect after a restart.
    """
    options: dict[str, responses.Option] = {}
    for key, value in option_values(running).items():
        option = running.options[key]
        where = "" if option.source == "default" else option.where
        options[key] = {"value": value, "source": option.source, "where": where}
    return {
        "options": options,
        "formed": pools is not None,
        "pools": [pool_table(pool) for pool in (running.pools if pools is None else pools)],
        "restart": list(restart),
    }


def _changes(differences: Iterable[Difference]) -> list[responses.Difference]:
    return [{"key": change.key, "before": change.before, "after": change.after} for change in differences]
