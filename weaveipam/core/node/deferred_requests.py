"""
Defers the requests that could get a wrong response while this node is adopting inherited allocations.

When a member is removed, another member, the *heir*, inherits its durable allocations. The heir adopts a
large inheritance in slices, so its allocation table is incomplete for a while. Requests that cannot depend on
the inherited allocations, such as those for ordinary pods, are still served immediately.
"""

from __future__ import annotations

from weaveipam.core.decisions.adoption import Adoption
from weaveipam.core.protocol.keys import CNI
from weaveipam.core.protocol.requests import Query, Request
from weaveipam.core.protocol.requests.allocation import Allocate, Collect, GetAllocations, Lookup, Release
from weaveipam.core.protocol.requests.conflicts import GetCheck, GetConflicts
from weaveipam.core.protocol.requests.remote import GetReport
from weaveipam.core.protocol.requests.settings import NoteResume
from weaveipam.core.state.local_state import LocalState

_READS_ALLOCATIONS = (GetAllocations, Lookup, GetCheck, GetConflicts, GetReport)
"""The read-only requests whose response depends on the complete allocation table."""


class DeferredRequests:
    """The requests that are waiting for an `Adoption` to finish, in order of arrival."""

    def __init__(self, adoption: Adoption, local: LocalState) -> None:
        self._adoption = adoption
        self._local = local
        self._requests: dict[int, Request] = {}

    def __bool__(self) -> bool:
        return bool(self._requests)

    def defer(self, request_id: int, request: Request) -> bool:
        """Queues a request if it has to wait, and returns whether it was queued."""
        if not (self._adoption.is_pending or self._requests) or self._is_independent(request):
            return False
        self._requests[request_id] = request
        return True

    def cancel(self, request_id: int) -> None:
        """Forgets a request whose client has disconnected."""
        self._requests.pop(request_id, None)

    def take(self) -> dict[int, Request]:
        """Empties the queue, and returns its requests by request ID."""
        requests, self._requests = self._requests, {}
        return requests

    def _is_independent(self, request: Request) -> bool:
        """Returns whether a request is unaffected by inherited allocations, as an ordinary pod's is."""
        if isinstance(request, NoteResume):
            return True  # it must precede the next packet
        if isinstance(request, Query):
            return not isinstance(request, _READS_ALLOCATIONS)
        if not isinstance(request, Allocate | Release) or request.key is None:
            return False
        if request.key in self._adoption.keys or self._would_overtake(request.key):
            return False
        if any(self._local.grants.allocations()):
            # The decision may have voided the grant of these allocations, and they come back only after the
            # adoption.
            return False
        existing = self._local.allocations.get(request.network, request.key)
        if existing is not None and (existing.durable or existing.name):
            return False
        if isinstance(request, Release):
            return existing is not None or request.key.startswith(CNI)
        is_replicated = request.durable or request.sticky or request.cluster_wide or request.shared
        return not (is_replicated or request.dry_run or request.restoring)

    def _would_overtake(self, key: str) -> bool:
        """Returns whether a request for this key would overtake a deferred request that affects it."""
        for other in self._requests.values():
            if isinstance(other, Allocate | Release) and other.key == key:
                return True
            if isinstance(other, Collect) and key.startswith(other.prefix):
                return True
        return False
