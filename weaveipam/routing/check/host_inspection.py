"""Inspects this host for whatever keeps pods or Services from working, periodically and on request."""

from __future__ import annotations

import math
import random
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import replace

from weaveipam.client.routes_client import RoutesClient
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.findings import Problem
from weaveipam.routing.check.applied import AppliedRouting
from weaveipam.routing.check.cilium import cilium_findings
from weaveipam.routing.check.diagnosis import Duplicate, Facts, diagnose, packets
from weaveipam.routing.check.duplicates import find_duplicates
from weaveipam.routing.check.facts import read_facts
from weaveipam.routing.check.firewalls import Nftables, read_drops
from weaveipam.routing.check.forward_watch import ForwardWatch
from weaveipam.routing.check.kube_proxy import FlushWatch, kube_proxy_findings, pod_prefixes
from weaveipam.routing.check.local_policy import local_policy_findings
from weaveipam.routing.check.unanswered import unanswered_findings
from weaveipam.routing.model import View
from weaveipam.routing.pods.owners import member_addresses
from weaveipam.routing.services.driver.loop import AnnouncerLoop

INSPECT_S = 60.0
"""Seconds between periodic inspections of the host."""
REINSPECT_S = 15.0
"""Seconds between periodic inspections while the host has findings."""
SAMPLE_S, SAMPLE_PER_NODE_S = 600.0, 2.0
"""Seconds between requests for other nodes' Service addresses. Large clusters limit these broadcasts."""


class HostInspector:
    """
    Inspects the host. Any thread may call its methods, but only one inspection runs at a time.

    Args:
        config: The `[routes]` settings.
        announcer: Knows the Service addresses.
        others: Returns additional findings about the host.
        report: Replaces the findings of the previous inspection.
    """

    def __init__(
        self,
        config: RoutesConfig,
        announcer: AnnouncerLoop,
        others: Callable[[], Sequence[Problem]],
        report: Callable[[Sequence[Problem]], None],
    ) -> None:
        self._config = config
        self._announcer = announcer
        self._others = others
        self._report = report
        self._client = RoutesClient(config.socket)
        self._nftables = Nftables()
        self._forwarding = ForwardWatch()
        self._flushes = FlushWatch()
        self._lock = threading.Lock()
        self._due_at = -math.inf
        self._duplicates: Sequence[Duplicate] = ()
        self._unanswered: Sequence[Problem] = ()
        self._sampled_at = time.monotonic() - random.uniform(0, SAMPLE_S / 2)
        self.has_tunnel = False
        """Whether the last inspection found a path through the tunnel."""

    @property
    def is_due(self) -> bool:
        """Whether it is time for a periodic inspection."""
        return time.monotonic() >= self._due_at

    def inspect(self, routed: AppliedRouting, *, is_thorough: bool) -> None:
        """Inspects the host, and reports the findings. A thorough inspection trusts no cached fact."""
        with self._lock:
            routed = routed._replace(view=self._with_peers(routed.view))
            facts = self._read_facts(routed, is_thorough=is_thorough)
            self.has_tunnel = any(path.is_tunnelled for path in facts.paths)
            problems = [*diagnose(facts), *self._others()]
            may_drop = any(problem.kind == "firewall-drops-pods" for problem in problems)
            problems += self._forwarding.findings(routed.prefixes if may_drop else ())
            problems += self._service_findings(routed, facts, is_thorough=is_thorough)
            if self._config.pod_network:
                problems += kube_proxy_findings(pod_prefixes(routed.view, routed.prefixes))
            self.conclude(problems)

    def conclude(self, problems: Sequence[Problem]) -> None:
        """Reports the findings of an inspection, and schedules the next one."""
        self._due_at = time.monotonic() + (REINSPECT_S if problems else INSPECT_S)
        self._report(problems)

    def _read_facts(self, routed: AppliedRouting, *, is_thorough: bool) -> Facts:
        announcer = self._announcer
        facts = read_facts(
            self._config, routed.view, routed.prefixes, routed.mtu, announcer.choices(), announcer.held()
        )
        if is_thorough or self._duplicates:  # a healthy node sends ARP probes only on request
            self._duplicates = find_duplicates({facts.own, *facts.nodes})
        facts = replace(
            facts,
            gossip_ports=routed.gossip_ports,
            duplicates=self._duplicates,
            runs_calico=any(detection.method for detection in announcer.calico),
        )
        return replace(facts, drops=read_drops(self._nftables, packets(facts), force_reload=is_thorough))

    def _service_findings(self, routed: AppliedRouting, facts: Facts, *, is_thorough: bool) -> list[Problem]:
        announcer, links = self._announcer, self._announcer.links()
        due_at = self._sampled_at + max(SAMPLE_S, SAMPLE_PER_NODE_S * len(routed.view.nodes))
        if is_thorough or self._unanswered or (self._config.monitor_paths and time.monotonic() >= due_at):
            self._sampled_at = time.monotonic()
            self._unanswered = unanswered_findings(announcer.choices, announcer.watched(), links)
        return [
            *self._flushes.findings({used.version for used in (*routed.prefixes, *facts.announced)}),
            *local_policy_findings({used.version for used in (*routed.prefixes, *announcer.choices())}),
            *cilium_findings(announcer.held(), links),
            *self._unanswered,
        ]

    def _with_peers(self, view: View) -> View:
        """Adds the other members if none of them owns an address, as is common without a pod network."""
        if len(view.nodes) > 1:
            return view
        return replace(view, nodes={**view.nodes, **member_addresses(self._client)})
