"""Handles the daemon's requests to inspect this node's network. The work runs in each request's thread."""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import asdict
from functools import partial
from typing import Any

from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.reports import Report
from weaveipam.errors import REPORT_BUG
from weaveipam.routing.check.applied import AppliedRouting
from weaveipam.routing.check.findings import findings_of, subject_of
from weaveipam.routing.check.host_inspection import HostInspector
from weaveipam.routing.check.packet_loss import ProbeResult
from weaveipam.routing.check.path_inspection import PathInspector
from weaveipam.routing.check.request import Depth, Request, parse_request
from weaveipam.routing.check.transit import Sources
from weaveipam.routing.services.driver.loop import AnnouncerLoop
from weaveipam.system.log import PlainLog

_PROBE_FIELDS = ProbeResult._fields[: ProbeResult._fields.index("device")]
"""The fields of a probe result that are sent to the daemon."""


class NetworkInspector:
    """
    Passes each request to the inspectors of the host and of the paths, and responds with their findings.

    Args:
        config: The `[routes]` settings.
        log: Receives the findings, and also holds those that the rest of the process has reported.
        repair: Reconciles the routes and firewall rules once more, and waits for that.
        others: Returns additional findings about the host.
        announcer: Knows the Service addresses.
        sources: Supplies the source addresses of probes.
        read_drops: Returns how many packets the chain of each isolated pod has dropped.
    """

    def __init__(
        self,
        config: RoutesConfig,
        log: PlainLog,
        repair: Callable[[], None],
        others: Callable[[], Sequence[Problem]],
        announcer: AnnouncerLoop,
        sources: Sources,
        read_drops: Callable[[], Mapping[str, int]] = dict,
    ) -> None:
        self._config = config
        self._log = log
        self._repair = repair
        self._read_drops = read_drops
        self._log_lock = threading.Lock()
        self._host = HostInspector(config, announcer, others, partial(self._report, "host"))
        self._paths = PathInspector(config, sources, self._report)
        self.routed: AppliedRouting | None = None
        """The state to inspect, which the main loop sets after each reconciliation. None before the first."""

    def handle_request(self, document: Mapping[str, Any]) -> Mapping[str, object]:
        """Performs the inspection that a request specifies, and returns the network state."""
        request, addresses = parse_request(document), []
        if request.depth is Depth.HOST:
            self._repair()
        if (routed := self.routed) is not None:
            try:
                self._inspect(routed, request)
                addresses = self._paths.addresses(routed)
            except Exception as error:  # noqa: BLE001 - other programs' rules must not crash this process
                summary = f"cannot inspect the network: {error!r}."
                step = f"If this persists, {REPORT_BUG}"
                self._host.conclude([Problem("inspection-failed", summary, steps=(step,))])
        elif request.depth is Depth.PACKETS and self._config.pod_network:
            why = "weaveipam routes has not set the routes yet. If this persists, see its log."
            self._paths.skip(request.targets, why)
        findings = findings_of(
            problem for problem in self._log.problems() if is_relevant(problem, self._config.pools, routed)
        )
        return {
            "problems": [*map(asdict, findings)],
            # COMPAT(0.13.0, running): that release reads the next two entries instead.
            "findings": [(finding.kind, finding.detail) for finding in findings],
            "subjects": [finding.subject for finding in findings],
            "settings": self._settings(),
            "addresses": addresses,
            "drops": self._read_drops() if request.depth is Depth.DROPS else None,
            "failing": self._paths.failing(),
            "probes": [dict(zip(_PROBE_FIELDS, result, strict=False)) for result in self._paths.results],
        }

    def _inspect(self, routed: AppliedRouting, request: Request) -> None:
        match request.depth:
            case Depth.LAST:
                self._paths.monitor(routed, request.down)
                if self._host.is_due:
                    self._host.inspect(routed, is_thorough=False)
            case Depth.HOST:
                self._paths.recheck(routed, request.down)
                self._host.inspect(routed, is_thorough=True)
            case Depth.ADDRESSES:
                self._paths.prepare(routed)
            case Depth.PACKETS:
                self._paths.probe(routed, request.targets)

    def _report(self, group: str, entries: Sequence[Problem | Report]) -> None:
        with self._log_lock:
            self._log.update_all(group, {str(entry): entry for entry in entries})

    def _settings(self) -> list[tuple[str, str]]:
        """Returns the settings that must be equal on all nodes, limited to those that this node uses."""
        config = self._config
        settings: dict[str, object] = {"mode": config.mode}
        if self._host.has_tunnel:
            settings |= {"vni": config.vni, "port": config.port}
        return [(name, str(value)) for name, value in settings.items()]


def is_relevant(problem: Problem, pools: Collection[str], routed: AppliedRouting | None) -> bool:
    """
    Returns whether `weaveipam check` should show a logged problem.

    The only exception is that a configured pool does not exist, while `*` selects other pools that
    are routed. The default manifests list both `pods` and `*`, so that problem would appear in every cluster
    that has no pool named `pods`.
    """
    if problem.kind != "pool-not-routed" or "*" not in pools or not (routed and routed.prefixes):
        return True
    return subject_of(problem) not in routed.view.missing
