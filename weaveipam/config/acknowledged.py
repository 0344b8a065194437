"""The option `acknowledged_findings`, with which operators silence warnings about intended settings."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from difflib import get_close_matches

from weaveipam.core.protocol.finding_kinds import KINDS

_COMPARISONS = ("different-", "not-probed")
"""The prefixes of the kinds that result from comparing the reports of all nodes."""


def parse_acknowledged(texts: Iterable[str]) -> tuple[str, ...]:
    """Returns entries of the form `KIND` or `KIND:SUBJECT`. Raises ValueError for an unsuitable kind."""
    entries = []
    for text in texts:
        name, _, subject = text.partition(":")
        name, subject = name.strip().lower(), subject.strip()
        if name not in KINDS:
            hint = "".join(f". Did you mean {match}?" for match in get_close_matches(name, KINDS, 1))
            raise ValueError(f"{name!r} is not a kind of finding{hint}")
        if KINDS[name].severity == "critical":
            raise ValueError(f"{name} is critical, and only warnings can be acknowledged")
        if KINDS[name].area == "cluster" or name.startswith(_COMPARISONS):
            raise ValueError(f"{name} is about the daemons themselves, so it cannot be acknowledged")
        entries.append(f"{name}:{subject}" if subject else name)
    return tuple(entries)


def is_acknowledged(entries: Collection[str], kind: str, subject: str) -> bool:
    """Returns whether the result of `parse_acknowledged` covers a finding."""
    return kind in entries or f"{kind}:{subject}" in entries
