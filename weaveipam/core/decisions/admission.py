"""
Requests a new daemon's admission to the cluster.

A daemon may own addresses only after a quorum of the electors (voting members) has added it to their
*roster*, the stored list of members. This ensures that no later removal overlooks the daemon.
"""

from __future__ import annotations

import math

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.messages.voting import AdmissionRequest, AdmissionVote
from weaveipam.core.state.membership_view import Advise, MembershipView, as_identity, display_name
from weaveipam.core.state.settings import AllocationSettings


class Admission:
    """Asks each elector to admit this daemon and counts the votes, until the daemon is admitted."""

    def __init__(self, settings: AllocationSettings, membership: MembershipView) -> None:
        self._settings = settings
        self._membership = membership
        self._number = -1
        """The decision number for which `admitted_by` is valid. A later decision may change the electors."""
        self.admitted_by: frozenset[Peer] = frozenset()
        """The electors that have added this daemon to their roster."""
        self.wake_at = math.inf
        """When to send the next requests, in seconds on the monotonic clock."""
        self.replaces: Peer | None = None
        """This daemon's previous identity, if it has left the cluster. See `AdmissionRequest.earlier`."""

    def start(self, now: float) -> None:
        """Starts sending requests at the next call of `wake`."""
        self.wake_at = now

    def wake(self, state: AcceptorState, now: float) -> list[SendMessage]:
        """Sends a request to each elector that has not yet admitted this daemon, if the requests are due."""
        if now < self.wake_at:
            return []
        if state.admitted:
            self.wake_at = math.inf
            return []
        self.wake_at = now + self._settings.inquiry_s
        self._forget_old_votes(state)
        request = AdmissionRequest(state.config.number, self.replaces, state.config.absent is not None)
        requests = []
        for elector in sorted(state.electors - self.admitted_by):
            member = as_identity(elector, self._membership)
            if member is not None:
                requests.append(SendMessage(member.endpoint, request))
        return requests

    def add_vote(self, elector: Peer, vote: AdmissionVote, state: AcceptorState) -> None:
        """Counts an elector's vote, unless it refers to a different decision number."""
        self._forget_old_votes(state)
        if vote.number == state.config.number:
            self.admitted_by |= {elector}

    def why(self, state: AcceptorState, advise: Advise) -> str:
        """Returns a message that lists the electors that have not responded, with advice."""
        awaited = state.electors - self.admitted_by
        names = ", ".join(display_name(elector, self._membership) for elector in sorted(awaited))
        message = f"waiting for a majority of the electors to admit this daemon; no response from {names}"
        return f"{message}; {advise(awaited) or 'if this persists, run weaveipam check on one of them'}"

    def _forget_old_votes(self, state: AcceptorState) -> None:
        if self._number != state.config.number:
            self._number, self.admitted_by = state.config.number, frozenset()
