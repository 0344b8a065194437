"""
Prepares the findings of this process for `weaveipam check`, so that they fit into packets and are readable.

A finding is a `Problem` that was passed to `PlainLog.update` or `update_all`. It lasts until it is cleared in
the same way. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from weaveipam.core.protocol.findings import CONCERNED_MAX, FINDINGS_MAX, Problem
from weaveipam.core.protocol.reports import LoggedProblem

_VALUE_CHARACTERS_MAX = 120
_TEXT_CHARACTERS_MAX = 1300
"""Enough for the longest remedy, which opens firewalld for an IPv6 pool."""


def findings_of(problems: Iterable[Problem]) -> list[Problem]:
    """Returns the problems sorted and shortened, and at most `FINDINGS_MAX` of each kind."""
    by_kind: dict[str, dict[str, Problem]] = {}
    for finding in map(_prepare, problems):
        by_kind.setdefault(finding.kind, {})[finding.detail] = finding
    findings = []
    for _, by_detail in sorted(by_kind.items()):
        findings += [by_detail[detail] for detail in sorted(by_detail)[:FINDINGS_MAX]]
        if (omitted := len(by_detail) - FINDINGS_MAX) > 0:
            more = f"The log of weaveipam routes has {omitted} more like this"
            findings[-1] = replace(findings[-1], steps=(*findings[-1].steps, more))
    return findings


def subject_of(problem: Problem) -> str:
    """Returns a problem's subject, which defaults to the address or the pool in its log line."""
    fields = _fields(problem)
    return problem.subject or str(fields.get("address") or fields.get("pool") or "")


def _fields(problem: Problem) -> Mapping[str, str | int]:
    return problem.fields if isinstance(problem, LoggedProblem) else {}


def _prepare(problem: Problem) -> Problem:
    """Returns a shortened problem, whose summary starts with the log fields that say what is affected."""
    affected = ", ".join(
        f"{name} {_truncate(str(value), _VALUE_CHARACTERS_MAX)}" for name, value in _fields(problem).items()
    )
    summary, *steps = (
        _truncate(text, _TEXT_CHARACTERS_MAX).encode(errors="replace").decode()  # names can have any bytes
        for text in (": ".join(filter(None, (affected, problem.summary))), *problem.steps)
    )
    fields = {name: (str(value),) for name, value in _fields(problem).items()}
    return Problem(
        problem.kind,
        summary,
        subject_of(problem),
        steps=tuple(steps),
        pools=problem.pools or fields.get("pool", ()),
        services=problem.services[:CONCERNED_MAX],
        pods=problem.pods,
        addresses=problem.addresses or fields.get("address", ()),
    )


def _truncate(text: str, limit: int) -> str:
    return text if len(text) <= limit else f"{text[:limit].rpartition(' ')[0] or text[:limit]} ..."
