"""
Finds the pods on this node that are *isolated*, which means that a NetworkPolicy selects them.

`weaveipam routes` asks only on a node where the enforcer misses an IP family. The policies are watched from
the first request on, so other nodes cause no load on the API server.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from weaveipam.core.protocol.effects import Report
from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.daemon.kubernetes.pods import Pod
from weaveipam.kube.client import Client, Object
from weaveipam.kube.informer import Informer, Source
from weaveipam.kube.label_selectors import requirements_of
from weaveipam.kube.objects import only_identity
from weaveipam.kube.policies import POLICIES


class IsolatedPods:
    """Matches the cached pods of this node against the cluster's policies."""

    def __init__(self, client: Client, pods: PodCache, report: Callable[[Report], None]) -> None:
        self._pods = pods
        self._policies = Informer(
            client,
            Source(POLICIES, _keep_selector, may_lag=True),
            lambda error: report(Report.warning("policies-not-read", detail=str(error))),
        )
        self._is_needed = asyncio.Event()

    async def follow(self) -> None:
        """Waits for the first call of `addresses`, and then watches the policies until cancelled."""
        await self._is_needed.wait()
        await self._policies.run()

    def addresses(self) -> dict[str, list[str]] | None:
        """Returns the addresses of each isolated pod by `NAMESPACE/NAME`, or None while that is unknown."""
        self._is_needed.set()
        if not (self._policies.synced.is_set() and self._pods.is_synced):
            return None
        by_namespace: dict[str, list[Pod]] = {}
        for pod in self._pods.pods():
            if not (pod.host_network or pod.has_ended):
                by_namespace.setdefault(pod.namespace, []).append(pod)
        return {
            f"{namespace}/{pod.name}": list(pod.addresses)
            for (namespace, _), policy in self._policies.objects.items()
            for pod in by_namespace.get(namespace, ())
            if all(requirement.matches(pod.labels) for requirement in policy["requirements"])
        }


def _keep_selector(policy: Object) -> Object:
    selector = policy["spec"].get("podSelector") or {}
    return {**only_identity(policy), "requirements": tuple(requirements_of(selector))}
