"""Writes the controller's log of events and failures, and suppresses repeated failure messages."""

from __future__ import annotations

import time
import traceback
from collections import OrderedDict
from collections.abc import Callable, Hashable

from weaveipam.client.errors import DaemonError
from weaveipam.core.protocol.effects import Level, Report
from weaveipam.errors import ConfigError
from weaveipam.integrations.nephio.errors import PlanError
from weaveipam.kube.client import ApiError
from weaveipam.kube.events import Event
from weaveipam.system.tasks import root_cause, trace_of

REPEAT_S = 600.0
"""Seconds before the same failure or event is logged again."""


class Log:
    """Writes the controller's log lines."""

    def __init__(self, report: Callable[[Report], None], clock: Callable[[], float] = time.monotonic) -> None:
        self._report = report
        self._clock = clock
        self._recent = Recent(REPEAT_S)

    def event(self, event: Event, subject: str = "") -> None:
        """
        Logs an event for operators.

        Args:
            event: The event.
            subject: The kind and name of the object that the event is about. Empty for an event about nodes.
        """
        level = Level.WARNING if event.is_warning else Level.INFO
        fields = (("reason", event.reason), ("detail", event.message))
        if subject:
            self._report(Report(level, "object", (("object", subject), *fields)))
        else:
            self._report(Report(level, "nodes", fields))

    def leads(self, *, leads: bool, holder: str) -> None:
        """Logs whether this controller is the leader, and who holds the Lease."""
        self._report(Report.info("leading" if leads else "not-leading", leader=holder))

    def api_failed(self, error: Exception) -> None:
        """Logs that the API server rejected a request or did not respond."""
        if self._is_new(str(error)):
            self._report(Report.warning("api-server-failed", detail=str(error)))

    def daemon_failed(self, error: Exception) -> None:
        """Logs that the local daemon rejected a request or did not respond."""
        if self._is_new(str(error)):
            self._report(Report.warning("daemon-failed", detail=str(error)))

    def external_ipam_failed(self, group: str, error: Exception) -> None:
        """Logs that the external IPAM of a ServiceGroup rejected a request or did not respond."""
        if self._is_new(f"{group} {error}"):
            self._report(Report.warning("manager-failed", group=group, detail=str(error)))

    def failed(self, name: str, error: BaseException) -> None:
        """Logs a controller's failure as an API server error, a daemon error, or otherwise a bug."""
        error = root_cause(error)
        if isinstance(error, ApiError | ConfigError):
            self.api_failed(error)
            return
        if isinstance(error, DaemonError | PlanError):
            self.daemon_failed(error)
            return
        frames = traceback.extract_tb(error.__traceback__)
        place = f"{frames[-1].filename}:{frames[-1].lineno}" if frames else ""
        detail = f"{type(error).__name__}: {error}"
        if self._is_new(f"{name} {detail}"):
            self._report(
                Report.error(
                    "controller-failed", part=name, detail=detail, place=place, trace=trace_of(error)
                )
            )

    def _is_new(self, message: str) -> bool:
        return self._recent.add(message, self._clock())


class Recent:
    """The set of recently written messages, used to suppress repetitions."""

    def __init__(self, lasts_s: float) -> None:
        """Creates an empty set in which each message stays for `lasts_s` seconds."""
        self._lasts_s = lasts_s
        self._added_at: OrderedDict[Hashable, float] = OrderedDict()

    def add(self, message: Hashable, now: float) -> bool:
        """Adds a message and returns whether it is new. `now` must never decrease."""
        while self._added_at and now >= next(iter(self._added_at.values())) + self._lasts_s:
            self._added_at.popitem(last=False)
        if message in self._added_at:
            return False
        self._added_at[message] = now
        return True
