"""Defines the URL parameters of the HTTP API. `operations` assigns them to routes."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import datetime

from ring.address import Family
from weaveipam.client.documents import MEMBERS_WAIT_S, SUBJECT_KINDS
from weaveipam.core.protocol.values import NAME_CHARACTERS_MAX
from weaveipam.daemon.http.fields import Field, Fields, flag, line, seconds, text

WAIT_S = 8.0
"""The default `wait` in seconds for allocations, decisions and long polls."""
WAIT_S_MAX = 86_400
POLL_S_MAX = 3600
"""The maximum `wait` of a long poll in seconds, so that a client eventually notices a broken connection."""
_LOST_PLUS = re.compile(r"(?<=:\d\d)([.,]\d+)? (?=\d\d(:?\d\d)?$)")
"""Matches the sign of a UTC offset such as `+01:00` after URL decoding has turned it into a space."""


def _parse_family(query: Fields, name: str) -> Family:
    if query.get(name) not in {"4", "6"}:
        query.reject_value(name, "4 or 6")
    return Family(int(query.get(name)))


def _parse_kind(query: Fields, name: str) -> str:
    if query.get(name) not in SUBJECT_KINDS:
        query.reject_value(name, f"one of {', '.join(SUBJECT_KINDS)}")
    return query.text(name)


def _parse_event_id(query: Fields, name: str) -> int:
    digits = query.text(name)
    if not (digits.isascii() and digits.isdigit() and len(digits) <= len(str(2**63))):
        query.reject(name, f"expected the number in `last` of an earlier response, not {digits!r}")
    return int(digits)


def _parse_limit(query: Fields, name: str) -> int:
    if not re.fullmatch("[1-9][0-9]{0,8}", query.text(name)):
        query.reject_value(name, "a number from 1 to 999999999")
    return int(query.text(name))


def _parse_time(query: Fields, name: str) -> int:
    written = _LOST_PLUS.sub("+", query.text(name).upper())
    with suppress(ValueError):
        if (moment := datetime.fromisoformat(written)).tzinfo is not None:
            return max(0, int(moment.timestamp()))
    return query.reject(name, f"expected a time such as 2026-12-22T14:03:00Z, not {query.get(name)!r}")


def _parse_names(query: Fields, name: str) -> tuple[str, ...]:
    return tuple(
        sorted({query.check_text(name, part, NAME_CHARACTERS_MAX) for part in query.text(name).split(",")})
    )


WAIT_FOR_ADDRESSES = seconds(
    "Seconds to wait for addresses from other daemons, or for the cluster to form.", WAIT_S, WAIT_S_MAX
)
WAIT_FOR_DECISION = seconds(
    "Seconds to wait for the members to agree. After a timeout, nothing is changed.", WAIT_S, WAIT_S_MAX
)
WAIT_FOR_MEMBERS = seconds("Seconds to wait for the members to respond.", MEMBERS_WAIT_S, WAIT_S_MAX)
WAIT_FOR_POD = seconds("Seconds to wait for a kubelet to report the address.", 0.0, POLL_S_MAX)
WAIT_FOR_CHANGE = seconds("With `after`: seconds to wait for a change.", WAIT_S, POLL_S_MAX)
LOCAL = flag("Whether to query only this daemon.")
DRAIN = flag(
    "Whether to stop allocating the addresses that the pool loses, and wait until they are free."
    " Otherwise the change is rejected while any of them is in use."
)
FREE_ADDRESSES = flag(
    "Whether the change may free excluded or reserved addresses, or a gateway. Otherwise it is rejected,"
    " unless a `PATCH` resets that setting with `null`."
)
POSITION = line("`last` from the previous response.")
VERSION = text("`version` from the previous response. The request waits until it changes.")
SINCE_VERSION = text(
    "`version` from an earlier response. Asks for only the addresses that have changed since."
)
EVENT_ID = Field(
    "`last` from the previous response. Returns the events since then, even after a daemon restart.",
    {"type": "integer", "minimum": 0},
    _parse_event_id,
    default=0,
)
LIMIT = Field(
    "Return at most this many entries.",
    {"type": "integer", "minimum": 1, "maximum": 999_999_999},
    _parse_limit,
)
TIME = Field("A time.", {"type": "string", "format": "date-time"}, _parse_time)
FAMILY = Field("Return only this IP family.", {"type": "integer", "enum": [*map(int, Family)]}, _parse_family)
KIND = Field(
    "What the name refers to. Default: anything.", {"type": "string", "enum": [*SUBJECT_KINDS]}, _parse_kind
)
POOL_NAMES = Field(
    "Comma-separated pool names. Default: all pools that can be routed.",
    {"type": "string", "minLength": 1},
    _parse_names,
    default=(),
)
NAMESPACES = Field("Comma-separated Kubernetes namespaces.", {"type": "string", "minLength": 1}, _parse_names)
