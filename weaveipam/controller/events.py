"""Records the controller's Kubernetes events, which `kubectl describe` shows."""

from __future__ import annotations

from weaveipam.controller.log import Log, Recent
from weaveipam.errors import ConfigError
from weaveipam.kube.client import DAEMON_SETS, ApiError, Client, Kind, Object
from weaveipam.kube.events import REPEAT_S, Event, write_event
from weaveipam.system.clock import Clock

SUBJECT = "weaveipam"
"""The name of the DaemonSet to which events about nodes are attached."""


class EventRecorder:
    """
    Writes Kubernetes events. Repeating an event updates its timestamp and count.

    Args:
        client: The API server client.
        namespace: The namespace of the DaemonSet.
        reporter: The identity of this controller process.
        log: Also receives every event, so that none is lost if the API server fails.
        clock: Determines when an event may be repeated.
    """

    def __init__(self, client: Client, namespace: str, reporter: str, log: Log, clock: Clock) -> None:
        self._client = client
        self._namespace = namespace
        self._reporter = reporter
        self._log = log
        self._clock = clock
        self._written = Recent(REPEAT_S)

    async def record_for_nodes(self, event: Event) -> None:
        """Logs an event about nodes and attaches it to the DaemonSet, unless it was recorded recently."""
        if not self._written.add(event, self._clock.now()):
            return
        self._log.event(event)
        try:
            subject = await self._client.get(DAEMON_SETS, SUBJECT, self._namespace)
            await self._write(DAEMON_SETS, subject, event)
        except (ApiError, ConfigError) as error:
            self._log.api_failed(error)

    async def record(self, kind: Kind, subject: Object, event: Event) -> None:
        """Logs an event and attaches it to the given object, unless it was recorded recently."""
        metadata = subject["metadata"]
        if not self._written.add((metadata["uid"], event), self._clock.now()):
            return
        self._log.event(event, f"{kind.name} {metadata['name']}")
        try:
            await self._write(kind, subject, event)
        except (ApiError, ConfigError) as error:
            self._log.api_failed(error)

    async def _write(self, kind: Kind, subject: Object, event: Event) -> None:
        await write_event(
            self._client,
            kind,
            subject["metadata"],
            event,
            component="weaveipam-controller",
            host=self._reporter,
        )
