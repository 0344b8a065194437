"""
Filters the ownership statements of other daemons before they are merged into the rings.

A *statement* is an entry in the ring that assigns addresses to an owner. Its version, the *token*, consists
of a *generation* (the number of a decision) and an *epoch* (a counter that owners increase). A statement is
dropped if its author is being removed, or if its generation is a decision that this daemon has not learned
yet.

The same state determines which members may receive addresses. A member receives none in these states:

- *Fenced*: the members are voting on its removal.
- *Closed*: its removal is decided, but its addresses have not been reclaimed yet.
- *Removed*: its addresses have been reclaimed.
- *Marked as absent*: a decision has recorded that it is unreachable.

`docs/design/safety.md` explains the rules.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from ring.ring import Peer, Ring, Run
from weaveipam.core.protocol.decisions import Absence
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.rules import RULES
from weaveipam.core.state.pools import Pools
from weaveipam.core.state.rings import Rings

EPOCH_MAX = 1 << 62
"""The highest epoch to accept. Owners raise epochs in small steps, so this leaves ample room in 64 bits."""


class TrustFilter:
    """Decides whose statements to merge, and who may receive addresses."""

    def __init__(self, me: Peer) -> None:
        self._me = me
        self._fenced: frozenset[Peer] = frozenset()
        """The members whose statements are ignored."""
        self._removed: frozenset[Peer] = frozenset()
        self._closed: frozenset[Peer] = frozenset()
        self._excluded: frozenset[Peer] = frozenset()
        """The members that are fenced, closed or removed, and so receive no addresses."""
        self.generation_max = 0
        """The number of the last decision that this daemon has applied."""
        self._has_promised = False
        self.absent: frozenset[Peer] = frozenset()
        """The members that are marked as absent."""
        self.generation_min = 0
        """The number of the last decision that marked a member as absent. Owners renew any older tokens."""

    def update(
        self, fenced: frozenset[Peer], closed: Iterable[Peer], removed: frozenset[Peer], generation_max: int
    ) -> None:
        """
        Sets the members to ignore, and the newest generation to accept.

        Args:
            fenced: Members whose addresses the next decision may take. That decision repeats their
                statements.
            closed: Members whose addresses a later decision will take.
            removed: Members whose addresses have been taken.
            generation_max: The number of the last decision that this daemon knows.
        """
        self._fenced, self._removed, self.generation_max = fenced, removed, generation_max
        self._closed = frozenset(closed)
        self._excluded = removed.union(fenced, self._closed)

    def follow_absences(self, absent: Collection[Absence], *, has_promised: bool) -> None:
        """Sets the absence marks, and whether this daemon has made a promise in an open ballot."""
        self.absent = frozenset(absence.peer for absence in absent)
        self.generation_min = max((absence.since for absence in absent), default=0)
        self._has_promised = has_promised

    def may_receive(self, peer: Peer) -> bool:
        """Returns whether this daemon may transfer addresses to an identity."""
        return not self.is_excluded(peer) and RULES.may_transfer_to(peer, self.absent)

    def is_excluded(self, peer: Peer) -> bool:
        """Returns whether an identity is removed or being removed, and so must not receive addresses."""
        return not RULES.may_receive(peer, self._excluded)

    def learns_from(self, sender: Peer) -> bool:
        """Returns whether to accept decisions and owners from a sender, even those that it merely relays."""
        return RULES.learns_from(sender, self._excluded)

    @property
    def revision(self) -> object:
        """A value that changes with the results of `is_closed` and `is_removed`."""
        return self._closed, self._removed, self._fenced

    def is_closed(self, peer: Peer) -> bool:
        """Returns whether a decision has closed an identity, but its addresses have not been taken yet."""
        return peer in self._closed

    def is_removed(self, peer: Peer) -> bool:
        """Returns whether a decision has removed an identity and taken its addresses."""
        return peer in self._removed and peer not in self._fenced

    def trusted(self, ownership: Ownership, rings: Rings, pools: Pools) -> Ring | None:
        """
        Returns the trusted runs of a message as a ring, or None if the message is invalid.

        Dropping the other runs loses nothing. A decision repeats the statements of removed members, and runs
        in pools that this daemon does not know yet arrive again once it has learned the decision about them.
        """
        if rings.matches(ownership):
            return rings[ownership.ring]
        if any(run.token.epoch > EPOCH_MAX for run in ownership.runs):
            return None
        try:
            return Ring.of(self._trusted_runs(ownership, pools))
        except ValueError:
            return None

    def _trusted_runs(self, ownership: Ownership, pools: Pools) -> Iterator[Run]:
        for run in ownership.runs:
            if self._has_promised and RULES.ignores_late_grant(run, self._me, self._removed):
                continue
            if RULES.trusts(run, self._fenced, self.generation_max):
                yield from pools.clip(ownership.ring, run)
