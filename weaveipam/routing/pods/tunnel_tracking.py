"""
Exempts the tunnel's outer packets from conntrack, where they would add two entries for each connection.

The exemption is safe only while this process watches the host's firewall. So the rules have a lease,
and the host tracks the packets again after a downgrade.
"""

from __future__ import annotations

import errno
import math
import socket
from collections.abc import Mapping
from contextlib import suppress

from weaveipam.core.protocol.reports import Report
from weaveipam.routing.kernel.iptables import IptablesError, rules_generation
from weaveipam.routing.kernel.nft_expressions import NOTRACK, equals, has_version
from weaveipam.routing.kernel.nft_schema import INET
from weaveipam.routing.kernel.own_table import HAS_LEASE, Definition, NftChain, OwnTable
from weaveipam.routing.kernel.rules import (
    DESTINATION,
    DESTINATION_PORT,
    IP_PROTOCOL,
    SOURCE,
    Field,
)
from weaveipam.routing.pods.stateful_rules import find_stateful_chain
from weaveipam.routing.pods.tunnel import TunnelPlan
from weaveipam.system.log import PlainLog

TABLE = "weaveipam-tunnel"
LEASE_S = 300.0

_RAW_PRIORITY = -300


class TunnelTracking:
    """The reconciler for the exemption. `mode` is the setting `track_tunnel`."""

    def __init__(self, mode: str, log: PlainLog, lease_s: float = LEASE_S) -> None:
        self._mode = mode
        self._log = log
        self._lease_s = lease_s
        self._table = OwnTable(INET, TABLE)
        self._renew_at = -math.inf
        self._judged: tuple[TunnelPlan, int | None] | None = None
        """The tunnel and the generation of the rules for which `_stateful_chain` was determined."""
        self._stateful_chain: str | None = None

    def reconcile(self, tunnel: TunnelPlan | None, now: float) -> None:
        """Installs, renews or removes the exemption. `tunnel` is None if the host has no tunnel."""
        if tunnel is None:
            self._remove()
            return
        try:
            why = self._why_tracked(tunnel)
            if why is None:
                self._exempt(tunnel, now)
        except (OSError, IptablesError) as error:
            if isinstance(error, OSError) and error.errno == errno.EAGAIN:
                return  # another program is changing its rules, so the next call decides
            why = f"cannot read or change the firewall: {error}"
        if why is None:
            self._log.update("tracking", Report.info("tunnel-untracked", port=tunnel.port))
        else:
            self._remove()
            self._log.update("tracking", Report.info("tunnel-tracked", why=why))

    def _remove(self) -> None:
        with suppress(OSError):  # the next call tries again
            self._table.remove()

    def _why_tracked(self, tunnel: TunnelPlan) -> str | None:
        if self._mode != "auto":
            return "routes.track_tunnel is always" if self._mode == "always" else None
        if tunnel.advertised_address not in {None, tunnel.node}:
            return "this node is behind NAT, which its own rules may perform"
        current = tunnel, rules_generation()
        if current != self._judged or current[1] is None:
            self._stateful_chain = find_stateful_chain(tunnel.node, tunnel.port)
            self._judged = current
        return self._stateful_chain and f"a rule in {self._stateful_chain} may depend on conntrack"

    def _exempt(self, tunnel: TunnelPlan, now: float) -> None:
        definition = Definition([_chain("prerouting", DESTINATION, tunnel), _chain("output", SOURCE, tunnel)])
        if now >= self._renew_at or not self._table.has(definition):
            self._table.install(definition, self._lease_s)
            self._renew_at = now + self._lease_s / 2


def _chain(hook: str, node_field: Mapping[int, Field], tunnel: TunnelPlan) -> NftChain:
    rule = (
        equals(IP_PROTOCOL, bytes([socket.IPPROTO_UDP]))
        + equals(DESTINATION_PORT, tunnel.port.to_bytes(2))
        # Match the VNI too, because masquerading can pick the tunnel's port for a pod's flow, whose replies
        # need conntrack.
        + equals(Field("transport", 4, 12), (tunnel.vni << 8).to_bytes(4))
        + has_version(tunnel.node.version)
        + equals(node_field[tunnel.node.version], tunnel.node.packed)
    )
    return NftChain(hook, [rule + HAS_LEASE + NOTRACK], hook, _RAW_PRIORITY)
