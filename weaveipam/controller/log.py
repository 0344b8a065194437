"""The controller's log: events and failures. A lasting failure is repeated only now and then."""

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

REPEAT_S = 600.0
"""Seconds after which a lasting failure is repeated."""


class Log:
    """Writes the controller's log lines."""

    def __init__(self, report: Callable[[Report], None], clock: Callable[[], float] = time.monotonic) -> None:
        self._report = report
        self._clock = clock
        self._written_at = Recent(REPEAT_S)

    def found(self, event: Event, subject: str = "") -> None:
        """
        Writes a message for operators.

        Args:
            event: The message.
            subject: Kind and name of the object that it is about; empty for nodes.
        """
        level = Level.WARNING if event.is_warning else Level.INFO
        fields = (("reason", event.reason), ("detail", event.message))
        if subject:
            self._report(Report(level, "object", (("object", subject), *fields)))
        else:
            self._report(Report(level, "nodes", fields))

    def leads(self, *, leads: bool, holder: str) -> None:
        """Writes whether this controller is the leader, and which one is."""
        self._report(Report.info("leading" if leads else "not-leading", leader=holder))

    def api_failed(self, error: Exception) -> None:
        """Writes that the API server refused or did not answer."""
        if self._is_new(str(error)):
            self._report(Report.warning("api-server-failed", detail=str(error)))

    def daemon_failed(self, error: Exception) -> None:
        """Writes that the daemon on this host refused or did not answer."""
        if self._is_new(str(error)):
            self._report(Report.warning("daemon-failed", detail=str(error)))

    def manager_failed(self, group: str, error: Exception) -> None:
        """Writes that the address manager of a service group refused or did not answer."""
        if self._is_new(f"{group} {error}"):
            self._report(Report.warning("manager-failed", group=group, detail=str(error)))

    def failed(self, name: str, error: Exception) -> None:
        """Writes that a controller has failed: because of the API server, the daemon, or a mistake in it."""
        while isinstance(error, ExceptionGroup):
            error = error.exceptions[0]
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
            self._report(Report.error("controller-failed", part=name, detail=detail, place=place))

    def _is_new(self, message: str) -> bool:
        return self._written_at.add(message, self._clock())


class Recent:
    """Messages that were written lately, so that they are not repeated."""

    def __init__(self, lasts_s: float) -> None:
        """`lasts_s` is how many seconds a message counts as recent."""
        self._lasts_s = lasts_s
        self._added_at: OrderedDict[Hashable, float] = OrderedDict()

    def add(self, message: Hashable, now: float) -> bool:
        """Adds a message, and returns whether it is new. The time never goes back."""
        while self._added_at and now >= next(iter(self._added_at.values())) + self._lasts_s:
            self._added_at.popitem(last=False)
        if message in self._added_at:
            return False
        self._added_at[message] = now
        return True
