"""
Forms a cluster with `--init seeds=A,B,C`, which lists the founding daemons (*seeds*) by name.

The seed whose name sorts first creates the *genesis*, the cluster's initial state. It waits until every other
seed has responded that it belongs to no cluster, has the same seed list, and knows no earlier identity of the
first seed. One seed list therefore cannot produce two clusters: the first seed persists the new cluster
before any other daemon learns of it, and if it later loses its disk, the other seeds know its earlier
identity. If all seeds lose their disks, only the other members can stop them (see `formation.py`).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random

from ring.ring import Peer
from weaveipam.core.forming.other_daemons import Init, OtherDaemons
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint, Pool

GENESIS_NONCE_BYTES = 16
"""The length of the random value that makes each cluster's genesis unique."""
WHY_LISTENING = "waiting a few seconds in case this daemon belongs to an existing cluster"


class Seeds:
    """Determines when the first seed may form the cluster. On all other daemons it only waits."""

    def __init__(
        self, me: Peer, init: Init, pools: tuple[Pool, ...], others: OtherDaemons, rng: Random
    ) -> None:
        self._me = me
        self._init = init
        self._pools = pools
        self._others = others
        self._rng = rng

    def decide(self, join_others: Sequence[Endpoint]) -> ClusterGenesis | None:
        """
        Returns the genesis of the new cluster if this daemon may form it now, and otherwise None.

        Args:
            join_others: The endpoints of other daemons, which a sole seed first asks for an existing cluster.
        """
        names = self._init.seeds
        if not names or self._me.name != names[0] or self._missing(join_others):
            return None
        return self.new_genesis(self._others.others[name].header.sender for name in names[1:])

    def why(self, join_others: Sequence[Endpoint]) -> str:
        """Explains why no cluster has been formed yet, and what the operator can do."""
        message = f"waiting for seed {self._init.seeds[0]} to form the cluster"
        if self._init.seeds[0] == self._me.name:
            message = WHY_LISTENING
        return self._missing(join_others) or message

    def new_genesis(self, others: Iterable[Peer] = ()) -> ClusterGenesis:
        """Returns the genesis of a new cluster whose founding members are this daemon and `others`."""
        seeds = tuple(sorted((self._me, *others)))
        return ClusterGenesis(self._rng.randbytes(GENESIS_NONCE_BYTES), seeds, self._pools, by_majority=True)

    def _missing(self, join_others: Sequence[Endpoint]) -> str:
        """Returns the reason why this daemon cannot form the cluster yet, or an empty string if it can."""
        for name in self._init.seeds:
            if name == self._me.name:
                continue
            other = self._others.others.get(name)
            if other is None or not other.has_responded:
                return f"seed {name} has not responded; check that it is running and reachable through --join"
            if other.init.consensus:
                return f"seed {name} was started with {other.init}"
            if other.init != self._init:
                return f"seed {name} was started with other seeds ({','.join(other.init.seeds) or 'none'})"
        reason = self._others.earlier_identity()
        if reason:
            return (
                f"{reason}, which may have formed a cluster: if there is one, start this daemon with --init "
                "observe; otherwise stop all seeds, remove their data directories, and start them again"
            )
        return self._others.describe_pending_inquiry(join_others) if len(self._init.seeds) == 1 else ""
