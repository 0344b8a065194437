"""
Remembers the identities (name and incarnation) of the other daemons that this daemon has met.

A daemon that has lost its disk no longer knows whether it formed a cluster, or for whom it voted, so it could
cause a second cluster to form. To prevent that, each daemon persists a peer's identity before it responds to
the peer, and later tells the peer if it had an earlier identity.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Iterable

from ring.ring import Peer
from weaveipam.core.protocol.effects import Durability, Persist, Report
from weaveipam.core.protocol.records import KnownPeer
from weaveipam.core.protocol.values import Endpoint

IDENTITIES_MAX = 20_000
"""The maximum number of stored identities, which is several times the size of the largest cluster."""


class KnownIdentities:
    """The known identities, each with its most recent endpoint."""

    def __init__(self, me: Peer) -> None:
        self._me = me
        self._endpoints: dict[Peer, Endpoint] = {}
        self._by_name: dict[str, list[Peer]] = {}
        """The identities of each daemon name, sorted. Most daemons have only one."""

    def __contains__(self, peer: Peer) -> bool:
        return peer in self._endpoints

    def all(self) -> Iterable[Peer]:
        return self._endpoints.keys()

    def endpoints(self) -> list[Endpoint]:
        """Returns the endpoints of all identities, sorted by identity."""
        return [self._endpoints[peer] for peer in sorted(self._endpoints)]

    def endpoint_of(self, peer: Peer) -> Endpoint | None:
        return self._endpoints.get(peer)

    def endpoints_of(self, name: str) -> set[Endpoint]:
        """Returns the endpoints of all identities that have this daemon name."""
        return {self._endpoints[peer] for peer in self._by_name.get(name, ())}

    def restore(self, record: KnownPeer) -> None:
        """Adds an identity that was read from disk."""
        self._add(record.peer, record.endpoint)

    def store(self, peer: Peer, endpoint: Endpoint) -> list[Persist | Report]:
        """Adds an identity, and returns the write that persists it, or nothing if it is unchanged."""
        if peer == self._me or self._endpoints.get(peer) == endpoint:
            return []
        # `latest_other` needs only the last two identities of each daemon.
        outdated = [other for other in self.others(peer)[:-1] if other < peer]
        if peer not in self and len(self._endpoints) - len(outdated) >= IDENTITIES_MAX:
            # Log at debug level, because this happens for every packet and is harmless once a cluster exists.
            return [Report.debug("lives-full", peer=str(peer))]
        for other in outdated:
            del self._endpoints[other]
            self._by_name[other.name].remove(other)
        self._add(peer, endpoint)
        deleted = tuple(KnownPeer(other, endpoint).record_key for other in outdated)
        return [Persist((KnownPeer(peer, endpoint),), deleted, Durability.HOST)]

    def others(self, peer: Peer) -> list[Peer]:
        """Returns the other known identities that have the same name as `peer`, sorted."""
        return [other for other in self._by_name.get(peer.name, ()) if other != peer]

    def latest_other(self, peer: Peer) -> Peer | None:
        """Returns the latest other identity with the same name as `peer`, which may be this daemon's own."""
        others = self.others(peer)
        if self._me.name == peer.name and self._me != peer:
            others.append(self._me)
        return max(others, default=None)

    def _add(self, peer: Peer, endpoint: Endpoint) -> None:
        if peer not in self:
            insort(self._by_name.setdefault(peer.name, []), peer)
        self._endpoints[peer] = endpoint
