"""
Findings, which are the problems that `weaveipam check` reports. `finding_kinds` lists their kinds.

Some findings are *symptoms*: they report an unserved client without knowing why. For example,
`requests-refused` only says that a daemon is rejecting requests. A symptom lists its possible `causes`, and
is omitted if one of them is reported too.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple, Self, TypeVar

from weaveipam.core.protocol.field_flags import Sentence

CNI_NOT_FIRST = "cni-not-first"
NO_ANSWER, NOT_READY, POOL_FULL = "no-answer", "not-ready", "pool-full"
DISK_UNCONFIRMED = "disk-unconfirmed"
GOSSIP_UNENCRYPTED, KEY_MISSING = "gossip-unencrypted", "key-missing"
OWNER_AWAY, LEFT_OVER = "owner-away", "identity-left-over"
SILENT_KINDS = (OWNER_AWAY, LEFT_OVER)
"""The kinds that each daemon reports when other members do not respond."""
ABSENCE_KINDS = (*SILENT_KINDS, "no-quorum")
"""The kinds that the other members can report while a member restarts."""
STARTUP_KINDS = (NOT_READY, "routes-stopped")
"""The kinds that a member can report about itself while it restarts."""
REQUESTS_REFUSED = "requests-refused"
POD_REJECTION = "pod request rejected"
"""
The start of a CNI error that a pod's own manifest has caused.

The cluster scan sees only the text of the kubelet's events, and reports such a pod as `pod-rejected`.
"""
OBJECT_UNSERVED = "object-unserved"
RESERVED_ADDRESS_IN_USE = "reserved-address-in-use"
BGP_STATUS_UNKNOWN = "bgp-status-unknown"
SERVICE_UNANNOUNCED = "service-unannounced"
POLICY_RULES_MISSING = "policy-rules-missing"
SYMPTOMS = (REQUESTS_REFUSED, OBJECT_UNSERVED, SERVICE_UNANNOUNCED)
DETAIL_CHARACTERS_MAX = 1000
"""The maximum length of a symptom's detail text."""
FINDINGS_MAX = 5
"""The most findings of one kind that are listed individually. They must fit into packets, and be readable."""
CONCERNED_MAX = 200
"""The most names in each field of a finding that another process reports."""

_SENTENCE = re.compile(r"(?=\S)(?:`[^`]*`|.)+?(?:(?<=[^.][.?])(?=\s)|$)", re.MULTILINE)
"""Matches a sentence, which ends at a line break, or at `.` or `?` before a space and outside backticks."""


class Reference(NamedTuple):
    """Refers to the findings of a kind, or only to those with a particular subject."""

    kind: str
    subject: str = ""


@dataclass(frozen=True, slots=True)
class Problem:
    """
    A finding that needs attention. Every process creates its findings as `Problem(kind, detail)`.

    Two subclasses add optional fields: `ClusterProblem` lists the affected nodes, and
    `LoggedProblem` controls the log line of `weaveipam routes`.
    """

    kind: str
    """A stable kebab-case name."""
    detail: Sentence
    """What is wrong, followed by what to do."""
    subject: str = ""
    """What the finding is about, such as a pool, an address or an object. Empty if it needs no subject."""
    causes: tuple[Reference, ...] = ()
    """The findings that would explain this one."""
    advice: str | None = None
    """
    The end of `detail` that says what to do. By default, that is everything after the first sentence.

    Set it with `with_advice` if `detail` quotes a user's text, which must not be presented as advice.
    """
    pools: tuple[str, ...] = ()
    """The pools that the finding concerns, besides its `subject`. Views select findings by these fields."""
    services: tuple[str, ...] = ()
    """The Services that it concerns, each as `NAMESPACE/NAME`."""
    pods: tuple[str, ...] = ()
    """The pods that it concerns, each as `NAMESPACE/NAME`."""
    addresses: tuple[str, ...] = ()

    def with_advice(self, advice: str) -> Self:
        """
        Returns the finding with `advice` appended to its `detail`, all of which becomes the summary.

        Backticks mark commands in `advice`, so only the summary may quote a user's text.

        >>> Problem("pool-full", "Pool a is full").with_advice("Widen it.").detail
        'Pool a is full. Widen it.'
        """
        return replace(self, detail=f"{self.detail.removesuffix('.')}. {advice}", advice=advice)

    @property
    def summary(self) -> str:
        """The part of `detail` that says what is wrong."""
        if self.advice is None:
            return next(iter(_SENTENCE.findall(self.detail)), "")
        return self.detail.removesuffix(self.advice).rstrip()

    @property
    def steps(self) -> list[str]:
        """The rest of `detail`, with one explanation or step per entry."""
        return _SENTENCE.findall(self.detail)[1:] if self.advice is None else _SENTENCE.findall(self.advice)


_Finding = TypeVar("_Finding", bound=Problem)


def without_symptoms(problems: Sequence[_Finding], others: Iterable[Problem]) -> list[_Finding]:
    """Returns the `problems` for which `others` has no cause."""
    reported = {Reference(other.kind, subject) for other in others for subject in ("", other.subject)}
    return [problem for problem in problems if reported.isdisjoint(problem.causes)]


def one_line(text: str, characters_max: int) -> str:
    r"""
    Makes untrusted text safe to quote in a finding: printable, truncated, and without a full stop.

    >>> one_line("pool\tx is\nfull.", 20)
    'pool x is full'
    """
    printable = "".join(character if character.isprintable() else " " for character in text[:characters_max])
    return printable.rstrip(". ")
