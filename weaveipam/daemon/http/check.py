"""The route `/v1/check`, and the routes through which other processes on the node report their findings."""

from __future__ import annotations

from dataclasses import replace
from itertools import chain, repeat

from aiohttp import web

from weaveipam.client.cluster_problems import problem_document
from weaveipam.config.file_formats import parse_body
from weaveipam.core.protocol.findings import (
    NETBOX_STEPS,
    OBJECT_UNSERVED,
    RESERVED_ADDRESS_IN_USE,
    RESERVED_ADDRESS_STEPS,
    Problem,
)
from weaveipam.core.protocol.requests import Ask
from weaveipam.daemon.http import schema
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json, reply
from weaveipam.daemon.http.sources import FINDINGS

CONTROLLER_TTL_S = 60.0
"""Seconds until the controller's report expires. By then another one has taken over, if one is running."""


def routes(ask: Ask) -> list[web.RouteDef]:
    """Returns the route `/v1/check`."""

    async def check(request: web.Request, _query: Fields) -> web.Response:
        return await reply(await request.app[FINDINGS].check(ask))

    return routes_of(check=check)


def report_routes() -> list[web.RouteDef]:
    """Returns the routes for `weaveipam netbox sync` and the controller, which only the Unix socket has."""
    return routes_of(report_netbox=_report_netbox, report_unserved=_report_unserved)


async def _report_netbox(request: web.Request, _query: Fields) -> web.Response:
    fields = schema.NETBOX_REPORT.fields(parse_body(await request.read()))
    details, report = dict(fields["problems"]), request.app[FINDINGS].netbox
    problems = (Problem(f"netbox-{kind}", details[kind]) for kind in sorted(details))
    report.replace((_with_steps(problem, NETBOX_STEPS) for problem in problems), fields["ttl"])
    return as_json([*map(problem_document, report.problems())])


async def _report_unserved(request: web.Request, _query: Fields) -> web.Response:
    fields = schema.CONTROLLER_REPORT.fields(parse_body(await request.read()))
    subjects = chain(fields["subjects"], repeat(""))
    problems = [Problem(OBJECT_UNSERVED, detail, next(subjects)) for detail in fields["problems"]]
    for index, concerned in enumerate(fields["concerned"][: len(problems)]):
        problems[index] = replace(problems[index], pools=concerned["pools"], services=concerned["services"])
    reservations = zip(fields["reservations"], fields["reservation_problems"], strict=False)
    for name, detail in reservations:
        problems.append(_with_steps(Problem(RESERVED_ADDRESS_IN_USE, detail, name), RESERVED_ADDRESS_STEPS))
    request.app[FINDINGS].controller.replace(problems, CONTROLLER_TTL_S, fields["objects"])
    return as_json([*map(problem_document, problems)])


def _with_steps(problem: Problem, steps: tuple[str, ...]) -> Problem:
    """Moves the `steps` out of a finding's summary, if it ends with them."""
    summary = problem.summary.removesuffix(" ".join(("", *steps)))
    return problem if summary == problem.summary else replace(problem, summary=summary, steps=steps)
