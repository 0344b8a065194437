"""
Handles the daemon's requests to inspect this node's network, sent by `weaveipam.daemon.check.network`.

Each request has a `depth`, which specifies how much work to do:

- `last`: run a round of the path monitor, and inspect the host only if a periodic inspection is due. The
  response lists the nodes that keep `failing`, and the next request says which of them are `down`.
- `host`: reconcile the routes and firewall rules, and then inspect the host.
- `addresses`: make sure that this node has pool addresses that other nodes can probe.
- `packets`: send probes to the request's `targets`.
"""

from __future__ import annotations

import math
import random
import threading
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from weaveipam.client.routes_client import RoutesClient
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.reports import Report
from weaveipam.errors import REPORT_BUG
from weaveipam.routing.check.cilium import cilium_findings
from weaveipam.routing.check.diagnosis import Duplicate, diagnose, packets
from weaveipam.routing.check.duplicates import find_duplicates
from weaveipam.routing.check.facts import read_facts
from weaveipam.routing.check.findings import findings_of, subject_of
from weaveipam.routing.check.firewalls import Nftables, read_drops
from weaveipam.routing.check.forward_watch import ForwardWatch
from weaveipam.routing.check.kube_proxy import FlushWatch, kube_proxy_findings, pod_prefixes
from weaveipam.routing.check.local_policy import local_policy_findings
from weaveipam.routing.check.packet_loss import ProbeResult, diagnose_losses
from weaveipam.routing.check.path_monitor import REFUSED, PathMonitor
from weaveipam.routing.check.policy_marks import mark_findings
from weaveipam.routing.check.probe import Prober
from weaveipam.routing.check.transit import Sources
from weaveipam.routing.check.unanswered import unanswered_findings
from weaveipam.routing.model import Prefix, View
from weaveipam.routing.pods.owners import member_addresses
from weaveipam.routing.services.driver.loop import AnnouncerLoop
from weaveipam.system.log import PlainLog

INSPECT_S = 60.0
"""Seconds between periodic inspections of the host."""
REINSPECT_S = 15.0
"""Seconds between periodic inspections while the host has findings."""
SAMPLE_S, SAMPLE_PER_NODE_S = 600.0, 2.0
"""Seconds between requests for other nodes' Service addresses. Large clusters limit these broadcasts."""
_DELIVERY_S = 20.0
"""Seconds for which periodic rounds keep new probe results, so that the client who asked receives them."""
_PROBE_FIELDS = ProbeResult._fields[: ProbeResult._fields.index("device")]
"""The fields of a probe result that are sent to the daemon."""


class AppliedRouting(NamedTuple):
    """The routing view, routed prefixes and pod MTU that the main loop has last applied to the kernel."""

    view: View
    prefixes: Sequence[Prefix]
    mtu: int
    gossip_ports: Collection[int] = ()


