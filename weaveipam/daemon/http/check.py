"""The `/v1/check` route, which lists this daemon's own problems and its cluster-wide findings."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial

from aiohttp import web

from weaveipam.core.protocol.findings import (
    ABSENCE_KINDS,
    NO_ANSWER,
    OWNER_AWAY,
    SILENT_KINDS,
    without_symptoms,
)
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.conflicts import Check, GetCheck
from weaveipam.daemon.check.cluster import (
    Audit,
    Find,
    Finding,
    FindRestarting,
    find_none_restarting,
    find_nothing,
)
from weaveipam.daemon.check.network import inspect_local_host
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import reply

FIND: web.AppKey[Find] = web.AppKey("find")
"""The application key for the source of cluster-wide findings. If it is unset, there are none."""
FIND_RESTARTING: web.AppKey[FindRestarting] = web.AppKey("find_restarting")
"""The application key for the source of restarting members. If it is unset, there are none."""
AUDIT: web.AppKey[Audit] = web.AppKey("audit")
"""The application key for the address audit. If it is unset, an audit finds nothing."""


def routes(ask: Ask) -> list[web.RouteDef]:
    """Returns the route `/v1/check`."""
    return routes_of(check=partial(_check, ask))


def get_finder(request: web.Request) -> Find:
    """Returns the function that finds cluster-wide problems for the request's application."""
    return request.app.get(FIND, find_nothing)


async def find_restarting(request: web.Request, suspects: Collection[str] = ()) -> Collection[str]:
    """Calls the `FindRestarting` of the request's application."""
    return await request.app.get(FIND_RESTARTING, find_none_restarting)(suspects)


async def _check(ask: Ask, request: web.Request, _query: Fields) -> web.Response:
    """Inspects the node's network again, and then responds with all problems."""
    _, findings = await asyncio.gather(inspect_local_host(ask), get_finder(request)())
    response = await ask(GetCheck())
    if not isinstance(response, Check):
        return await reply(response)
    # The findings cover all unreachable members that are not restarting.
    others = tuple(problem for problem in response.problems if problem.kind not in ABSENCE_KINDS)
    is_unexplained = others != response.problems and all(finding.kind != NO_ANSWER for finding in findings)
    if is_unexplained and await find_restarting(request):
        response = Check(others)
    return await reply(_with_findings(response, findings))


def _with_findings(check: Check, findings: Sequence[Finding]) -> Check:
    """
    Adds the findings from Kubernetes to the problems that the node itself reports, without duplicates.

    Both sources can report unreachable members. The Kubernetes finding is more specific, so it replaces the
    node's problems about those members, but is reported under the same `kind` as they were. Findings that are
    only symptoms of one of the node's problems are omitted.
    """
    kind = next((problem.kind for problem in check.problems if problem.kind in SILENT_KINDS), OWNER_AWAY)
    replaced = SILENT_KINDS if any(finding.kind == NO_ANSWER for finding in findings) else ()
    cluster_problems = [
        replace(finding.problem, kind=kind) if finding.kind == NO_ANSWER else finding.problem
        for finding in findings
    ]
    own_problems = [problem for problem in check.problems if problem.kind not in replaced]
    return Check((*without_symptoms(cluster_problems, own_problems), *own_problems))
