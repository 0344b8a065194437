"""
Constants and helpers that the daemon's HTTP API shares with its clients.

The response types themselves are in `responses`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, TypeAlias

Document: TypeAlias = Mapping[str, Any]
"""A JSON object whose fields are not type-checked."""
MEMBERS_WAIT_S = 2.0
"""Seconds that the daemon waits for responses from other members, unless the request specifies `wait`."""
OUTAGE_S = 30.0
"""
Seconds for which a Service address must stay unannounced before this is reported as an outage.

A failover or a restart takes less time.
"""
SUBJECT_KINDS = ("pool", "service", "pod", "node", "address", "claim", "container", "key")
"""The kinds of things that `/v1/cluster/describe` describes."""
KIND_SPELLINGS = {
    **{spelling: kind for kind in SUBJECT_KINDS for spelling in (kind, f"{kind}s")},
    "svc": "service",
    "po": "pod",
    "no": "node",
    "member": "node",
    "weavepool": "pool",
    "ip": "address",
}
"""The `SUBJECT_KINDS`, by the words that users of kubectl try."""
ALL_POOLS = "0"
"""The initial position in the feed of pool changes. Pass it as `after` to get every pool."""


def is_outage(entry: Document) -> bool:
    """
    Returns whether a Service address is unannounced because of a fault.

    `entry` is a `responses.Announcement`. A Service without ready endpoints does not count as a fault.
    """
    return entry["reason"] not in ("", "NoEndpoints")
