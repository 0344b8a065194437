"""Gets a new daemon admitted: it asks each elector, until a majority has put it on the roster."""

from __future__ import annotations

import math

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.messages.voting import AdmissionRequest, AdmissionVote
from weaveipam.core.state.membership_view import Advise, MembershipView, as_identity, display_name
from weaveipam.core.state.settings import AllocationSettings


class Admission:
    """The admission of this daemon.  It does nothing once the daemon is admitted."""

    def __init__(self, settings: AllocationSettings, membership: MembershipView) -> None:
        self._settings = settings
        self._membership = membership
        self._number = -1
        """The number of decisions when `admitted_by` answered. The next decision may change the electors."""
        self.admitted_by: frozenset[Peer] = frozenset()
        self.wake_at = math.inf
        """Seconds on the monotonic clock: when to ask again."""
        self.replaces: Peer | None = None
        """The identity of this daemon that has left before this one, see `AdmissionRequest.earlier`."""

    def start(self, now: float) -> None:
        """Ask the electors from the next `wake` on."""
        self.wake_at = now

    def wake(self, state: AcceptorState, now: float) -> list[SendMessage]:
        """Ask the electors that have not answered."""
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
        """Count an elector that has admitted this daemon."""
        self._forget_old_votes(state)
        if vote.number == state.config.number:
            self.admitted_by |= {elector}

    def why(self, state: AcceptorState, advise: Advise) -> str:
        """A sentence that names the electors which have not answered, with advice."""
        silent = state.electors - self.admitted_by
        names = ", ".join(display_name(elector, self._membership) for elector in sorted(silent))
        waits = f"waiting for a majority of the electors to admit this daemon; not heard yet: {names}"
        return f"{waits}; {advise(silent) or 'if this lasts, run weaveipam check on one of them'}"

    def _forget_old_votes(self, state: AcceptorState) -> None:
        if self._number != state.config.number:
            self._number, self.admitted_by = state.config.number, frozenset()
