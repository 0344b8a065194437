"""Follows the electors, and tells when so many are lost that decisions and names may be lost too."""

from __future__ import annotations

import math
from collections.abc import Collection

from ring.ring import Peer
from simulations.simulator.facts import Condemned, Departed, Elected, Emptied, Fact, Forgot, Observed


class Electorate:
    """
    The electors that daemons show, and which identities are lost.

    An identity is lost with its host or its disk, when it has left, and when an operator removes it. One that
    was restored from a snapshot is lost too, even if its daemon goes on: it lacks what it has stored since.
    """

    def __init__(self) -> None:
        self.lost: set[Peer] = set()
        self.is_broken = False
        """Whether a majority of the present electors is lost. The others may lack what they have stored."""
        self.was_broken = False
        """Whether that was ever so."""
        self._lost_at_replication: int | None = None
        self._lives: dict[str, Peer] = {}
        """The latest identity of each machine."""
        self._known: dict[Peer, tuple[int, tuple[Peer, ...]]] = {}
        """By identity: the number of its last decision, and the electors after it."""

    @property
    def losses_since_replication(self) -> float:
        """The identities lost since the last observation with `replicated`; infinite before the first."""
        return math.inf if self._lost_at_replication is None else len(self.lost) - self._lost_at_replication

    def hear(self, fact: Fact) -> None:
        """Take a fact."""
        match fact:
            case Elected():
                self._lives[fact.machine] = fact.life
                self._known[fact.life] = fact.decisions, fact.electors
            case Observed():
                if fact.replicated:
                    self._lost_at_replication = len(self.lost)
                for machine, view in fact.views.items():
                    if view.configuration is not None:
                        self._lives[machine] = view.life
                        self._known[view.life] = view.configuration.decisions, view.configuration.electors
            case Forgot() | Emptied(for_good=True, lost=True) if fact.machine in self._lives:
                self.lost.add(self._lives[fact.machine])
            case Condemned():
                self.lost.update(fact.lives)
            case Departed():
                self.lost.add(fact.life)
            case _:
                return
        # The last decision may be known only to lost members. The others then go on from the one before.
        left = (known for life, known in self._known.items() if life not in self.lost)
        latest = (max(known, default=(0, ()))[1] for known in (self._known.values(), left))
        self.is_broken = any(map(self._lacks_majority, latest))
        self.was_broken = self.was_broken or self.is_broken

    def _lacks_majority(self, electors: Collection[Peer]) -> bool:
        """Whether the lost ones can have decided alone: they are most, or the half with the first elector."""
        twice = 2 * len(self.lost.intersection(electors))
        return twice > len(electors) or (twice == len(electors) > 0 and min(electors) in self.lost)
