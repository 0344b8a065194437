"""Values that the daemon and its clients agree on, besides the types in `answers`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, TypeAlias

Document: TypeAlias = Mapping[str, Any]
"""A JSON object whose fields are not checked."""
MEMBERS_WAIT_S = 2.0
"""How long the daemon waits for other members to answer, if a request does not say."""
OUTAGE_S = 30.0
"""Seconds for which an address must be unannounced to be reported. A failover or restart takes less."""
ALL_POOLS = "0"
"""The position before all changes of pools."""


def is_outage(entry: Document) -> bool:
    """Whether no node announces the address of a Service, although an endpoint may be ready."""
    return entry["reason"] not in ("", "NoEndpoints")
