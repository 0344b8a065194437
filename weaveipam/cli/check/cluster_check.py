"""Reads the problems in a response from `/v1/cluster/check` or `/v1/cluster/probe`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from weaveipam.cli.common import ask
from weaveipam.client import api
from weaveipam.client.cluster_problems import ClusterProblem, combine
from weaveipam.core.protocol.findings import NO_ANSWER, SILENT_KINDS

if TYPE_CHECKING:
    from weaveipam.client import responses


def problems_in(check: responses.ClusterCheck) -> list[ClusterProblem]:
    """Returns the problems of the whole cluster. Raises the same errors as `ask`."""
    if "problems" in check:
        return [*map(ClusterProblem.of, check["problems"])]
    # COMPAT(0.5.0, stored): that release's daemons and support bundles do not combine the members' reports.
    tables = [pool["definition"] for pool in ask(api.POOLS)]
    for_services = {
        table["name"]
        for table in tables
        if table.get("services") or table.get("labels", {}).get("weaveipam.io/managed-by") == "services"
    }
    name, pools = ask(api.STATUS)["name"], ask(api.usage())["pools"]
    return combine(check, name, pools, for_services)


def with_silent_reports(
    problems: Sequence[ClusterProblem], check: responses.ClusterCheck
) -> list[ClusterProblem]:
    """
    Returns `problems` plus one entry for each of the `SILENT_KINDS` that members have reported.

    The daemon replaces these reports with a single `no-answer` problem, which suits the table. The JSON
    output needs the original kinds as well, because scripts look for them.
    """
    extended = list(problems)
    summary = next((problem for problem in problems if problem.kind == NO_ANSWER), None)
    for kind in SILENT_KINDS:
        reporters = tuple(
            member["name"]
            for member in check["members"]
            if any(problem["kind"] == kind for problem in member["problems"])
        )
        if reporters and summary and all(problem.kind != kind for problem in problems):
            extended.append(replace(summary, kind=kind, nodes=reporters))
    return extended
