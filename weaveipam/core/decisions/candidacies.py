"""
Tells the electors which members suit as electors: their zones, control planes, and nodes that will be gone.

A member sends its `Candidacy` to the electors when it changes, with its ack to an elector's ping, and with
each promise. The first elector asks for those that it lacks. Nothing here is on disk.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import Acceptor
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.voting import Candidacy, CandidacyQuery
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, as_identity

ZONE_LABEL = "topology.kubernetes.io/zone"
CONTROL_PLANE_LABEL = "node-role.kubernetes.io/control-plane"
NAMED_CHECKS = 3
"""Times `member_check_s`: how long a daemon counts as leaving after a client has named it."""


class Candidacies:
    """The candidacy of this member, and those of others as far as it has heard them."""

    def __init__(self, acceptor: Acceptor, local: LocalState, membership: MembershipView) -> None:
        self._acceptor = acceptor
        self._local = local
        self._membership = membership
        self._named_s = NAMED_CHECKS * local.settings.member_check_s
        self.leaves_cluster = False
        """Whether this daemon is leaving the cluster. The node sets it."""
        self._heard: dict[Peer, Candidacy] = {}
        self._told: Candidacy | None = None
        self._was_special = False
        """Whether this process has ever told anything but the default."""
        self._named: frozenset[Peer] = frozenset()
        """The members that a client of this daemon has named as leaving."""
        self._named_until = -math.inf
        self._leaves_until = -math.inf
        """When this member no longer counts as leaving because a client of any daemon has named it."""

    def own(self, now: float) -> Candidacy:
        """The candidacy of this member."""
        labels = self._local.node_labels
        cordons, is_told = self._local.cordons, self.leaves_cluster or now < self._leaves_until
        return Candidacy(
            zone=labels.get(ZONE_LABEL, ""),
            control_plane=CONTROL_PLANE_LABEL in labels,
            leaving=cordons.here or is_told,
            may_stay=cordons.may_stay and not is_told,
            obeys_absences=True,
        )

    def known(self, now: float) -> dict[Peer, Candidacy]:
        """The last candidacy of each member, also of this one."""
        return {**self._heard, self._acceptor.me: self.own(now)}

    def named(self, now: float) -> frozenset[Peer]:
        """The members that a client of this daemon has named as leaving."""
        return self._named if now < self._named_until else frozenset()

    def name(self, names: Collection[str], now: float) -> list[SendMessage]:
        """Note that the hosts of these daemons will be gone soon, and tell them."""
        me = self._acceptor.me
        others = [member for member in map(self._membership.get, sorted(names)) if member is not None]
        self._named = frozenset(member.peer for member in others)
        self._named_until = now + self._named_s
        if me.name in names:
            self._leaves_until = self._named_until
        query = CandidacyQuery(leaves=True)
        return [
            SendMessage(member.endpoint, query) for member in others if member.present and member.peer != me
        ]

    def announce(self, now: float) -> list[SendMessage] | None:
        """The messages to the electors if this member's candidacy has changed; otherwise None."""
        own = self.own(now)
        if own == self._told or not self._acceptor.state.admitted:
            return None
        self._told, self._was_special = own, self._was_special or own != Candidacy()
        return self._to(self._acceptor.state.config.electors, own)

    def repeat(self, header: Header) -> list[SendMessage]:
        """The candidacy to send with the ack to a ping. It makes up for an announcement that was lost."""
        if not self._was_special or self._told is None:
            return []
        return (
            [SendMessage(header.endpoint, self._told)]
            if header.sender in self._acceptor.state.electors
            else []
        )

    def ask(self, members: Collection[Peer]) -> list[SendMessage]:
        """Ask those of these members whose candidacy is not known."""
        return self._to(sorted(set(members).difference(self._heard)), CandidacyQuery())

    def answer(self, header: Header, query: CandidacyQuery, now: float) -> list[SendMessage]:
        """Answer a query, or note that this member leaves."""
        if not query.leaves:
            return [SendMessage(header.endpoint, self.own(now))]
        self._leaves_until = now + self._named_s
        return []

    def hear(self, member: Peer, candidacy: Candidacy) -> bool:
        """Note the candidacy of another member, and return whether that can change the electors."""
        before, self._heard[member] = self._heard.get(member, Candidacy()), candidacy
        return before != candidacy

    def forget_gone(self) -> None:
        """Forget the identities that gossip has forgotten, unless they are electors."""
        electors = self._acceptor.state.electors
        for member in self._heard.keys() - electors:
            if as_identity(member, self._membership) is None:
                del self._heard[member]

    def _to(self, members: Iterable[Peer], message: Candidacy | CandidacyQuery) -> list[SendMessage]:
        found = (as_identity(member, self._membership) for member in members if member != self._acceptor.me)
        return [SendMessage(member.endpoint, message) for member in found if member is not None]
