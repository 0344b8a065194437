"""
Symptoms: the findings of `weaveipam check` that report an unserved client without knowing the cause.

For example, `requests-refused` only says that a daemon is rejecting requests. If `pool-full` is reported for
the same pool, that finding explains the symptom, and the symptom is omitted. Findings cross the network as
just a kind and a detail text, so this module has to match them by their text.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:  # commands import this module, and start faster without loading the request types
    from weaveipam.core.protocol.requests.conflicts import Problem

REQUESTS_REFUSED = "requests-refused"
OBJECT_UNSERVED = "object-unserved"
SERVICE_UNANNOUNCED = "service-unannounced"
SYMPTOMS = (REQUESTS_REFUSED, OBJECT_UNSERVED, SERVICE_UNANNOUNCED)
DETAIL_CHARACTERS_MAX = 1000
"""The maximum length of a symptom's detail text."""
FINDINGS_MAX = 5
"""The most findings of one kind that are listed individually. They must fit into packets, and be readable."""
OVERSIZED = "Request a smaller block, or add a larger pool."
"""The last sentence of an `exhausted` refusal if the requested block would not even fit the empty pool."""

_FULL_POOL = re.compile(r"Pool (\S+) has no free IPv")
_QUOTED_NAD = re.compile(r"NetworkAttachmentDefinition \S+/[^\s:]+(?=: )")


def refusal_heading(place: str, reason: str) -> str:
    """Returns the beginning of a `requests-refused` finding, which is the same on every node."""
    return f"Requests for {place} are being refused ({reason})"


def heading_of(detail: str) -> str:
    """Extracts the `refusal_heading` from the detail of a finding."""
    return detail.partition("): ")[0] + ")"


def is_explained(kind: str, detail: str, others: Iterable[tuple[str, str]]) -> bool:
    """Returns whether a finding is a symptom of one of `others`, which are pairs of kind and detail."""
    return kind in SYMPTOMS and any(_explains(*other, kind, detail) for other in others)


def without_explained(problems: Iterable[Problem], others: Iterable[Problem]) -> list[Problem]:
    """Returns the `problems` that are not symptoms of any of `others`."""
    causes = [(other.kind, other.detail) for other in others]
    return [problem for problem in problems if not is_explained(problem.kind, problem.detail, causes)]


def _explains(cause_kind: str, cause: str, kind: str, detail: str) -> bool:
    """Returns whether the finding with `cause_kind` and the text `cause` explains a symptom."""
    if kind == REQUESTS_REFUSED:
        return _explains_refusals(cause_kind, cause, detail)
    if kind != SERVICE_UNANNOUNCED:
        return False
    if cause_kind == "address-not-announced":  # `weaveipam routes` quotes the same reason after the address
        return f": {cause.partition(': ')[2]}." in detail
    return cause_kind == "routes-stopped" and "weaveipam routes " in detail


def _explains_refusals(cause_kind: str, cause: str, detail: str) -> bool:
    """Returns whether a finding explains the `requests-refused` symptom with the text `detail`."""
    if cause_kind == "not-ready":
        return heading_of(detail).endswith("(not-ready)")
    if cause_kind == "owner-away":
        return heading_of(detail).endswith("(not-owner)")
    if cause_kind == "pool-full" and (pool := _FULL_POOL.search(cause)):
        # The symptom must mention the full pool, possibly in a list such as "pools a, b are".
        return bool(re.search(rf"\bpools? (\S+, )*{re.escape(pool[1])}(, \S+)* (is|are|has|have) ", detail))
    if cause_kind == OBJECT_UNSERVED and (nad := _QUOTED_NAD.search(detail)):
        return cause.startswith(f"{nad[0]} ")
    return False


def one_line(text: str, characters_max: int) -> str:
    r"""
    Makes untrusted text safe to quote in a finding: printable, truncated, and without a full stop.

    >>> one_line("pool\tx is\nfull.", 20)
    'pool x is full'
    """
    printable = "".join(character if character.isprintable() else " " for character in text[:characters_max])
    return printable.rstrip(". ")
