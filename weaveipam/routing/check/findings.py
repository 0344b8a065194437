"""
Turns logged problems that affect this node's pods or Services into findings for `weaveipam check`.

To add a finding, report a warning or an error with `PlainLog.update` or `update_all`, and clear it the same
way once its cause is gone. The event name becomes the kind of the finding, and the `why` field should contain
the cause and the command that fixes it. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from weaveipam.core.protocol.findings import FINDINGS_MAX, Problem
from weaveipam.core.protocol.reports import Level, Report

HARMLESS = frozenset(
    {
        "flows-not-reset",
        "daemon-away",
        "routes-waiting",
        "paths-not-monitored",
        "neighbours-not-told",
        "connections-not-passed",
        "cni-not-installed",
    }
)
"""Events whose warnings do not indicate an outage. They become findings only if they are logged as errors."""
_VALUE_CHARACTERS_MAX = 120
_DETAIL_CHARACTERS_MAX = 1300
"""Enough for the longest remedy, which opens firewalld for an IPv6 pool."""


def findings_of(standing: Iterable[Report]) -> list[Problem]:
    """Returns the sorted findings for `standing`, the reports of problems that are still unresolved."""
    details: dict[str, dict[str, str]] = {}
    for report in standing:
        if report.level >= (Level.ERROR if report.event in HARMLESS else Level.WARNING):
            fields = dict(report.fields)
            subject = str(fields.get("address") or fields.get("pool") or "")
            details.setdefault(report.event, {})[_detail(report)] = subject
    findings = []
    for kind, texts in sorted(details.items()):
        findings += [Problem(kind, *entry) for entry in sorted(texts.items())[:FINDINGS_MAX]]
        if (omitted := len(texts) - FINDINGS_MAX) > 0:
            more = f". The log of weaveipam routes has {omitted} more like this"
            findings[-1] = replace(findings[-1], detail=findings[-1].detail + more)
    return findings


def _detail(report: Report) -> str:
    """Returns a report's `why` field, preceded by its other fields, which identify what is affected."""
    fields = {name: str(value) for name, value in report.fields}
    why = fields.pop("why", "")
    subject = ", ".join(f"{name} {_truncate(value, _VALUE_CHARACTERS_MAX)}" for name, value in fields.items())
    detail = _truncate(": ".join(filter(None, (subject, why))), _DETAIL_CHARACTERS_MAX)
    return detail.encode(errors="replace").decode()  # file and chain names can contain arbitrary bytes


def _truncate(text: str, limit: int) -> str:
    return text if len(text) <= limit else f"{text[:limit].rpartition(' ')[0] or text[:limit]} ..."
