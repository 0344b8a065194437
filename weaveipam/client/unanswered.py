"""Words for the entries of `unanswered` in the answers below `/v1/cluster`, for clients of the API."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any


def name_of(member: Mapping[str, Any]) -> str:
    """The name of a member; `NAME#INCARNATION` for an earlier identity, because its daemon may run."""
    return f"{member['name']}#{member['incarnation']}" if member.get("earlier") else str(member["name"])


def advice_for(unanswered: Sequence[Mapping[str, Any]]) -> str:
    """Advice about some members, as the end of a sentence. Daemons of earlier releases do not say it."""
    given = (str(member["advice"]) for member in unanswered if member.get("advice"))
    return next(given, "start it again, or remove it if it is gone for good")
