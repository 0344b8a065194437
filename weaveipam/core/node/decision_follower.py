"""Applies what the members decide to the addresses of this node."""

from __future__ import annotations

from collections.abc import Sequence

from weaveipam.core.decisions.member import DecisionMember
from weaveipam.core.protocol.decisions import ClusterConfig
from weaveipam.core.protocol.effects import Durability, Persist, Step
from weaveipam.core.protocol.records import Born, Leased, Record
from weaveipam.core.protocol.values import ClusterGenesis
from weaveipam.core.requests.address_manager import AddressManager
from weaveipam.core.state.rings import combine


class DecisionFollower:
    """Applies decisions to the addresses. The node calls `follow` after each input."""

    def __init__(self, decisions: DecisionMember, manager: AddressManager) -> None:
        self._decisions = decisions
        self._manager = manager
        self._local = manager.local
        self._config: ClusterConfig | None = None
        """The decisions that are applied. None after a start: the last one may not have been applied."""
        self.recovered: Sequence[Leased] = ()
        """Allocations from a damaged store that has lost its `Born`. They are loaded by `join`."""

    def join(self, genesis: ClusterGenesis, now: float) -> list[Step]:
        """Store the birth of a cluster, take part in its decisions, and own a share of its addresses."""
        born = Persist((Born(genesis),), (), Durability.HOST)
        write = combine(born, *self._begin(genesis, (), now))
        recovered, self.recovered = self.recovered, ()
        if recovered:
            return [write, *self._manager.restore(genesis, genesis.pools, recovered, now)]
        return [write, *self._local.join_cluster(genesis)]

    def restore(self, genesis: ClusterGenesis, records: Sequence[Record], now: float) -> list[Step]:
        """Load the decisions and allocations from the records of the store."""
        few = [record for record in records if not isinstance(record, Leased)]  # there may be a million
        self._begin(genesis, few, now)
        state = self._decisions.acceptor.state
        steps = self._manager.restore(genesis, state.pools, records, now)
        self._local.withhold(state.withheld)
        return [*steps, *self._decisions.acceptor.adoption.restore(state.config, few, now)]

    def _begin(self, genesis: ClusterGenesis, records: Sequence[Record], now: float) -> list[Persist]:
        founded = self._decisions.restore(genesis, records, now)
        self._manager.rollback.follow(self._decisions.acceptor.state, now)
        self._manager.readiness.admitted = self._decisions.admitted
        self._manager.names.follow(self._decisions.acceptor.state)
        return founded

    def follow(self, now: float) -> list[Step]:
        """Apply the decisions that were completed since the last call."""
        self._decisions.candidacies.leaves_cluster = self._manager.leaver.leaving
        steps = self._decisions.announce(now)
        owners = self._manager.names.take_absent_owners()
        if owners is not None and self._local.readiness.voting:  # otherwise the clients ask again
            steps += self._decisions.take_names(owners, self._manager.names.wanted, now)
        self._manager.rollback.follow(self._decisions.acceptor.state, now)
        if self._manager.leaver.leaving:
            self._manager.leaver.follow_decisions(is_bound=self._decisions.must_stay)
            steps += self._decisions.resign_as_elector(now)
        self._manager.names.follow(self._decisions.acceptor.state)
        if self._config is not self._decisions.acceptor.state.config:
            before, self._config = self._config, self._decisions.acceptor.state.config
            if self._config.absent and (before is None or before.absent != self._config.absent):
                self._manager.renew_tokens(now)
            steps += self._manager.donor.follow_decisions()
            self._manager.follow_name_owners()
        if self._decisions.admitted and not self._manager.readiness.admitted:
            steps += self._manager.admit(now)
        return steps
