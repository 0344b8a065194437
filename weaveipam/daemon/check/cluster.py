"""The checks of the whole cluster. Only the daemon that a client queries runs them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Collection, Sequence
from typing import TypeAlias

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.requests.allocation import GetAllocations
from weaveipam.core.protocol.requests.remote import MemberResponses

ReadAllocations: TypeAlias = Callable[[GetAllocations], AsyncIterator[MemberResponses]]
"""A function that yields the matching allocations of the whole cluster, page by page."""


class ClusterChecks:
    """The checks that need Kubernetes. This class finds nothing, and `kubernetes/check` overrides it."""

    async def scan(self, *, cached: bool) -> Sequence[ClusterProblem]:  # noqa: ARG002 - for the subclass
        """Returns the findings within seconds. With `cached`, a recent result is sufficient."""
        return ()

    async def scan_for(self, _services: Collection[str], /) -> Sequence[ClusterProblem]:
        """Returns the current findings, except those about other Services than the given ones."""
        return ()

    def scan_for_metrics(self) -> Sequence[ClusterProblem] | None:
        """Returns the findings of an earlier scan, or None if this daemon does not export them."""
        return None

    async def audit(self, _read: ReadAllocations, /) -> Sequence[ClusterProblem]:
        """Compares all allocations with the addresses that Kubernetes reports, which is expensive."""
        return ()

    async def find_restarting(self, _suspects: Collection[str], /) -> Collection[str]:
        """
        Returns the members whose pod is being replaced or whose Node is being deleted.

        It considers the members whose state has changed within a grace period, and the given ones.
        """
        return ()

    async def read_configured_pools(self) -> Collection[str] | None:
        """Returns the names of the pools in the daemons' ConfigMap, or None if they are unknown."""
        return None
