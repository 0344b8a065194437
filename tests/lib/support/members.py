"""Other daemons, as the allocator sees them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from ring.ring import Peer
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.membership import FreeHint
from weaveipam.core.protocol.values import Endpoint, MemberState


def header(peer: Peer, cluster_id: bytes = bytes(8)) -> Header:
    """The header of a packet from a daemon. Its host is its name."""
    return Header(cluster_id, peer, Endpoint(peer.name, 1))


@dataclass(frozen=True, slots=True)
class Member:
    """A daemon. Its host is its name."""

    peer: Peer
    present: bool = True

    @property
    def endpoint(self) -> Endpoint:
        """The endpoint on which it listens."""
        return Endpoint(self.peer.name, 1)


class Members:
    """Daemons and their hints about free space. A test can remove daemons from `present`."""

    def __init__(self, *peers: Peer, hints: Mapping[Peer, FreeHint] | None = None) -> None:
        self.present = {peer.name: Member(peer) for peer in peers}
        self._hints = hints or {}

    def alive(self) -> list[Member]:
        """All present members, sorted by name."""
        return [member for _, member in sorted(self.present.items())]

    @property
    def alive_count(self) -> int:
        """The number of present members."""
        return len(self.present)

    def get(self, name: str) -> Member | None:
        """The member with this name, or None."""
        return self.present.get(name)

    def state_of(self, _peer: Peer) -> MemberState | None:
        """Returns None, because member states are unknown here."""
        return None

    def hints_of(self, peer: Peer) -> tuple[FreeHint, ...]:
        """The hints of a member about its free space."""
        return (self._hints[peer],) if peer in self._hints else ()
