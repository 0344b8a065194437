"""
Formats messages about silent members.

A silent member is one that did not respond to a cluster-wide query. The responses under `/v1/cluster` list
these members in `unanswered`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:  # slow to import, and CLI commands do not need it
    from weaveipam.client.results import SilentMember


def name_of(member: Mapping[str, Any]) -> str:
    """
    Returns a member's name for display.

    An earlier identity is shown as `NAME#INCARNATION`, because a daemon with the same name may be running.
    """
    return f"{member['name']}#{member['incarnation']}" if member.get("earlier") else str(member["name"])


def advice_for(unanswered: Sequence[Mapping[str, Any]]) -> str:
    """Returns the daemon's advice about unresponsive members, worded as the end of a sentence."""
    # COMPAT(0.1.0, stored): support bundles of that release have no `advice`.
    return _first_advice(str(member.get("advice") or "") for member in unanswered)


def advice_about(unanswered: Sequence[SilentMember]) -> str:
    """Returns the same advice as `advice_for`, but takes `SilentMember` objects instead of raw JSON."""
    return _first_advice(member.advice for member in unanswered)


def _first_advice(advice: Iterable[str]) -> str:
    return next(filter(None, advice), "run weaveipam check on that node, which may be down or unreachable")
