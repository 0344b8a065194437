"""The HTTP route for the problems of this daemon, together with those that it finds for the cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial

from aiohttp import web

from weaveipam.core.decisions.obstacles import OWNER_AWAY, SILENT_KINDS
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.conflicts import Check, GetCheck, Problem
from weaveipam.core.protocol.symptoms import without_explained
from weaveipam.daemon.findings import NO_ANSWER, Audit, Find, Finding, find_nothing
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import reply
from weaveipam.daemon.network_check import inspect_here

FIND: web.AppKey[Find] = web.AppKey("find")
"""Key in an application. Without it, there are no findings."""
AUDIT: web.AppKey[Audit] = web.AppKey("audit")
"""Key in an application. Without it, an audit finds nothing."""


def routes(ask: Ask) -> list[web.RouteDef]:
    """The route `/v1/check`."""
    return routes_of(check=partial(_check, ask))


def find_of(request: web.Request) -> Find:
    """The source of findings for a request."""
    return request.app.get(FIND, find_nothing)


async def _check(ask: Ask, request: web.Request, _query: Fields) -> web.Response:
    """First the node inspects its network again."""
    _, findings = await asyncio.gather(inspect_here(ask), find_of(request)())
    response = await ask(GetCheck())
    return await reply(_with_findings(response, findings) if isinstance(response, Check) else response)


def _with_findings(check: Check, findings: Sequence[Finding]) -> Check:
    """Findings about silent members replace the node's own problem with them, and take its kind."""
    kind = next((problem.kind for problem in check.problems if problem.kind in SILENT_KINDS), OWNER_AWAY)
    replaced = SILENT_KINDS if any(finding.kind == NO_ANSWER for finding in findings) else ()
    found = (Problem(kind if each.kind == NO_ANSWER else each.kind, each.detail) for each in findings)
    own = [problem for problem in check.problems if problem.kind not in replaced]
    return Check((*without_explained(found, own), *own))
