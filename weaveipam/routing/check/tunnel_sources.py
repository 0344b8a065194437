"""Carries out the decisions of `tunnel_admission`: it updates the tunnel's filter, and sends the probes."""

from __future__ import annotations

import math
import os
import random
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress

from ring.address import Family
from weaveipam.core.protocol.findings import Problem
from weaveipam.routing.check.flows import Flow, send_flow
from weaveipam.routing.check.transit import Sources, largest_ranges, random_address
from weaveipam.routing.check.tunnel_admission import Admission
from weaveipam.routing.kernel.own_table import NftChain
from weaveipam.routing.model import Address, Prefix, View
from weaveipam.routing.pods.tunnel import TunnelPlan
from weaveipam.routing.pods.tunnel_filter import NONCE_BYTES, FilterPlan, TunnelFilter
from weaveipam.system.log import PlainLog

ROUND_S = 1.0
"""Seconds between two rounds of probes, and between two looks at the claims and proofs."""
_NONCE_S = 60.0
"""The age in seconds at which a nonce is replaced before it is sent again."""
_PROBE_BYTES = 100


class TunnelSources:
    """
    The reconciler for the tunnel's filter.

    Args:
        tunnel_filter: The table in the kernel.
        sources: Supplies the source addresses of probes.
        list_members: Asks the daemon for the addresses of all members, by name.
        log: Receives the findings.
    """

    def __init__(
        self,
        tunnel_filter: TunnelFilter,
        sources: Sources,
        list_members: Callable[[], Mapping[str, Address]],
        log: PlainLog,
    ) -> None:
        self._filter = tunnel_filter
        self._sources = sources
        self._list_members = list_members
        self._log = log
        self._admission = Admission(tunnel_filter.read_admitted())
        self._nodes: Mapping[str, Address | None] = {}
        self._nonce, self._nonce_at = os.urandom(NONCE_BYTES), -math.inf
        self._round_at = -math.inf

    def reconcile(
        self,
        tunnel: TunnelPlan | None,
        view: View,
        prefixes: Sequence[Prefix],
        exemption: Sequence[NftChain],
        now: float,
    ) -> None:
        """
        Updates the filter and the findings, and sends the probes that are due.

        Args:
            tunnel: The tunnel's settings, or None if the host has no tunnel.
            view: The routing view.
            prefixes: The routed prefixes.
            exemption: The chains of `tunnel_tracking`.
            now: The monotonic time.
        """
        admission = self._admission
        try:
            if tunnel is None:
                admission.forget_tunnel()
                self._filter.remove()
            else:
                if view.nodes is not self._nodes:
                    self._nodes = view.nodes
                    admission.set_owners(
                        {name: it for name, it in view.nodes.items() if it and name != view.name}
                    )
                targets = self._run_round(now) if now >= self._round_at else ()
                plan = FilterPlan(tunnel, self._nonce, exemption)
                self._filter.apply(plan, admission.admitted(tunnel.node.version), now)
                self._probe(targets, view, prefixes)
            problems = [*admission.problems(now)]
        except OSError as error:
            summary = f"cannot close the tunnel to other hosts: {error.strerror}."
            step = "The kernel needs nftables"
            problems = [Problem("firewall-incomplete", summary, steps=(step,))]
        self._log.update_all("tunnel sources", {problem.detail: problem for problem in problems})

    def _run_round(self, now: float) -> Collection[str]:
        """Reads the claims and proofs, and returns the names of the members to probe."""
        self._round_at = now + ROUND_S
        claims, proofs = self._filter.read_sightings()
        listed = self._list_members() if self._admission.needs_members(claims, now) else None
        targets = self._admission.run_round(claims, proofs, listed, now)
        if targets and now >= self._nonce_at + _NONCE_S:
            self._nonce, self._nonce_at = os.urandom(NONCE_BYTES), now
        return targets

    def _probe(self, names: Collection[str], view: View, prefixes: Sequence[Prefix]) -> None:
        """Probes these members in each family, because a member may use the tunnel for only one."""
        for family in Family if names else ():
            ranges = largest_ranges(view, prefixes, family)
            if view.name not in ranges:
                continue
            targets = [*ranges.keys() & names]
            random.shuffle(targets)  # if a burst overflows a queue, the next one loses other probes
            for source in self._sources.take(family, ranges[view.name], 1):
                for name in targets:
                    target = random_address(family, ranges[name])
                    with suppress(OSError):  # the next round tries again
                        send_flow(Flow(name, source, target, _PROBE_BYTES, payload=self._nonce))
