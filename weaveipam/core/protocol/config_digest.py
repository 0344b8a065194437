"""
Computes digests of the cluster configuration.

The configuration is the result of a numbered sequence of consensus decisions (see `decisions`). Members
compare its digest to detect a split brain, in which two different decisions have the same number.

A cluster can have thousands of pools, and a decision changes only a few. The pools therefore enter the digest
as a sum of their individual digests, which can be updated without hashing all of them again.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from ring.ring import TOTALS
from weaveipam.core.protocol.codec import value_digest
from weaveipam.core.protocol.decisions import ClusterConfig, differences
from weaveipam.core.protocol.values import Pool, RingRuns


class PoolDigestSum(NamedTuple):
    """A list of pools and the sum of their digests, which can be updated incrementally."""

    pools: Sequence[Pool] = ()
    total: int = 0

    def of(self, pools: Sequence[Pool]) -> PoolDigestSum:
        """Returns the sum for another list of pools, hashing only the pools that differ."""
        total = self.total
        for _, before, after in differences(self.pools, pools):
            total += 0 if after is None else value_digest(after)
            total -= 0 if before is None else value_digest(before)
        return PoolDigestSum(pools, total % TOTALS)


def config_digest(config: ClusterConfig, pool_sum: PoolDigestSum) -> int:
    """
    Returns a 64-bit digest of a configuration. The digest is never 0.

    It covers the pools, the networks, the electors, and the members whose removal is pending (`closed`). Of
    the removals and ownership changes, it covers only those that the last decision made. That is enough,
    because members compare their digests before each decision.

    Args:
        config: The configuration to hash.
        pool_sum: The sum for any list of pools. The more of these pools are in `config`, the less has to be
            hashed.
    """
    number = config.number
    # The ring entries that a decision creates have the version `(number, 0)`.
    statements = (
        RingRuns(statement.ring, tuple([run for run in statement.runs if run.token == (number, 0)]))
        for statement in config.statements
    )
    without_pools = ClusterConfig(
        number,
        config.electors,
        (),
        tuple(removal for removal in config.removed if removal.number == number),
        config.networks,
        closed=config.closed,
        statements=tuple(statement for statement in statements if statement.runs),
    )
    return (pool_sum.of(config.pools).total + value_digest(without_pools)) % TOTALS or 1
