"""The application keys under which the routes find the `Sources` of the queries."""

from __future__ import annotations

from aiohttp import web

from weaveipam.core.protocol.requests import Ask
from weaveipam.daemon.check.findings import Findings
from weaveipam.daemon.kubernetes.services.driver import ElectionDriver
from weaveipam.daemon.kubernetes.workloads import WorkloadReader
from weaveipam.daemon.queries.sources import Sources
from weaveipam.daemon.reload import Reloader

FINDINGS = web.AppKey("findings", Findings)
RELOADER: web.AppKey[Reloader | None] = web.AppKey("reloader")
ELECTION: web.AppKey[ElectionDriver | None] = web.AppKey("election")
WORKLOADS: web.AppKey[WorkloadReader | None] = web.AppKey("workloads")


def sources_of(request: web.Request, ask: Ask) -> Sources:
    """Returns the components that can serve a request."""
    app = request.app
    return Sources(ask, app[FINDINGS], app[RELOADER], app.get(ELECTION), app.get(WORKLOADS))
