"""
Helpers for `GET /v1/cluster/history`.

They parse addresses in the formats that appear in log files, and explain why a result is incomplete or empty.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress

from ring.address import Family, format_address, parse_address
from weaveipam.client import responses
from weaveipam.core.protocol.requests.history import GetHistory, History
from weaveipam.core.protocol.requests.remote import MemberResponses
from weaveipam.core.protocol.requests.status import MemberList
from weaveipam.core.protocol.values import MemberState, Pool
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.documents import time_text

_PORT = r"(?:[:.#/]\d{1,5})?"
_LOG_FORMATS = tuple(
    re.compile(f"{pattern}[:,;]?", re.IGNORECASE)
    for pattern in (
        rf"\[?(?:::ffff:)?(\d+\.\d+\.\d+\.\d+)\]?{_PORT}",
        rf"\[([\da-f:.]+)(?:%[\w.-]+)?\]{_PORT}",
        # Without brackets, a colon cannot introduce a port.
        r"([\da-f:]+)(?:%[\w-]+)?(?:[.#/]\d{1,5})?",
    )
)
_IPV4_MAPPED = 0xFFFF


def parse_logged_address(text: str) -> tuple[Family, int] | None:
    """
    Extracts the IP address from text in a log file's format, or returns None if there is none.

    The address may have a port, a prefix length, brackets or the prefix `::ffff:`.

    >>> format_address(*parse_logged_address("[::ffff:10.32.0.9]:443"))
    '10.32.0.9'
    """
    candidates = [text, *(match[1] for pattern in _LOG_FORMATS if (match := pattern.fullmatch(text)))]
    for candidate in candidates:
        with suppress(ValueError):
            family, address = parse_address(candidate)
            if family is Family.V6 and address >> Family.V4.bits == _IPV4_MAPPED:
                return Family.V4, address % Family.V4.size
            return family, address
    return None


def find_gaps(
    query: GetHistory, replies: MemberResponses, members: MemberList | None
) -> list[responses.HistoryGap]:
    """
    Returns the gaps in the history of the queried period, with the reason for each.

    `members` is None if only this daemon was queried.
    """
    start_by_node = {
        reply.peer.name: reply.response.since
        for reply in replies.responses
        if isinstance(reply.response, History)
    }
    departed = set(_departed(members, query.start)) - start_by_node.keys() if members else set()
    left = {member.peer.name for member in replies.silent if member.state is MemberState.LEFT}
    asked = {reply.peer.name for reply in replies.responses} | {member.peer.name for member in replies.silent}
    unanswered = asked - start_by_node.keys() - left
    incomplete = {name: start for name, start in start_by_node.items() if start > query.start}
    gaps: list[responses.HistoryGap] = []
    if unanswered:
        detail = f"The history of {listed(sorted(unanswered))} is missing, because there was no response."
        gaps.append({"reason": "unanswered", "nodes": sorted(unanswered), "until": None, "detail": detail})
    if gone := sorted(departed - unanswered):
        detail = (
            f"The history of {listed(gone)} is missing, because a node's history is lost when it leaves the "
            "cluster."
        )
        gaps.append({"reason": "departed", "nodes": gone, "until": None, "detail": detail})
    if incomplete:
        until = time_text(max(incomplete.values()))
        detail = f"The history of {listed(sorted(incomplete))} is complete only from {until}."
        gaps.append({"reason": "not-recorded", "nodes": sorted(incomplete), "until": until, "detail": detail})
    return gaps


def _departed(members: MemberList, start: int) -> Iterator[str]:
    """Returns the names of departed and removed nodes, except those known to have left before `start`."""
    now = time.time()
    left_at = {
        member.peer: now - member.seconds_in_state
        for member in members.members
        if member.state is MemberState.LEFT
    }
    peers = {*left_at, *(removal.peer for removal in members.removed)}
    return (peer.name for peer in peers if left_at.get(peer, start) >= start)


def why_empty(query: GetHistory, pools: Sequence[Pool], *, has_gaps: bool) -> str:
    """Returns a sentence that explains why a query has found no entries."""
    if query.start > time.time():
        return f"{time_text(query.start)} is in the future. Check the date and the time zone."
    if query.address is None:
        subject = f"a key, pod, Service or container named {query.user}"
    else:
        (family, address), subject = query.address, format_address(*query.address)
        if not any(pool.range_with(family, address) for pool in pools):
            return f"Nothing was found, and {subject} is in none of the current pools."
    if has_gaps:
        return f"Nothing was found for {subject} in the available history."
    return f"Nothing was found for {subject}, and the history of that time is complete."
