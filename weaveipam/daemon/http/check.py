"""The route `/v1/check`, and the routes through which other processes on the node report their findings."""

from __future__ import annotations

from dataclasses import replace
from itertools import chain, repeat

from aiohttp import web

from weaveipam.client.cluster_problems import problem_document
from weaveipam.config.file_formats import parse_body
from weaveipam.core.protocol.findings import OBJECT_UNSERVED, RESERVED_ADDRESS_IN_USE, Problem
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
    problems = [*map(_parse_finding, fields["findings"])]
    problems += [Problem(kind, detail) for kind, detail in fields["problems"]]  # COMPAT(0.13.0, running)
    report = request.app[FINDINGS].netbox
    report.replace((replace(it, kind=f"netbox-{it.kind}") for it in problems), fields["ttl"])
    return as_json([*map(problem_document, report.problems())])


async def _report_unserved(request: web.Request, _query: Fields) -> web.Response:
    fields = schema.CONTROLLER_REPORT.fields(parse_body(await request.read()))
    problems = [*map(_parse_finding, fields["findings"]), *_parse_controller_texts(fields)]
    request.app[FINDINGS].controller.replace(problems, CONTROLLER_TTL_S, fields["objects"])
    return as_json([*map(problem_document, problems)])


def _parse_finding(fields: Fields) -> Problem:
    return Problem(**{name: fields[name] for name in fields.form})


def _parse_controller_texts(fields: Fields) -> list[Problem]:
    """COMPAT(0.13.0, running): returns the findings of that release's controller, which have no steps."""
    subjects = chain(fields["subjects"], repeat(""))
    problems = [Problem(OBJECT_UNSERVED, detail, next(subjects)) for detail in fields["problems"]]
    for index, concerned in enumerate(fields["concerned"][: len(problems)]):
        problems[index] = replace(problems[index], pools=concerned["pools"], services=concerned["services"])
    reservations = zip(fields["reservations"], fields["reservation_problems"], strict=False)
    return problems + [Problem(RESERVED_ADDRESS_IN_USE, detail, name) for name, detail in reservations]
