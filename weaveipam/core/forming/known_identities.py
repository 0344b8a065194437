"""
The identities of other daemons that this one has met.

They are on disk before this daemon answers.  A daemon that lost its disk no longer knows whether it formed a
cluster, or for which daemon it voted.  The others tell it that it had an earlier identity.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Iterable

from ring.ring import Peer
from weaveipam.core.protocol.effects import Durability, Persist, Report
from weaveipam.core.protocol.records import KnownPeer
from weaveipam.core.protocol.values import Endpoint

IDENTITIES_MAX = 20_000
"""Identities that are stored: several times the daemons of the largest cluster."""


class KnownIdentities:
    """Identities with the last endpoint of each."""

    def __init__(self, me: Peer) -> None:
        self._me = me
        self._endpoints: dict[Peer, Endpoint] = {}
        self._by_name: dict[str, list[Peer]] = {}
        """Sorted.  Most daemons have one identity."""

    def __contains__(self, peer: Peer) -> bool:
        return peer in self._endpoints

    def all(self) -> Iterable[Peer]:
        """All identities."""
        return self._endpoints.keys()

    def endpoints(self) -> list[Endpoint]:
        """The endpoints of all identities, sorted by identity."""
        return [self._endpoints[peer] for peer in sorted(self._endpoints)]

    def endpoints_of(self, name: str) -> set[Endpoint]:
        """The endpoints of all identities with a name."""
        return {self._endpoints[peer] for peer in self._by_name.get(name, ())}

    def restore(self, record: KnownPeer) -> None:
        """Add an identity that is on disk."""
        self._add(record.peer, record.endpoint)

    def store(self, peer: Peer, endpoint: Endpoint) -> list[Persist | Report]:
        """Add an identity.  The result is empty if it is known at this endpoint already."""
        if peer == self._me or self._endpoints.get(peer) == endpoint:
            return []
        # `latest_other` needs only the last two of each daemon.
        outdated = [other for other in self.others(peer)[:-1] if other < peer]
        if peer not in self and len(self._endpoints) - len(outdated) >= IDENTITIES_MAX:
            # At the lowest level, as this comes with each packet, and does no harm in a cluster.
            return [Report.debug("lives-full", peer=str(peer))]
        for other in outdated:
            del self._endpoints[other]
            self._by_name[other.name].remove(other)
        self._add(peer, endpoint)
        deleted = tuple(KnownPeer(other, endpoint).record_key for other in outdated)
        return [Persist((KnownPeer(peer, endpoint),), deleted, Durability.HOST)]

    def others(self, peer: Peer) -> list[Peer]:
        """The other known identities of a daemon, sorted."""
        return [other for other in self._by_name.get(peer.name, ()) if other != peer]

    def latest_other(self, peer: Peer) -> Peer | None:
        """The latest other identity with the name of this one, which can be that of this daemon."""
        others = self.others(peer)
        if self._me.name == peer.name and self._me != peer:
            others.append(self._me)
        return max(others, default=None)

    def _add(self, peer: Peer, endpoint: Endpoint) -> None:
        if peer not in self:
            insort(self._by_name.setdefault(peer.name, []), peer)
        self._endpoints[peer] = endpoint
