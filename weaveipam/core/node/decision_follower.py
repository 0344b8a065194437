"""
Applies the cluster's decisions to this node's addresses.

`DecisionMember` takes part in consensus, and `AddressManager` manages addresses. This module connects the
two: it initializes both from the *genesis* (the cluster's initial state) when the node joins or restarts, and
passes state between them after each input.
"""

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
    """The link between consensus and the address manager. The node calls `follow` after each input."""

    def __init__(self, decisions: DecisionMember, manager: AddressManager) -> None:
        self._decisions = decisions
        self._manager = manager
        self._local = manager.local
        self._config: ClusterConfig | None = None
        """
        The configuration that was last applied. None after a start, so that the last one is applied again.
        """
        self.recovered: Sequence[Leased] = ()
        """The allocations recovered from a damaged store that has lost the genesis. `join` loads them."""

    def join(self, genesis: ClusterGenesis, now: float) -> list[Step]:
        """Persists a cluster's genesis, starts taking part in its decisions, and sets up the rings."""
        write_genesis = Persist((Born(genesis),), (), Durability.HOST)
        write = combine(write_genesis, *self._begin(genesis, (), now))
        recovered, self.recovered = self.recovered, ()
        if recovered:
            return [write, *self._manager.restore(genesis, genesis.pools, recovered, now)]
        return [write, *self._local.join_cluster(genesis)]

    def restore(self, genesis: ClusterGenesis, records: Sequence[Record], now: float) -> list[Step]:
        """Loads the decisions and allocations from stored records."""
        # Filter out the allocations once, because there may be a million of them.
        other_records = [record for record in records if not isinstance(record, Leased)]
        self._begin(genesis, other_records, now)
        state = self._decisions.acceptor.state
        steps = self._manager.restore(genesis, state.pools, records, now)
        self._local.withhold(state.withheld)
        return [*steps, *self._decisions.acceptor.adoption.restore(state.config, other_records, now)]

    def _begin(self, genesis: ClusterGenesis, records: Sequence[Record], now: float) -> list[Persist]:
        """Restores the consensus state, passes it to the address manager, and returns its writes."""
        founded = self._decisions.restore(genesis, records, now)
        self._manager.rollback.follow(self._decisions.acceptor.state, now)
        self._manager.readiness.admitted = self._decisions.admitted
        self._manager.replicator.follow(self._decisions.acceptor.state)
        return founded

    def follow(self, now: float) -> list[Step]:
        """Applies the decisions completed since the last call, and proposes those that this node needs."""
        self._decisions.candidacies.leaves_cluster = self._manager.leaver.leaving
        steps = self._decisions.announce(now)
        # Clients may be waiting for sticky names whose owners are unreachable. Only a decision can reassign
        # those names to a reachable member.
        owners = self._manager.names.take_absent_owners()
        # If this daemon cannot vote yet, the clients that still wait will trigger the proposal again.
        if owners is not None and self._local.readiness.voting:
            steps += self._decisions.take_names(owners, self._manager.names.wanted, now)
        self._manager.rollback.follow(self._decisions.acceptor.state, now)
        if self._manager.leaver.leaving:
            self._manager.leaver.follow_decisions(is_bound=self._decisions.must_stay)
            steps += self._decisions.resign_as_elector(now)
        self._manager.replicator.follow(self._decisions.acceptor.state)
        # A new configuration object means that a decision has been applied.
        if self._config is not self._decisions.acceptor.state.config:
            before, self._config = self._config, self._decisions.acceptor.state.config
            if self._config.absent and (before is None or before.absent != self._config.absent):
                self._manager.renew_tokens(now)
            steps += self._manager.donor.follow_decisions()
            self._manager.follow_name_owners()
        if self._decisions.admitted and not self._manager.readiness.admitted:
            steps += self._manager.admit(now)
        return steps
