"""Shows findings to operators as events, which `kubectl describe` prints."""

from __future__ import annotations

import time

from weaveipam.controller.log import Diary, Recent
from weaveipam.controller.nodes.removal import Finding
from weaveipam.errors import ConfigError
from weaveipam.kube.client import DAEMON_SETS, ApiError, Client, Kind, Object
from weaveipam.kube.events import REPEAT_S, Event, write_event

SUBJECT = "weaveipam"
"""The DaemonSet to which events about nodes are attached."""


class Announcer:
    """
    Writes events for one controller. Repeated findings count up the same event.

    Args:
        client: Connected to the API server.
        namespace: Of the DaemonSet.
        reporter: The name of this controller.
        diary: Writes the log, which has all findings even if the API server fails.
    """

    def __init__(self, client: Client, namespace: str, reporter: str, diary: Diary) -> None:
        self._client = client
        self._namespace = namespace
        self._reporter = reporter
        self._diary = diary
        self._written = Recent(REPEAT_S)

    async def tell(self, finding: Finding) -> None:
        """Writes an event of the DaemonSet and a log line, unless the finding was written lately."""
        if not self._written.add(finding, time.monotonic()):
            return
        self._diary.found(finding)
        try:
            subject = await self._client.get(DAEMON_SETS, SUBJECT, self._namespace)
            await self._write(DAEMON_SETS, subject, finding)
        except (ApiError, ConfigError) as error:
            self._diary.api_failed(error)

    async def tell_about(self, kind: Kind, subject: Object, finding: Finding) -> None:
        """As `tell`, but writes an event of the given object."""
        about = subject["metadata"]
        if not self._written.add((about["uid"], finding), time.monotonic()):
            return
        self._diary.found(finding, f"{kind.name} {about['name']}")
        try:
            await self._write(kind, subject, finding)
        except (ApiError, ConfigError) as error:
            self._diary.api_failed(error)

    async def _write(self, kind: Kind, subject: Object, finding: Finding) -> None:
        event = Event(*finding, component="weaveipam-controller", host=self._reporter)
        await write_event(self._client, kind, subject["metadata"], event)
