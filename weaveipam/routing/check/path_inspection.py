"""
Watches the paths to the other nodes' pods, and keeps the results of the latest probes.

The monitor runs a cheap round periodically. If a node keeps failing, or an operator asks, the daemon requests
probes that find the cause. Their findings stay until the path works again, or the node is down.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Collection, Sequence

from weaveipam.client.routes_client import RoutesClient
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.check.applied import AppliedRouting
from weaveipam.routing.check.packet_loss import ProbeResult, diagnose_losses
from weaveipam.routing.check.path_monitor import REFUSED, PathMonitor
from weaveipam.routing.check.probe import Prober
from weaveipam.routing.check.request import Target
from weaveipam.routing.check.transit import Sources

_DELIVERY_S = 20.0
"""Seconds for which periodic rounds keep new probe results, so that the client who asked receives them."""


class PathInspector:
    """
    Monitors and probes the paths to other nodes. Any thread may call its methods.

    Args:
        config: The `[routes]` settings.
        sources: Supplies the source addresses of probes.
        report: Replaces the findings of a group.
    """

    def __init__(
        self,
        config: RoutesConfig,
        sources: Sources,
        report: Callable[[str, Sequence[Problem | Report]], None],
    ) -> None:
        self._config = config
        self._report = report
        self._prober = Prober(RoutesClient(config.socket), sources)
        self._monitor = PathMonitor(sources)
        self._lock = threading.Lock()
        self._probed_at = -math.inf
        self.results: Sequence[ProbeResult] = ()
        """The results of the latest probes that are still of interest."""

    def failing(self) -> list[str]:
        """Returns the nodes whose paths keep failing."""
        return [*self._monitor.lasting()]

    def addresses(self, routed: AppliedRouting) -> list[str]:
        """Returns the pool addresses at which other nodes can probe this one."""
        return [*map(str, self._prober.addresses(routed.prefixes).values())]

    def prepare(self, routed: AppliedRouting) -> None:
        """Makes sure that this node has `addresses`."""
        self._prober.prepare(routed.view, routed.prefixes)

    def probe(self, routed: AppliedRouting, targets: Sequence[Target]) -> None:
        """Probes the paths to some nodes, and reports the causes of their losses."""
        results = self._prober.probe(routed.view, routed.prefixes, routed.mtu, targets, self.failing())
        cut_off = {target.node for target in targets if target.is_silent}.intersection(self.failing())
        with self._lock:
            self._probed_at = time.monotonic()
            self._set_results([result._replace(is_cut_off=result.node in cut_off) for result in results])

    def skip(self, targets: Sequence[Target], why: str) -> None:
        """Records that some nodes could not be probed."""
        self.results = [ProbeResult(target.node, 4, skipped=why) for target in targets]

    def monitor(self, routed: AppliedRouting, down: Collection[str]) -> None:
        """Runs a periodic round of the monitor. `down` are the nodes whose losses need no explanation."""
        with self._lock:
            self._run_round(routed)
            if time.monotonic() >= self._probed_at + _DELIVERY_S:
                self._forget_resolved(down)

    def recheck(self, routed: AppliedRouting, down: Collection[str]) -> None:
        """Runs a round if the last probes had losses, so that an operator sees no outdated finding."""
        if any(result.full_us is None for result in self.results):
            with self._lock:
                self._run_round(routed)
                self._forget_resolved(down)

    def _run_round(self, routed: AppliedRouting) -> None:
        reports: list[Problem | Report] = []
        try:
            if self._config.monitor_paths:
                self._monitor.run_round(routed.view, routed.prefixes, routed.mtu)
                reports += [REFUSED] if self._monitor.is_refused else []
        except OSError as error:
            why = f"{error.strerror}. The process needs NET_RAW, and the address family AF_PACKET"
            reports.append(Report.warning("paths-not-monitored", why=why))
        self._report("monitor", reports)

    def _forget_resolved(self, down: Collection[str]) -> None:
        failing = self._monitor.failing.keys() - set(down)
        self._set_results([result for result in self.results if result.node in failing])

    def _set_results(self, results: Sequence[ProbeResult]) -> None:
        self.results = results
        self._report("probes", list(diagnose_losses(results, self._config.port, self._monitor.passing)))
