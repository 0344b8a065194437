"""
Decides where a node forwards the TCP packets of connections that it does not know.

Only the node on which a connection began knows its pod. After an address has moved, that node is *draining*
the address. The holder and the draining nodes form a chain, newest first, and each passes unknown packets to
the next. The last one resets them. A move therefore only adds a link at the front, and the new node installs
that link itself before it takes the address.

The chain follows from the profiles. A restarted daemon has none yet, so it begins with the links that it has
stored. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from weaveipam.core.protocol.node_profile import NodeProfile
from weaveipam.daemon.kubernetes.services.model import parse_address
from weaveipam.daemon.kubernetes.services.presence import Presence

Index = Mapping[str, Mapping[str, int]]
"""A number by address, and then by node name."""


class Forwarded(NamedTuple):
    """A node's place in the chains, by address."""

    ranks: Mapping[str, int] = {}
    """See `NodeProfile.drain_ranks`."""
    hops: Mapping[str, str] = {}
    """The IP of the next node."""


class Chains:
    """The chain of each address, in the view of the daemon `me`. The arguments may change later."""

    def __init__(
        self, me: str, presence: Presence, profiles: Mapping[str, NodeProfile], terms: Index, ranks: Index
    ) -> None:
        self._me = me
        self._presence = presence
        self._profiles = profiles
        self._terms = terms
        self._ranks = ranks

    def of(self, address: str) -> list[str]:
        """Returns the running nodes that may serve connections to an address, newest first."""
        holders, draining = self._terms.get(address, {}), self._ranks.get(address, {})
        order = {name: (0, rank) for name, rank in draining.items() if not self._presence.is_down(name)}
        # A failover must not wait for a rule that leads to the failed holder.
        order |= {name: (1, term) for name, term in holders.items() if self._presence.is_reachable(name)}
        return sorted(order, key=lambda name: (order[name], name), reverse=True)

    def next_hop(self, address: str, elected: str | None, devices: Mapping[str, str]) -> str | None:
        """Returns the IP to which this node forwards, or None. `devices` are those of the `Segment`."""
        me, chain, holders = self._me, self.of(address), self._terms.get(address, {})
        if me == elected and me not in holders:
            targets = chain
        elif me in chain:
            targets = chain[chain.index(me) + 1 :]
            # While two nodes respond, a client can open a connection on the new one and return to the old.
            if elected and holders.keys() - self._presence.absent - {elected}:
                targets.append(elected)
        else:
            return None
        hops = (self.hop(address, me, name, devices) for name in targets if name != me)
        return next(filter(None, hops), None)

    def hop(self, address: str, source: str, target: str, devices: Mapping[str, str]) -> str | None:
        """Returns the IP at which one node reaches another on the segment of an address, or None."""
        version, device = parse_address(address).version, devices.get(source)
        links = [link for link in self._profiles[source].links if device in {None, link.name}]
        networks = [network for link in links for network in link.networks if network.version == version]
        addresses = (
            str(own.ip)
            for link in self._profiles[target].links
            if link.state != "down" and link.hardware
            for own in link.addresses
            if own.network in networks
        )
        return next(addresses, None)

    def advance_ranks(
        self, before: Forwarded, draining: Collection[str], held: Collection[str]
    ) -> dict[str, int]:
        """
        Returns this node's new `drain_ranks`, given the addresses that its host drains and holds.

        The node stays in a chain for as long as it forwards, because the node before it would otherwise send
        it packets after its rule has gone.
        """
        ranks = before.ranks
        forwarded = (address for address in ranks if address in before.hops and address not in held)
        return {
            address: ranks.get(address) or 1 + max(self._ranks.get(address, {}).values(), default=0)
            for address in sorted({*draining, *forwarded})
        }
