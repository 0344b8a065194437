"""
The collector of findings, from which `weaveipam check`, the web UI and the metrics all read.

    local sources ──> complete() ──> node, which adds its own ──┬──> check(), for_metrics()
                                                                └──> other members, for `check --all`
    Kubernetes ─────> scan(), scan_for_metrics()

Acknowledged findings are dropped everywhere. Symptoms are dropped only for people, because the alerts must
not depend on whether a cause is known.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from typing import TypeVar

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.config.acknowledged import is_acknowledged
from weaveipam.core.protocol.findings import (
    ABSENCE_KINDS,
    NO_ANSWER,
    OWNER_AWAY,
    SILENT_KINDS,
    SYMPTOMS,
    Problem,
    without_symptoms,
)
from weaveipam.core.protocol.requests import Ask, Response
from weaveipam.core.protocol.requests.conflicts import Check, GetCheck
from weaveipam.core.protocol.requests.network import NodeNetwork
from weaveipam.daemon.check.cluster import ClusterChecks
from weaveipam.daemon.check.network import inspect_local_host
from weaveipam.daemon.check.refusals import RefusalTracker
from weaveipam.system.tasks import record_failure

P = TypeVar("P", bound=Problem)


class ProcessReport:
    """The latest findings of another process. They expire, because that process may have stopped or moved."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._problems: tuple[Problem, ...] = ()
        self._objects = 0
        self._expires_at = 0.0

    def replace(self, problems: Iterable[Problem], ttl_s: float, objects: int = 0) -> None:
        """Replaces the findings, and the number of objects that they cover."""
        self._problems = tuple(problems)
        self._objects = objects
        self._expires_at = self._clock() + ttl_s

    def problems(self) -> tuple[Problem, ...]:
        """Returns the findings, or none once the report has expired."""
        return self._problems if self._clock() < self._expires_at else ()

    def count(self) -> int:
        """Returns the number of objects, or 0 once the report has expired."""
        return self._objects if self.problems() else 0


class Findings:
    """The findings of one daemon. `acknowledged` returns the option `acknowledged_findings`."""

    def __init__(
        self,
        sources: Iterable[Callable[[], Iterable[Problem]]] = (),
        cluster: ClusterChecks | None = None,
        acknowledged: Callable[[], Collection[str]] = tuple,
    ) -> None:
        self.cluster = cluster or ClusterChecks()
        self.netbox = ProcessReport()
        self.controller = ProcessReport()
        self.refusals = RefusalTracker()
        self._sources = (*sources, self.netbox.problems, self.controller.problems, self.refusals.problems)
        self._acknowledged = acknowledged

    def complete(self, network: NodeNetwork) -> NodeNetwork:
        """Adds the findings of the local sources to those of the routes process."""
        known = {(it.kind, it.subject) for it in network.findings}
        others = (
            it for source in self._sources for it in _read(source) if (it.kind, it.subject) not in known
        )
        return replace(network, findings=self.unacknowledged((*network.findings, *others)))

    async def scan(self) -> Sequence[ClusterProblem]:
        """Scans Kubernetes, and returns the findings to show."""
        return self.select(await self.cluster.scan(cached=False))

    def select(self, scanned: Iterable[ClusterProblem]) -> Sequence[ClusterProblem]:
        """Returns the findings of a scan, without acknowledged ones and the symptoms of others."""
        problems = self.unacknowledged(scanned)
        return without_symptoms(problems, problems)

    async def check(self, ask: Ask) -> Response:
        """Inspects this node and Kubernetes again, and returns all problems as a `Check`."""
        _, scanned = await asyncio.gather(inspect_local_host(ask), self.scan())
        if not isinstance(response := await ask(GetCheck()), Check):
            return response
        own = response.problems
        if any(it.kind == NO_ANSWER for it in scanned):
            # The scan knows more about unreachable members, but scripts expect the node's kind.
            kind = next((it.kind for it in own if it.kind in SILENT_KINDS), OWNER_AWAY)
            scanned = [replace(it, kind=kind) if it.kind == NO_ANSWER else it for it in scanned]
            own = tuple(it for it in own if it.kind not in SILENT_KINDS)
        elif any(it.kind in ABSENCE_KINDS for it in own) and await self.cluster.find_restarting(()):
            # The scan would have reported any unreachable member that is not restarting.
            own = tuple(it for it in own if it.kind not in ABSENCE_KINDS)
        return Check((*without_symptoms(scanned, own), *own))

    async def for_metrics(self, ask: Ask) -> Sequence[Problem]:
        """Returns this node's known findings, except the kinds that have metrics of their own."""
        response = await ask(GetCheck(for_metrics=True))
        problems = response.problems if isinstance(response, Check) else ()
        return [it for it in problems if it.kind not in SYMPTOMS]

    def scan_for_metrics(self) -> Sequence[Problem] | None:
        """Returns the known findings about Kubernetes, or None if this daemon does not export them."""
        problems = self.cluster.scan_for_metrics()
        return None if problems is None else self.unacknowledged(problems)

    def unacknowledged(self, problems: Iterable[P]) -> tuple[P, ...]:
        """Returns the problems that the option `acknowledged_findings` does not hide."""
        return tuple(it for it in problems if not is_acknowledged(self._acknowledged(), it.kind, it.subject))


def _read(source: Callable[[], Iterable[Problem]]) -> list[Problem]:
    """Returns the findings of a source, or none if it fails."""
    try:
        return [*source()]
    except Exception as error:  # noqa: BLE001 - the other sources must still be heard
        record_failure("findings", error)
        return []
