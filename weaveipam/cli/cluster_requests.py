"""Requests below `/v1/cluster`, and the words for members that do not answer them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from weaveipam.cli.common import SECONDS, ask, ask_members, note
from weaveipam.client.silent_members import name_of
from weaveipam.client.sync_transport import query_of
from weaveipam.core.protocol.values import DEFAULT_NETWORK

NAMED_MAX = 10
"""Most members that a sentence names."""


def ask_cluster(method: str, path: str, **parameters: str | None) -> Any:
    """
    The daemon's answer to a request below `/v1/cluster`. Raises as `ask` does.

    Names the members that did not answer on standard error.
    """
    document = ask(method, path + query_of(**parameters))
    if document["unanswered"]:
        silent = names_of(document["unanswered"])
        note(f"the result may be incomplete: no response from {silent}")
    return document


def require_current_pools(timeout_s: float) -> None:
    """Lets a quorum confirm that the daemon has missed no change of pools. Raises as `ask` does."""
    ask_members("POST", "/v1/networks", timeout_s, {"name": DEFAULT_NETWORK})  # it always exists


def names_of(unanswered: Sequence[Mapping[str, Any]]) -> str:
    """The names of members that did not answer, with their state or the reason."""
    return short_names([f"{name_of(member)} ({state_of(member)})" for member in unanswered])


def state_of(member: Mapping[str, Any]) -> str:
    """The state of a member that did not answer, and since when, or why it could not."""
    since_s = member["seconds_in_state"]
    if member.get("closed"):
        return "being removed"
    if member.get("earlier"):
        return "an earlier identity"
    if since_s is None:
        return str(member["why"])
    # 0: this daemon was started later, and has never seen it.
    return f"{member['state']} for {short_time(since_s)}" if since_s else str(member["state"])


def short_names(names: Sequence[str]) -> str:
    """Lists the first names, and counts the others."""
    more = [f"{len(names) - NAMED_MAX} more"] if len(names) > NAMED_MAX else []
    return ", ".join([*names[:NAMED_MAX], *more])


def short_time(seconds: float) -> str:
    """A time in its largest unit, such as `90s`, `15m`, `7h` or `12d`, rounded down."""
    unit = next((unit for unit in "dhm" if seconds >= 2 * SECONDS[unit]), "s")
    return f"{int(seconds // SECONDS[unit])}{unit}"
