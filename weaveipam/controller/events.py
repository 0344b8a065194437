"""Writes the controller's events, which `kubectl describe` prints."""

from __future__ import annotations

from weaveipam.controller.log import Log, Recent
from weaveipam.errors import ConfigError
from weaveipam.kube.client import DAEMON_SETS, ApiError, Client, Kind, Object
from weaveipam.kube.events import REPEAT_S, Event, write_event
from weaveipam.system.clock import Clock

SUBJECT = "weaveipam"
"""The DaemonSet to which events about nodes are attached."""


class EventRecorder:
    """
    Writes events for one controller. A repeated event gets a new time and count.

    Args:
        client: Connected to the API server.
        namespace: Of the DaemonSet.
        reporter: The name of this controller.
        log: Writes the log, which has all events even if the API server fails.
        clock: Decides when an event is written again.
    """

    def __init__(self, client: Client, namespace: str, reporter: str, log: Log, clock: Clock) -> None:
        self._client = client
        self._namespace = namespace
        self._reporter = reporter
        self._log = log
        self._clock = clock
        self._written = Recent(REPEAT_S)

    async def record_for_nodes(self, event: Event) -> None:
        """Writes an event of the DaemonSet and a log line, unless the event was written lately."""
        if not self._written.add(event, self._clock.now()):
            return
        self._log.found(event)
        try:
            subject = await self._client.get(DAEMON_SETS, SUBJECT, self._namespace)
            await self._write(DAEMON_SETS, subject, event)
        except (ApiError, ConfigError) as error:
            self._log.api_failed(error)

    async def record(self, kind: Kind, subject: Object, event: Event) -> None:
        """As `record_for_nodes`, but writes an event of the given object."""
        about = subject["metadata"]
        if not self._written.add((about["uid"], event), self._clock.now()):
            return
        self._log.found(event, f"{kind.name} {about['name']}")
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
