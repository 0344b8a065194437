"""
Continuously tests with `transit` probes whether TCP and full-size UDP packets reach a few other nodes.

Lost probes are only a suspicion, because the node may be down or a firewall may drop ICMP. The daemon then
starts the diagnosis in `probe`, which decides.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Mapping, Sequence
from typing import TypeAlias

from ring.address import Family, Range
from weaveipam.core.protocol.findings import Problem
from weaveipam.routing.check.flows import SYN, Flow, send_flows
from weaveipam.routing.check.packet_loss import LOSS_MIN, SAMPLES, worst_loss
from weaveipam.routing.check.partners import choose_partners
from weaveipam.routing.check.transit import Sources, largest_ranges, random_address
from weaveipam.routing.model import Prefix, View

LASTING_S = 15.0
"""Seconds for which a node's probes must fail before that is worth a diagnosis."""
_TIMEOUT_S = 0.5
REFUSED = Problem(
    "not-probed",
    "this host drops its own probes to the pod addresses of other nodes, so pod traffic may be blocked too",
    steps=(
        "If a pool overlaps a ServiceCIDR, kube-proxy drops them.",
        (
            "Otherwise allow the host's output from and to pod addresses for TCP port 9 and UDP port 33434, "
            "or set `monitor_paths = false` in [routes]."
        ),
    ),
)
"""The finding while `PathMonitor.is_refused`."""

Ranges: TypeAlias = Mapping[Family, Mapping[str, Range]]
"""One address range for each family and node."""


class PathMonitor:
    """Remembers which nodes lose probes."""

    def __init__(self, sources: Sources) -> None:
        self._sources = sources
        self._chosen_for: tuple[View, Sequence[Prefix]] | None = None
        self._ranges: Ranges = {}
        self.failing: Mapping[str, float] = {}
        """The nodes that failed the last round, each with the monotonic time since which it has failed."""
        self.passing: Collection[str] = ()
        """The nodes that passed the last round."""
        self._refused_at = math.inf
        """Since when this host's firewall has dropped all probes as they were sent."""

    @property
    def is_refused(self) -> bool:
        """Whether the host has refused to send the probes for `LASTING_S`, so that the paths are unknown."""
        return time.monotonic() - self._refused_at >= LASTING_S

    def lasting(self) -> list[str]:
        """Returns the nodes whose probes have failed for at least `LASTING_S`."""
        return sorted(node for node, since in self.failing.items() if time.monotonic() - since >= LASTING_S)

    def run_round(self, view: View, prefixes: Sequence[Prefix], mtu: int) -> None:
        """
        Sends a SYN and a datagram of `mtu` bytes to each partner in each family, and updates `failing`.

        If the result would change a node's state, a larger sample decides. So partial loss is measured,
        while a steady state costs only those two packets.

        Raises:
            OSError: the process may not open the sockets.
        """
        if (view, prefixes) != self._chosen_for:
            self._chosen_for, self._ranges = (view, prefixes), _choose_ranges(view, prefixes)
        partners = {node for ranges in self._ranges.values() for node in ranges} - {view.name}
        began_at, fails = time.monotonic(), dict[str, bool]()
        try:
            fails = {node: True for node in partners if node in self.failing}
            fails |= self._test(view.name, partners, mtu, 1)
            if changed := {node for node in fails if fails[node] != (node in self.failing)}:
                fails |= self._test(view.name, changed, mtu, SAMPLES)
        finally:
            self.failing = {node: self.failing.get(node, began_at) for node in fails if fails[node]}
            self.passing = fails.keys() - self.failing.keys()

    def _test(self, me: str, nodes: Collection[str], mtu: int, count: int) -> dict[str, bool]:
        """Sends up to `count` probes of each kind, and returns whether each probed node loses too many."""
        flows = [
            Flow(node, source, random_address(family, ranges[node]), size_bytes)
            for family, ranges in self._ranges.items()
            for source in self._sources.take(family, ranges[me], count)
            for node in ranges.keys() & nodes
            for size_bytes in (SYN, mtu)
        ]
        samples = send_flows(flows, _TIMEOUT_S)
        self._refused_at = min(self._refused_at, time.monotonic()) if flows and not samples else math.inf
        return {
            node: worst_loss([it for it in samples if it.flow.node == node]) >= LOSS_MIN
            for node in {it.flow.node for it in samples}
        }


def _choose_ranges(view: View, prefixes: Sequence[Prefix]) -> Ranges:
    """Returns the largest routed range of this node and of each partner, for the families with a partner."""
    chosen = {}
    for family in Family:
        largest = largest_ranges(view, prefixes, family)
        if partners := choose_partners(sorted(largest), view.name):
            chosen[family] = {node: largest[node] for node in (view.name, *partners)}
    return chosen
