"""
Tells the electors how suitable each member is as an elector (voting member).

A member's `Candidacy` contains its zone, whether its node is in the control plane, and whether the node is
about to be deleted. The member sends it to the electors when it changes, with its ack to an elector's ping,
and with each promise. The first elector requests the candidacies that it lacks. Nothing here is persisted.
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
LEAVING_CHECKS = 3
"""How long a daemon counts as leaving after a client has reported that, as a multiple of `member_check_s`."""


class Candidacies:
    """This member's candidacy, and the candidacies that it has received from other members."""

    def __init__(self, acceptor: Acceptor, local: LocalState, membership: MembershipView) -> None:
        self._acceptor = acceptor
        self._local = local
        self._membership = membership
        self._leaving_s = LEAVING_CHECKS * local.settings.member_check_s
        self.leaves_cluster = False
        """Whether this daemon is leaving the cluster. The node sets it."""
        self._received: dict[Peer, Candidacy] = {}
        """The last candidacy that each other member has sent."""
        self._announced: Candidacy | None = None
        """The candidacy that this member last sent to the electors, or None if it has sent none."""
        self._reported_leaving: frozenset[Peer] = frozenset()
        """The members that a client of this daemon has reported as leaving."""
        self._reported_until = -math.inf
        """When `_reported_leaving` expires."""
        self._leaves_until = -math.inf
        """The time until which this member counts as leaving, because a client has reported its deletion."""

    def own(self, now: float) -> Candidacy:
        """Returns this member's current candidacy."""
        labels = self._local.node_labels
        cordons, is_leaving = self._local.cordons, self.leaves_cluster or now < self._leaves_until
        return Candidacy(
            zone=labels.get(ZONE_LABEL, ""),
            control_plane=CONTROL_PLANE_LABEL in labels,
            leaving=cordons.here or is_leaving,
            may_stay=cordons.may_stay and not is_leaving,
        )

    def known(self, now: float) -> dict[Peer, Candidacy]:
        """Returns the last known candidacy of each member, including this member."""
        return {**self._received, self._acceptor.me: self.own(now)}

    def reported_leaving(self, now: float) -> frozenset[Peer]:
        """Returns the members that a client of this daemon has recently reported as leaving."""
        return self._reported_leaving if now < self._reported_until else frozenset()

    def report_leaving(self, names: Collection[str], now: float) -> list[SendMessage]:
        """Records that the hosts of these daemons are about to be deleted, and notifies the daemons."""
        me = self._acceptor.me
        others = [member for member in map(self._membership.get, sorted(names)) if member is not None]
        self._reported_leaving = frozenset(member.peer for member in others)
        self._reported_until = now + self._leaving_s
        if me.name in names:
            self._leaves_until = self._reported_until
        query = CandidacyQuery(leaves=True)
        return [
            SendMessage(member.endpoint, query) for member in others if member.present and member.peer != me
        ]

    def announce(self, now: float) -> list[SendMessage] | None:
        """Returns the messages that announce a changed candidacy to the electors, or None if none is due."""
        own = self.own(now)
        if own == self._announced or not self._acceptor.state.admitted:
            return None
        self._announced = own
        return self._messages_to(self._acceptor.state.config.electors, own)

    def repeat(self, header: Header) -> list[SendMessage]:
        """
        Returns this member's candidacy to send along with the ack to a ping, if the sender is an elector.

        This repairs a lost announcement. Even the default candidacy is repeated, because the electors may
        remember another one from before this daemon restarted.
        """
        if self._announced is None or header.sender not in self._acceptor.state.electors:
            return []
        return [SendMessage(header.endpoint, self._announced)]

    def ask(self, members: Collection[Peer]) -> list[SendMessage]:
        """Requests the candidacy of each of the `members` for which none is known."""
        return self._messages_to(sorted(set(members).difference(self._received)), CandidacyQuery())

    def respond(self, header: Header, query: CandidacyQuery, now: float) -> list[SendMessage]:
        """Responds with this member's candidacy, or records that it is leaving if the query says so."""
        if not query.leaves:
            return [SendMessage(header.endpoint, self.own(now))]
        self._leaves_until = now + self._leaving_s
        return []

    def hear(self, member: Peer, candidacy: Candidacy) -> bool:
        """Records another member's candidacy, and returns whether it has changed."""
        before, self._received[member] = self._received.get(member, Candidacy()), candidacy
        return before != candidacy

    def forget_gone(self) -> None:
        """Forgets the candidacies of identities that gossip has forgotten, except those of electors."""
        electors = self._acceptor.state.electors
        for member in self._received.keys() - electors:
            if as_identity(member, self._membership) is None:
                del self._received[member]

    def _messages_to(self, members: Iterable[Peer], message: Candidacy | CandidacyQuery) -> list[SendMessage]:
        recipients = (
            as_identity(member, self._membership) for member in members if member != self._acceptor.me
        )
        return [SendMessage(member.endpoint, message) for member in recipients if member is not None]
