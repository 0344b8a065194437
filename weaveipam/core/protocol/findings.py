"""
Findings, which are the problems that `weaveipam check` reports. `finding_kinds` lists their kinds.

Some findings are *symptoms*: they report an unserved client without knowing why. For example,
`requests-refused` only says that a daemon is rejecting requests. A symptom lists its possible `causes`, and
is omitted if one of them is reported too.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, TypeVar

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


class Reference(NamedTuple):
    """Refers to the findings of a kind, or only to those with a particular subject."""

    kind: str
    subject: str = ""


@dataclass(frozen=True, slots=True)
class Problem:
    """
    A finding that needs attention. Every process creates it as `Problem(kind, summary, steps=...)`.

    Two subclasses add optional fields: `ClusterProblem` lists the affected nodes, and
    `LoggedProblem` controls the log line of `weaveipam routes`.
    """

    kind: str
    """A stable kebab-case name."""
    summary: str
    """The problem itself. Only this part may quote a user's text, because steps are shown as advice."""
    subject: str = ""
    """What the finding is about, such as a pool, an address or an object. Empty if it needs no subject."""
    causes: tuple[Reference, ...] = ()
    """The findings that would explain this one."""
    steps: tuple[str, ...] = ()
    """Explanations and remedies, which views list one by one. Backticks mark commands."""
    pools: tuple[str, ...] = ()
    """The pools that the finding concerns, even its `subject`. Views select findings by these fields."""
    services: tuple[str, ...] = ()
    """The Services that it concerns, each as `NAMESPACE/NAME`."""
    pods: tuple[str, ...] = ()
    """The pods that it concerns, each as `NAMESPACE/NAME`."""
    addresses: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        """Ends each part with a full stop, except for the last, which can end with a command."""
        *parts, last = self.summary, *self.steps
        summary, *steps = *(it if it.endswith((".", "?")) else f"{it}." for it in parts), last
        object.__setattr__(self, "summary", summary)
        object.__setattr__(self, "steps", tuple(steps))

    @property
    def detail(self) -> str:
        """
        The summary and the steps as one text.

        >>> Problem("pool-full", "Pool a is full", steps=("Widen it",)).detail
        'Pool a is full. Widen it'
        """
        return " ".join((self.summary, *self.steps))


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
