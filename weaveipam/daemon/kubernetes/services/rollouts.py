"""
Keeps the BGP route of a `Local` Service on a node with a terminating pod, until another route has arrived.

FRR takes longer to advertise a route than to withdraw one, so a simultaneous change on two nodes would leave
the router without any. kube-proxy sends a node's traffic to its terminating pods while they still serve.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import NamedTuple

from weaveipam.daemon.kubernetes.services.model import AnnouncedService

OVERLAP_S = 8.0
"""Seconds after a node's first pod has become ready, during which its route may not have arrived yet."""


class _Seen(NamedTuple):
    """The latest endpoints of a Service."""

    ready_at: dict[str, float]
    """Since when each node has had a ready endpoint."""
    nodes: Collection[str]
    """The nodes that advertise the Service."""


class Rollouts:
    """Remembers where the endpoints of the `Local` Services in `bgp` mode were."""

    def __init__(self, overlap_s: float = OVERLAP_S) -> None:
        self._overlap_s = overlap_s
        self._seen: dict[str, _Seen] = {}

    def extend(
        self, service: AnnouncedService, ready: Collection[str], serving: Collection[str], now: float
    ) -> tuple[AnnouncedService, float]:
        """
        Adds the nodes that must keep their routes to a Service's endpoints.

        None is added once any ready node has an established route, so that scaling down is not delayed.

        Args:
            service: The Service, with the endpoints that kube-proxy prefers.
            ready: The nodes that have a ready endpoint.
            serving: The nodes that have an endpoint that serves, even if it is terminating.
            now: The current time.

        Returns:
            The Service, and the time at which to call again, which may be infinite.
        """
        before = self._seen.pop(service.name, None)
        if not service.is_local or any(entry.mode != "bgp" for entry in service.addresses):
            return service, math.inf
        # The first endpoints are old, unless the Service is new, and then it has no route to keep.
        ready_at = {node: before.ready_at.get(node, now) if before else -math.inf for node in ready}
        until = min(ready_at.values(), default=-math.inf) + self._overlap_s
        kept = {*before.nodes}.intersection(serving).difference(ready) if before and now < until else ()
        if kept:
            service = service._replace(endpoints=sorted({*service.endpoints, *kept}))
        self._seen[service.name] = _Seen(ready_at, service.endpoints)
        return service, until if kept else math.inf

    def forget(self, service: str) -> None:
        """Forgets a Service that is no longer announced."""
        self._seen.pop(service, None)