class HostInspector:
    """
    Inspects the host and sends probes. The work runs in the thread that handles each request.

    Args:
        config: The `[routes]` settings.
        log: Receives the findings, and also holds those that the rest of the process has reported.
        repair: Reconciles the routes and firewall rules once more, and waits for that.
        others: Returns additional findings about the host.
        announcer: Knows the Service addresses.
        sources: Supplies the source addresses of probes.
    """

    def __init__(
        self,
        config: RoutesConfig,
        log: PlainLog,
        repair: Callable[[], None],
        others: Callable[[], Sequence[Problem]],
        announcer: AnnouncerLoop,
        sources: Sources,
    ) -> None:
        self._config = config
        self._log = log
        self._repair = repair
        self._others = others
        self._announcer = announcer
        self._nftables = Nftables()
        self._forwarding = ForwardWatch()
        self._flushes = FlushWatch()
        self._client = RoutesClient(config.socket)
        self._prober = Prober(self._client, sources)
        self._monitor = PathMonitor(sources)
        self._paths_lock = threading.Lock()
        self._host_lock = threading.Lock()
        self._log_lock = threading.Lock()
        self._next_inspection_at = -math.inf
        self._has_tunnel = False
        self._duplicates: Sequence[Duplicate] = ()
        self._unanswered: Sequence[Problem] = ()
        self._sampled_at = time.monotonic() - random.uniform(0, SAMPLE_S / 2)
        self._results: Sequence[ProbeResult] = ()
        self._probed_at = -math.inf
        self.routed: AppliedRouting | None = None
        """The state to inspect, which the main loop sets after each reconciliation. None before the first."""

    def handle_request(self, request: Any) -> Mapping[str, object]:
        """Performs the inspection that the request's `depth` specifies, and returns the network state."""
        depth, addresses = request["depth"], []
        if depth == "host":
            self._repair()
        if (routed := self.routed) is not None:
            try:
                self._inspect(routed, request)
                addresses = [str(address) for address in self._prober.addresses(routed.prefixes).values()]
            except Exception as error:  # noqa: BLE001 - other programs' rules must not crash this process
                why = f"cannot inspect the network: {error!r}. If this persists, {REPORT_BUG}"
                self._report("host", [Problem("inspection-failed", why)])
                self._next_inspection_at = time.monotonic() + REINSPECT_S
        elif depth == "packets" and self._config.pod_network:
            why = "weaveipam routes has not set the routes yet. If this persists, see its log."
            self._results = [ProbeResult(target["node"], 4, skipped=why) for target in request["targets"]]
        findings = findings_of(
            problem for problem in self._log.problems() if is_relevant(problem, self._config.pools, routed)
        )
        return {
            "findings": [(finding.kind, finding.detail) for finding in findings],
            "subjects": [finding.subject for finding in findings],
            "settings": self._settings(),
            "addresses": addresses,
            "failing": self._monitor.lasting(),
            "probes": [dict(zip(_PROBE_FIELDS, result, strict=False)) for result in self._results],
        }

    def _inspect(self, routed: AppliedRouting, request: Any) -> None:
        depth = request["depth"]
        if depth == "addresses":
            self._prober.prepare(routed.view, routed.prefixes)
        elif depth == "packets":
            self._diagnose_paths(routed, request.get("targets", ()))
        else:
            if depth == "last" or any(result.full_us is None for result in self._results):
                self._monitor_paths(routed, request.get("down", ()), is_periodic=depth == "last")
            if depth == "host" or time.monotonic() >= self._next_inspection_at:
                with self._host_lock:
                    self._inspect_host(routed, force_reload=depth == "host")

    def _diagnose_paths(self, routed: AppliedRouting, targets: Sequence[Any]) -> None:
        results = self._prober.probe(
            routed.view, routed.prefixes, routed.mtu, targets, self._monitor.lasting()
        )
        cut_off = {target["node"] for target in targets if target.get("silent")} & {*self._monitor.lasting()}
        with self._paths_lock:
            self._probed_at = time.monotonic()
            self._set_results([result._replace(is_cut_off=result.node in cut_off) for result in results])

    def _monitor_paths(self, routed: AppliedRouting, down: Collection[str], *, is_periodic: bool) -> None:
        """Runs a round of the path monitor, and forgets the losses of the nodes that respond or are down."""
        with self._paths_lock:
            reports: list[Problem | Report] = []
            try:
                if self._config.monitor_paths:
                    self._monitor.run_round(routed.view, routed.prefixes, routed.mtu)
                    reports += [REFUSED] if self._monitor.is_refused else []
            except OSError as error:
                why = f"{error.strerror}. The process needs NET_RAW, and the address family AF_PACKET"
                reports.append(Report.warning("paths-not-monitored", why=why))
            self._report("monitor", reports)
            if not is_periodic or time.monotonic() >= self._probed_at + _DELIVERY_S:
                failing = self._monitor.failing.keys() - set(down)
                self._set_results([result for result in self._results if result.node in failing])

    def _set_results(self, results: Sequence[ProbeResult]) -> None:
        self._results = results
        self._report("probes", list(diagnose_losses(results, self._config.port, self._monitor.passing)))

    def _inspect_host(self, routed: AppliedRouting, *, force_reload: bool) -> None:
        announcer = self._announcer
        choices, held, links = announcer.choices(), announcer.held(), announcer.links()
        view = self._with_peers(routed.view)
        facts = read_facts(self._config, view, routed.prefixes, routed.mtu, choices, held)
        if force_reload or self._duplicates:  # a healthy node sends ARP probes only on request
            self._duplicates = find_duplicates({facts.own, *facts.nodes})
        facts = replace(facts, gossip_ports=routed.gossip_ports, duplicates=self._duplicates)
        facts = replace(facts, runs_calico=any(detection.method for detection in announcer.calico))
        facts = replace(facts, drops=read_drops(self._nftables, packets(facts), force_reload=force_reload))
        problems = [*diagnose(facts), *self._others()]
        may_drop = any(problem.kind == "firewall-drops-pods" for problem in problems)
        problems += self._forwarding.findings(routed.prefixes if may_drop else ())
        problems += self._flushes.findings({used.version for used in (*routed.prefixes, *facts.announced)})
        problems += local_policy_findings({used.version for used in (*routed.prefixes, *choices)})
        problems += cilium_findings(held, links)
        due_at = self._sampled_at + max(SAMPLE_S, SAMPLE_PER_NODE_S * len(view.nodes))
        if force_reload or self._unanswered or (self._config.monitor_paths and time.monotonic() >= due_at):
            self._sampled_at = time.monotonic()
            self._unanswered = unanswered_findings(announcer.choices, announcer.watched(), links)
        problems += self._unanswered
        if self._config.pod_network:
            problems += kube_proxy_findings(pod_prefixes(routed.view, routed.prefixes))
            problems += mark_findings(routed.prefixes)
        self._has_tunnel = any(path.is_tunnelled for path in facts.paths)
        self._next_inspection_at = time.monotonic() + (REINSPECT_S if problems else INSPECT_S)
        self._report("host", problems)

    def _with_peers(self, view: View) -> View:
        """Adds the other members if none of them owns an address, as is common without a pod network."""
        if len(view.nodes) > 1:
            return view
        return replace(view, nodes={**view.nodes, **member_addresses(self._client)})

    def _report(self, group: str, entries: Sequence[Problem | Report]) -> None:
        with self._log_lock:
            self._log.update_all(group, {str(entry): entry for entry in entries})

    def _settings(self) -> list[tuple[str, str]]:
        """Returns the settings that must be equal on all nodes, limited to those that this node uses."""
        config = self._config
        settings: dict[str, object] = {"mode": config.mode}
        if self._has_tunnel:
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
