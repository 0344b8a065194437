"""
Defines which API operations named tokens and the web UI may use.

The Unix socket and the daemon's main token are unrestricted. Every other client has a `Scope`: it may read,
and it may allocate and release only in the pools that its token lists. The sets below are allowlists, so a
new operation is forbidden to those clients until it is added here.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import NamedTuple

from weaveipam.errors import WeaveipamError

READ_OPERATIONS = frozenset(
    {
        "audit_cluster",
        "check",
        "check_cluster",
        "describe",
        "follow_allocations",
        "follow_pools",
        "follow_routes",
        "get_announcements",
        "get_configuration",
        "get_decisions",
        "get_departure",
        "get_health",
        "get_history",
        "get_metrics",
        "get_openapi",
        "get_readiness",
        "get_routes",
        "get_status",
        "list_allocations",
        "list_cluster_allocations",
        "list_cluster_pools",
        "list_conflicts",
        "list_events",
        "list_keys",
        "list_members",
        "list_networks",
        "list_pools",
        "list_runs",
        "look_up",
        "look_up_in_cluster",
    }
)
"""The read-only operations, which all tokens and the web UI may use."""
ALLOCATION_OPERATIONS = frozenset(
    {
        "allocate",
        "release",
        "release_address",
        "release_address_at_member",
        "release_anywhere",
        "release_at_member",
    }
)
"""The operations for tokens that have pools. `pool_guard` restricts their requests to those pools."""


class ForbiddenError(WeaveipamError):
    """The request is outside the scope of its token."""


class Scope(NamedTuple):
    """A token's permissions: it may read everything, and may allocate and release in `pools`."""

    pools: tuple[str, ...] = ()

    def require(self, operation: str) -> None:
        """Raises ForbiddenError unless this scope allows the operation."""
        is_open = operation in READ_OPERATIONS or (self.pools and operation in ALLOCATION_OPERATIONS)
        if not is_open:
            raise self.refusal(f"the operation {operation} is not allowed")

    def refusal(self, what: str) -> ForbiddenError:
        """Returns a ForbiddenError whose message starts with `what` and then describes this scope."""
        more = f", and allocate in {', '.join(self.pools)}" if self.pools else ""
        return ForbiddenError(f"{what}. This token may only read{more}. Use another one, or the unix socket")


SCOPE: ContextVar[Scope | None] = ContextVar("scope")
"""The scope of the current request, or None if the request is unrestricted."""
