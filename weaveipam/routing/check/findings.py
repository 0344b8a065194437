"""
Prepares the findings of this process for `weaveipam check`, so that they fit into packets and are readable.

A finding is a `Problem` that was passed to `PlainLog.update` or `update_all`. It lasts until it is cleared in
the same way. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from weaveipam.core.protocol.findings import FINDINGS_MAX, Problem
from weaveipam.core.protocol.reports import LoggedProblem

_VALUE_CHARACTERS_MAX = 120
_DETAIL_CHARACTERS_MAX = 1300
"""Enough for the longest remedy, which opens firewalld for an IPv6 pool."""


def findings_of(problems: Iterable[Problem]) -> list[Problem]:
    """Returns the problems sorted and shortened, and at most `FINDINGS_MAX` of each kind."""
    details: dict[str, dict[str, str]] = {}
    for problem in problems:
        details.setdefault(problem.kind, {})[_detail(problem)] = subject_of(problem)
    findings = []
    for kind, texts in sorted(details.items()):
        findings += [Problem(kind, *entry) for entry in sorted(texts.items())[:FINDINGS_MAX]]
        if (omitted := len(texts) - FINDINGS_MAX) > 0:
            more = f". The log of weaveipam routes has {omitted} more like this"
            findings[-1] = replace(findings[-1], detail=findings[-1].detail + more)
    return findings


def subject_of(problem: Problem) -> str:
    """Returns a problem's subject, which defaults to the address or the pool in its log line."""
    fields = _fields(problem)
    return problem.subject or str(fields.get("address") or fields.get("pool") or "")


def _fields(problem: Problem) -> Mapping[str, str | int]:
    return problem.fields if isinstance(problem, LoggedProblem) else {}


def _detail(problem: Problem) -> str:
    """Returns a problem's detail, preceded by the fields that identify what is affected."""
    affected = ", ".join(
        f"{name} {_truncate(str(value), _VALUE_CHARACTERS_MAX)}" for name, value in _fields(problem).items()
    )
    detail = _truncate(": ".join(filter(None, (affected, problem.detail))), _DETAIL_CHARACTERS_MAX)
    return detail.encode(errors="replace").decode()  # file and chain names can contain arbitrary bytes


def _truncate(text: str, limit: int) -> str:
    return text if len(text) <= limit else f"{text[:limit].rpartition(' ')[0] or text[:limit]} ..."
