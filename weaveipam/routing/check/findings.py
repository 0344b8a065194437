"""
The problems that cut off pods or Services on this node. `weaveipam check` shows them. Without I/O.

To add one, report a warning or an error with `PlainLog.update` or `update_all`, and end it there when its
cause ends. The event is the kind of the finding. The field `why` has the cause and the command that helps.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from weaveipam.core.protocol.reports import Level, Report

HARMLESS = frozenset(
    {"daemon-away", "routes-waiting", "neighbours-not-told", "connections-not-passed", "cni-not-installed"}
)
"""Warnings that mean no outage. As errors, they are findings."""
OF_A_KIND_MAX = 5
"""Most findings of one kind. They travel in packets, and people read them."""
_VALUE_CHARACTERS_MAX = 120
_DETAIL_CHARACTERS_MAX = 900


class Finding(NamedTuple):
    """A problem of this node's network."""

    kind: str
    """The name of the event."""
    detail: str
    """The cause, and what to do."""


def findings_of(standing: Iterable[Report]) -> list[Finding]:
    """The findings among the reports whose problems go on, sorted."""
    details: dict[str, set[str]] = {}
    for report in standing:
        if report.level >= (Level.ERROR if report.event in HARMLESS else Level.WARNING):
            details.setdefault(report.event, set()).add(_detail(report))
    findings = []
    for kind, some in sorted(details.items()):
        shown = sorted(some)[:OF_A_KIND_MAX]
        if len(some) > len(shown):
            shown[-1] += f". The log of weaveipam routes has {len(some) - len(shown)} more like this"
        findings += [Finding(kind, detail) for detail in shown]
    return findings


def _detail(report: Report) -> str:
    """The field `why`, after the fields that say what it is about."""
    fields = {name: str(value) for name, value in report.fields}
    why = fields.pop("why", "")
    about = ", ".join(f"{name} {_cut(value, _VALUE_CHARACTERS_MAX)}" for name, value in fields.items())
    detail = _cut(": ".join(filter(None, (about, why))), _DETAIL_CHARACTERS_MAX)
    return detail.encode(errors="replace").decode()  # names of files and chains may have any bytes


def _cut(text: str, most: int) -> str:
    return text if len(text) <= most else f"{text[:most].rpartition(' ')[0] or text[:most]} ..."
