"""
Publishes the problems of NetworkAttachmentDefinitions (NADs) in a ConfigMap.

When a daemon rejects a pod's request, it reads the ConfigMap to explain the cause in its error message.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cni.nad import NadIpam
from weaveipam.controller.manager import Manager
from weaveipam.errors import WeaveipamError
from weaveipam.kube.client import CONFIG_MAPS
from weaveipam.kube.events import Event
from weaveipam.kube.nad_problems import EARLIER, NAME, NadProblem, encode_problems

_LABELS = {"app.kubernetes.io/name": "weaveipam-controller"}


class ProblemPublisher:
    """Maintains the ConfigMap that `weaveipam.kube.nad_problems` describes."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager

    async def publish(self, problems: Sequence[tuple[str, NadIpam, Event]], rangeless: Iterable[str]) -> bool:
        """
        Updates the published problems if they have changed, and recreates the ConfigMap if it was deleted.

        Args:
            problems: For each problem, the NAD as `NAMESPACE/NAME`, its `ipam` block and the warning.
            rangeless: The names of the CNI networks that specify no range or pool.

        Returns:
            Whether the ConfigMap is up to date. API errors are logged instead of raised.
        """
        client, namespace = self._manager.client, self._manager.namespace
        data = encode_problems(
            NadProblem(nad, ipam.fingerprint, event.reason, event.message) for nad, ipam, event in problems
        )
        try:
            stored = await client.ensure(CONFIG_MAPS, NAME, namespace, _LABELS)
            before = stored.get("data") or {}
            if EARLIER not in before:  # only an earlier release writes data without it
                data[EARLIER] = " ".join(sorted(set(rangeless))) if before else ""
            if not data.items() <= before.items():
                await client.patch(CONFIG_MAPS, NAME, {"data": data}, namespace)
        except WeaveipamError as error:
            self._manager.log.api_failed(error)
            return False
        return True
