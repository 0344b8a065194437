"""
Exempts the tunnel's outer packets from conntrack, where they would add two entries for each connection.

The exemption is safe only while this process watches the host's firewall. So the rules have a lease,
and the host tracks the packets again when no process runs.
"""

from __future__ import annotations

import errno
from collections.abc import Mapping, Sequence

from weaveipam.core.protocol.reports import Report
from weaveipam.routing.kernel.iptables import IptablesError, rules_generation
from weaveipam.routing.kernel.nft_expressions import NOTRACK, equals
from weaveipam.routing.kernel.nft_schema import INET
from weaveipam.routing.kernel.own_table import HAS_LEASE, Definition, NftChain, OwnTable
from weaveipam.routing.kernel.rules import DESTINATION, SOURCE, Field
from weaveipam.routing.pods.stateful_rules import find_stateful_chain
from weaveipam.routing.pods.tunnel import TunnelPlan
from weaveipam.routing.pods.tunnel_filter import TABLE, is_tunnel_packet
from weaveipam.system.log import PlainLog

_RAW_PRIORITY = -300


class TunnelTracking:
    """Decides whether the tunnel is exempt. `mode` is the setting `track_tunnel`."""

    def __init__(self, mode: str, log: PlainLog) -> None:
        self._mode = mode
        self._log = log
        self._judged: tuple[TunnelPlan, int | None] | None = None
        """The tunnel and the generation of the rules for which `_stateful_chain` was determined."""
        self._stateful_chain: str | None = None
        self._is_supported: bool | None = None
        self.exemption: Sequence[NftChain] = ()
        """The chains that `tunnel_filter` must install. Empty while the tunnel is tracked."""

    def update(self, tunnel: TunnelPlan | None) -> None:
        """Inspects the host's firewall, and sets `exemption`. `tunnel` is None if the host has no tunnel."""
        if tunnel is None:
            self.exemption = ()
            return
        chains = [_chain("prerouting", DESTINATION, tunnel), _chain("output", SOURCE, tunnel)]
        try:
            why = self._why_tracked(tunnel) or self._why_unsupported(chains)
        except (OSError, IptablesError) as error:
            if isinstance(error, OSError) and error.errno == errno.EAGAIN:
                return  # another program is changing its rules, so the next call decides
            why = f"cannot read or change the firewall: {error}"
        if why is None:
            self.exemption = chains
            self._log.update("tracking", Report.info("tunnel-untracked", port=tunnel.port))
        else:
            self.exemption = ()
            self._log.update("tracking", Report.info("tunnel-tracked", why=why))

    def _why_unsupported(self, chains: Sequence[NftChain]) -> str | None:
        if self._is_supported is None:
            self._is_supported = OwnTable(INET, TABLE).is_supported(Definition(chains))
        return None if self._is_supported else "the kernel cannot exempt packets"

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


def _chain(hook: str, node_field: Mapping[int, Field], tunnel: TunnelPlan) -> NftChain:
    rule = is_tunnel_packet(tunnel) + equals(node_field[tunnel.node.version], tunnel.node.packed)
    return NftChain(hook, [rule + HAS_LEASE + NOTRACK], hook, _RAW_PRIORITY)
