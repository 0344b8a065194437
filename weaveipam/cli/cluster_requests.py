"""
Sends cluster-wide requests, and describes the members that did not respond to them.

For a request under `/v1/cluster`, the daemon queries the other members. Its response lists the members that
did not reply in the `unanswered` field.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from weaveipam.cli.common import SECONDS, ask, ask_with_consensus, note
from weaveipam.client.silent_members import name_of
from weaveipam.client.sync_transport import query_of
from weaveipam.core.protocol.values import DEFAULT_NETWORK

NAMED_MAX = 10
"""The maximum number of names that a message lists."""


def ask_cluster(method: str, path: str, **parameters: str | None) -> Any:
    """
    Sends a request under `/v1/cluster`, and returns the response. Raises the same errors as `ask`.

    If some members did not respond, prints a warning with their names on standard error.
    """
    document = ask(method, path + query_of(**parameters))
    if document["unanswered"]:
        silent = names_of(document["unanswered"])
        note(f"the result may be incomplete: no response from {silent}")
    return document


def require_current_pools(timeout_s: float) -> None:
    """Makes sure that the daemon knows the cluster's latest pools. Raises the same errors as `ask`."""
    # Any request that needs consensus brings the daemon up to date. The default network always exists, so
    # creating it changes nothing.
    ask_with_consensus("POST", "/v1/networks", timeout_s, {"name": DEFAULT_NETWORK})


def names_of(unanswered: Sequence[Mapping[str, Any]]) -> str:
    """Formats a list of unresponsive members, each with its state in parentheses."""
    return short_names([f"{name_of(member)} ({state_of(member)})" for member in unanswered])


def state_of(member: Mapping[str, Any]) -> str:
    """Describes an unresponsive member: its state and for how long, or why it rejected the request."""
    since_s = member["seconds_in_state"]
    if member.get("closed"):
        return "being removed"
    if member.get("earlier"):
        return "an earlier identity"
    if since_s is None:
        return str(member["why"])
    # Zero means that the daemon has not seen the member since it started, so the duration is unknown.
    return f"{member['state']} for {short_time(since_s)}" if since_s else str(member["state"])


def short_names(names: Sequence[str]) -> str:
    """Joins the first `NAMED_MAX` names with commas, and appends the number of omitted names."""
    more = [f"{len(names) - NAMED_MAX} more"] if len(names) > NAMED_MAX else []
    return ", ".join([*names[:NAMED_MAX], *more])


def short_time(seconds: float) -> str:
    """Formats a duration such as `90s`, `15m` or `12d`, in the largest unit that gives at least 2."""
    unit = next((unit for unit in "dhm" if seconds >= 2 * SECONDS[unit]), "s")
    return f"{int(seconds // SECONDS[unit])}{unit}"
