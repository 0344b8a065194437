"""The route through which `weaveipam netbox sync` reports its problems for `weaveipam check` to show."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping

from aiohttp import web

from weaveipam.client.cluster_problems import problem_document
from weaveipam.config.file_formats import parse_body
from weaveipam.core.protocol.findings import Problem
from weaveipam.daemon.http import schema
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json


class NetBoxReport:
    """The latest report. It expires, because the sync process may have stopped or moved to another node."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._problems: tuple[Problem, ...] = ()
        self._expires_at = 0.0

    def replace(self, details: Mapping[str, str], ttl_s: float) -> None:
        """Replaces all problems. `details` maps each kind, without its `netbox-` prefix, to a message."""
        self._problems = tuple(Problem(f"netbox-{kind}", details[kind]) for kind in sorted(details))
        self._expires_at = self._clock() + ttl_s

    def problems(self) -> tuple[Problem, ...]:
        """Returns the reported problems sorted by kind, or none once the report has expired."""
        return self._problems if self._clock() < self._expires_at else ()


def routes(report: NetBoxReport) -> list[web.RouteDef]:
    """Returns the route `/v1/netbox/problems`."""

    async def replace(request: web.Request, _query: Fields) -> web.Response:
        fields = schema.NETBOX_REPORT.fields(parse_body(await request.read()))
        report.replace(dict(fields["problems"]), fields["ttl"])
        return as_json([*map(problem_document, report.problems())])

    return routes_of(report_netbox=replace)
