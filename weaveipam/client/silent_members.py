"""
Formats messages about silent members.

A silent member is one that did not respond to a cluster-wide query. The responses under `/v1/cluster` list
these members in `unanswered`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from weaveipam.core.protocol.wording import SECONDS

if TYPE_CHECKING:  # slow to import, and CLI commands do not need it
    from weaveipam.client import responses
    from weaveipam.client.results import SilentMember

NAMED_MAX = 10
"""The maximum number of names that a message lists."""


def name_of(member: responses.SilentMember) -> str:
    """
    Returns a member's name for display.

    An earlier identity is shown as `NAME#INCARNATION`, because a daemon with the same name may be running.
    """
    return f"{member['name']}#{member['incarnation']}" if member.get("earlier") else member["name"]


def advice_for(unanswered: Sequence[responses.SilentMember]) -> str:
    """Returns the daemon's advice about unresponsive members, worded as the end of a sentence."""
    return _first_advice(member.get("advice", "") for member in unanswered)


def advice_about(unanswered: Sequence[SilentMember]) -> str:
    """Returns the same advice as `advice_for`, but takes `SilentMember` objects instead of raw JSON."""
    return _first_advice(member.advice for member in unanswered)


def _first_advice(advice: Iterable[str]) -> str:
    return next(filter(None, advice), "run weaveipam check on that node, which may be down or unreachable")


def names_of(unanswered: Sequence[responses.SilentMember]) -> str:
    """Formats a list of unresponsive members, each with its state in parentheses."""
    return short_names([f"{name_of(member)} ({state_of(member)})" for member in unanswered])


def state_of(member: responses.SilentMember) -> str:
    """Describes an unresponsive member: its state and for how long, or why it rejected the request."""
    since_s = member["seconds_in_state"]
    if member.get("closed"):
        return "being removed"
    if member.get("earlier"):
        return "an earlier identity"
    if since_s is None:
        return member["why"]
    # Zero means that the daemon has not seen the member since it started, so the duration is unknown.
    return f"{member['state']} for {short_time(since_s)}" if since_s else member["state"]


def short_names(names: Sequence[str]) -> str:
    """Joins the first `NAMED_MAX` names with commas, and appends the number of omitted names."""
    more = [f"{len(names) - NAMED_MAX} more"] if len(names) > NAMED_MAX else []
    return ", ".join([*names[:NAMED_MAX], *more])


def short_time(seconds: float) -> str:
    """Formats a duration such as `90s`, `15m` or `12d`, in the largest unit that gives at least 2."""
    unit = next((unit for unit in "dhm" if seconds >= 2 * SECONDS[unit]), "s")
    return f"{int(seconds // SECONDS[unit])}{unit}"
