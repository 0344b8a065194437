"""In a pool with `block_size`, members exchange whole blocks while there are free ones."""

from __future__ import annotations

import pytest

from ring.address import Family, Range, union
from support.cluster import Cluster, MakeCluster
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import RingId

V4 = RingId("default", Family.V4)
BLOCK = 64
POOL = parse_pool({"name": "pods", "ranges": "10.244.0.0/21", "gateway": "none", "block_size": "/26"})


def owned(cluster: Cluster, name: str) -> tuple[Range, ...]:
    """The ranges that a daemon owns."""
    runs = cluster.ring(name, V4).runs
    return union(Range(run.start, run.stop) for run in runs if run.owner.name == name)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_busy_node_gets_whole_blocks(cluster: MakeCluster, seed: int) -> None:
    """A busy node gets another whole block whenever it runs short."""
    made = cluster(seed)
    made.form("abc", POOL)
    made.run(5)
    made.add("d", join="a")
    made.run(5)
    for number in range(3 * BLOCK):
        made.allocate("d", f"pod-{number}")
    made.run(5)

    ranges = owned(made, "d")
    assert sum(addresses.size for addresses in ranges) >= 3 * BLOCK
    assert all(addresses.start % BLOCK == 0 == addresses.stop % BLOCK for addresses in ranges)


@pytest.mark.slow
def test_a_full_node_gets_parts_of_blocks(cluster: MakeCluster) -> None:
    """When no whole block is free, a node gets parts of blocks, until it has all remaining addresses."""
    made = cluster(1)
    small = parse_pool({"name": "pods", "ranges": "10.244.0.0/24", "gateway": "none", "block_size": "/26"})
    made.form("abc", small)
    made.run(5)
    for name in "abc":
        made.allocate(name, "first")
    for number in range(254 - 3):
        made.allocate("a", f"pod-{number}")
    refusal = made.answer("a", Allocate("one-more"))

    assert isinstance(refusal, Refusal)
    assert Reason.EXHAUSTED is refusal.reason
