"""
Tracks the electors (voting members) of a cluster, and detects the loss of their quorum.

The electors store the cluster's consensus decisions and its sticky names. If a quorum of them loses its data,
no protocol can preserve that state, so several checkers then relax their checks. This module tells them when.

Members are tracked by *identity*, which is a node name plus an incarnation number. A daemon gets a new
identity when it loses its disk.
"""

from __future__ import annotations

import math
from collections.abc import Collection

from ring.ring import Peer
from simulations.simulator.facts import (
    Departed,
    ElectorsReport,
    Fact,
    Observed,
    PowerLost,
    RecordsLost,
    RemovalRequested,
)


class Electorate:
    """
    The electors that the daemons report, and the daemon identities that are lost.

    An identity is lost when its host or its disk is lost, when it leaves, and when an operator removes it. An
    identity that was restored from a snapshot also counts as lost, even if its daemon continues, because it
    lacks everything that it stored after the snapshot.
    """

    def __init__(self) -> None:
        self.lost: set[Peer] = set()
        self.has_no_quorum = False
        """Whether a quorum of the current electors is lost, possibly with data that no other member has."""
        self.ever_lost_quorum = False
        """Whether `has_no_quorum` was ever true."""
        self._lost_at_replication: int | None = None
        """The size of `lost` when all data was last known to be replicated, or None if it never was."""
        self._identities: dict[str, Peer] = {}
        """The latest identity of each machine."""
        self._last_decisions: dict[Peer, tuple[int, tuple[Peer, ...]]] = {}
        """For each identity, the number of its last decision and the electors after that decision."""

    @property
    def losses_since_replication(self) -> float:
        """The number of identities lost since the cluster was last fully replicated; infinite if never."""
        return math.inf if self._lost_at_replication is None else len(self.lost) - self._lost_at_replication

    def on_fact(self, fact: Fact) -> None:
        """Updates the electors and the lost identities from a fact."""
        match fact:
            case ElectorsReport():
                self._identities[fact.machine] = fact.identity
                self._last_decisions[fact.identity] = fact.decisions, fact.electors
            case Observed():
                if fact.replicated:
                    self._lost_at_replication = len(self.lost)
                for machine, view in fact.views.items():
                    if view.configuration is not None:
                        self._identities[machine] = view.identity
                        self._last_decisions[view.identity] = (
                            view.configuration.decisions,
                            view.configuration.electors,
                        )
            case RecordsLost() | PowerLost(permanently=True, lost=True) if fact.machine in self._identities:
                self.lost.add(self._identities[fact.machine])
            case RemovalRequested():
                self.lost.update(fact.identities)
            case Departed():
                self.lost.add(fact.identity)
            case _:
                return
        # The last decision may be known only to lost members. The others then continue from an earlier one,
        # so check the electors of both decisions.
        surviving = (
            decision for identity, decision in self._last_decisions.items() if identity not in self.lost
        )
        latest = (
            max(decision, default=(0, ()))[1] for decision in (self._last_decisions.values(), surviving)
        )
        self.has_no_quorum = any(map(self._is_quorum_lost, latest))
        self.ever_lost_quorum = self.ever_lost_quorum or self.has_no_quorum

    def _is_quorum_lost(self, electors: Collection[Peer]) -> bool:
        """Returns whether the lost electors form a quorum: a majority, or the half with the first elector."""
        twice_lost = 2 * len(self.lost.intersection(electors))
        return twice_lost > len(electors) or (twice_lost == len(electors) > 0 and min(electors) in self.lost)
