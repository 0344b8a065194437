"""
Exempts the tunnel's outer packets from conntrack, where they would add two entries for each connection.

The exemption is safe only while this process watches the host's firewall. So the rules look up the tunnel's
port in a set from which it expires, and the host tracks the packets again after a downgrade.
"""

from __future__ import annotations

import errno
import math
import socket
import struct
from collections.abc import Iterator

from weaveipam.core.protocol.reports import Report
from weaveipam.routing.kernel import nft_netlink as nft
from weaveipam.routing.kernel.iptables import IptablesError, rules_generation
from weaveipam.routing.kernel.netlink import FAMILIES
from weaveipam.routing.kernel.nft_expressions import (
    IP_FAMILY,
    IP_PROTOCOL,
    NETWORK,
    NOTRACK,
    TRANSPORT,
    Field,
    equals,
    is_in,
)
from weaveipam.routing.pods.stateful_rules import find_stateful_chain
from weaveipam.routing.pods.tunnel import TunnelPlan
from weaveipam.system.log import PlainLog

TABLE = "weaveipam-tunnel"
LEASE_S = 300.0

_SET = "ports"
_WITH_TIMEOUTS, _PORT_TYPE = 0x10, 13
_RAW_PRIORITY = -300
_CHAINS = {"prerouting": (0, {4: 16, 6: 24}), "output": (3, {4: 12, 6: 8})}
"""The hook of each chain, and the offset of this node's address in the IP header, by IP version."""
_CREATE, _DELETE = (nft.Change(kind, nft.INET, {1: TABLE}) for kind in (nft.NEW_TABLE, nft.DELETE_TABLE))


class TunnelTracking:
    """The reconciler for the exemption. `mode` is the setting `track_tunnel`."""

    def __init__(self, mode: str, log: PlainLog, lease_s: float = LEASE_S) -> None:
        self._mode = mode
        self._log = log
        self._lease_s = lease_s
        self._installed: TunnelPlan | None = None
        self._renew_at = -math.inf
        self._judged: tuple[TunnelPlan, int | None] | None = None
        """The tunnel and the generation of the rules for which `_stateful_chain` was determined."""
        self._stateful_chain: str | None = None

    def reconcile(self, tunnel: TunnelPlan | None, now: float) -> None:
        """Installs, renews or removes the exemption. `tunnel` is None if the host has no tunnel."""
        if tunnel is None:
            nft.delete_table(nft.INET, TABLE)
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
            nft.delete_table(nft.INET, TABLE)
            self._log.update("tracking", Report.info("tunnel-tracked", why=why))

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
        with nft.Connection() as connection:
            rules = [*connection.request(nft.GET_RULE, nft.INET, {1: TABLE}, nft.DUMP)]
            if tunnel != self._installed or now >= self._renew_at or len(rules) != len(_CHAINS):
                connection.commit([_CREATE, _DELETE, _CREATE, *_contents(tunnel, self._lease_s)])
                self._installed, self._renew_at = tunnel, now + self._lease_s / 2


def _contents(tunnel: TunnelPlan, lease_s: float) -> Iterator[nft.Change]:
    """Yields the changes that fill the empty table."""
    node = tunnel.node
    port: nft.Attributes = {1: {1: tunnel.port.to_bytes(2)}, 4: round(lease_s * 1000).to_bytes(8)}
    yield nft.Change(
        nft.NEW_SET, nft.INET, {1: TABLE, 2: _SET, 3: _WITH_TIMEOUTS, 4: _PORT_TYPE, 5: 2, 10: 1}
    )
    yield nft.Change(nft.NEW_ELEMENT, nft.INET, {1: TABLE, 2: _SET, 3: [port]})
    for chain, (hook, offsets) in _CHAINS.items():
        rule = (
            equals(IP_PROTOCOL, bytes([socket.IPPROTO_UDP]))
            # Match the VNI too, because masquerading can pick the tunnel's port for a pod's flow, whose
            # replies need conntrack.
            + equals(Field(TRANSPORT, 12, 4), struct.pack("!I", tunnel.vni << 8))
            + equals(IP_FAMILY, bytes([FAMILIES[node.version]]))
            + equals(Field(NETWORK, offsets[node.version], len(node.packed)), node.packed)
            + is_in(Field(TRANSPORT, 2, 2), _SET)
            + NOTRACK
        )
        yield nft.Change(nft.NEW_CHAIN, nft.INET, {1: TABLE, 3: chain, 4: {1: hook, 2: _RAW_PRIORITY}})
        yield nft.Change(nft.NEW_RULE, nft.INET, {1: TABLE, 2: chain, 4: rule})
