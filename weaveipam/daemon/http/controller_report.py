"""
The route through which the leading controller reports Kubernetes objects that it cannot serve.

The local daemon includes the latest report in `weaveipam check` and in its metrics.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from itertools import chain, repeat

from aiohttp import web

from weaveipam.client.cluster_problems import problem_document
from weaveipam.config.file_formats import parse_body
from weaveipam.core.protocol.findings import OBJECT_UNSERVED, Problem
from weaveipam.daemon.http import schema
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json

TTL_S = 60.0
"""Seconds until a report expires. By then another controller has taken over, if one is running."""


class ControllerReport:
    """The latest report. It expires, because the controller may have stopped or moved to another node."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._problems: tuple[Problem, ...] = ()
        self._objects = 0
        self._expires_at = 0.0

    def replace(self, details: Sequence[str], objects: int, subjects: Sequence[str] = ()) -> None:
        """Replaces the findings, and the number of objects that they cover. `subjects` may be shorter."""
        padded = chain(subjects, repeat(""))
        self._problems = tuple(
            Problem(OBJECT_UNSERVED, detail, next(padded), advice="") for detail in details
        )
        self._objects = objects
        self._expires_at = self._clock() + TTL_S

    def problems(self) -> tuple[Problem, ...]:
        """Returns the reported findings, or none once the report has expired."""
        return self._problems if self._clock() < self._expires_at else ()

    def count(self) -> int:
        """Returns the number of unserved objects, or 0 once the report has expired."""
        return self._objects if self.problems() else 0


def routes(report: ControllerReport) -> list[web.RouteDef]:
    """Returns the route `/v1/controller/problems`."""

    async def replace(request: web.Request, _query: Fields) -> web.Response:
        fields = schema.CONTROLLER_REPORT.fields(parse_body(await request.read()))
        report.replace(fields["problems"], fields["objects"], fields["subjects"])
        return as_json([*map(problem_document, report.problems())])

    return routes_of(report_unserved=replace)
