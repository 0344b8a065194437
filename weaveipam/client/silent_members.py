"""Words for the entries of `unanswered` in the answers below `/v1/cluster`, for clients of the API."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:  # slow to import, and commands do not need it
    from weaveipam.client.results import SilentMember


def name_of(member: Mapping[str, Any]) -> str:
    """The name of a member; `NAME#INCARNATION` for an earlier identity, because its daemon may run."""
    return f"{member['name']}#{member['incarnation']}" if member.get("earlier") else str(member["name"])


def advice_for(unanswered: Sequence[Mapping[str, Any]]) -> str:
    """Returns the daemon's advice about unresponsive members, worded as the end of a sentence."""
    # COMPAT(0.1.0, stored): support bundles of that release have no `advice`.
    return _first(str(member.get("advice") or "") for member in unanswered)


def advice_about(unanswered: Sequence[SilentMember]) -> str:
    """As `advice_for`, for members in results."""
    return _first(member.advice for member in unanswered)


def _first(advice: Iterable[str]) -> str:
    return next(filter(None, advice), "run weaveipam check on that node, which may be down or unreachable")
