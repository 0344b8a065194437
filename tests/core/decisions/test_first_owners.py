"""The first owners of a new pool."""

from __future__ import annotations

import pytest

from ring.address import subtract
from ring.ring import Peer, Run
from weaveipam.config.pools import parse_pool
from weaveipam.core.decisions.first_owners import SHARE_MIN, first_owners
from weaveipam.core.decisions.takeover import Takeover
from weaveipam.core.protocol.values import Pool
from weaveipam.core.state.extent import added_ranges


def divided(count: int, **settings: object) -> tuple[Pool, tuple[Run, ...]]:
    """Returns a new pool and its owners among this many members. Each address has one owner."""
    pool = parse_pool({"name": "new", "ranges": ["10.0.0.0/16"], **settings})
    members = [Peer(f"n{number}", 1) for number in range(count)]
    (span,) = added_ranges((), [pool])
    takeover = Takeover(number=3, removed=(), remaining=members, foreign_uses={})
    runs = first_owners(takeover, span, [pool], members).runs
    assert not subtract(span.ranges, [run.range for run in runs])
    assert sum(part.size for part in span.ranges) == sum(run.size for run in runs)
    return pool, runs


@pytest.mark.parametrize("count", [1, 2, 3, 7, 64, 100])
@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"manual": True},
        {"limit": 5000},
        {"exclude": ["10.0.0.0/17"], "reserve": ["10.0.192.0/18"]},
        {"ranges": ["10.0.0.77-10.0.99.3"]},
        {"ranges": ["fd00::/48"]},
    ],
)
def test_each_member_can_serve_a_large_pool(count: int, settings: dict[str, object]) -> None:
    """Each member gets one range of a large pool, with usable addresses."""
    pool, runs = divided(count, **settings)
    unusable = (*pool.ranges[0].excluded, *pool.ranges[0].reserved)

    assert [f"n{number}" for number in range(count)] == [run.owner.name for run in runs]
    assert min(sum(part.size for part in subtract([run.range], unusable)) for run in runs) >= SHARE_MIN // 2


def test_shares_consist_of_whole_blocks() -> None:
    """Initial shares consist of whole blocks, so that a node needs few routes."""
    _, runs = divided(100, block_size=["/24"])

    assert {(0, 512), (0, 1024)} == {(run.start % 512, run.size) for run in runs}


@pytest.mark.parametrize(
    "settings",
    [
        {"ranges": ["10.0.0.0/24"]},
        {"block_size": ["/18"]},
        {"per_node": ["/24"]},
        {"order": "sequential"},
        {"node_selector": "kubernetes.io/hostname=n3"},
    ],
)
def test_other_pools_stay_with_the_proposer(settings: dict[str, object]) -> None:
    """A pool stays with the proposer if it is small, or if nodes need particular addresses of it."""
    assert ["n0"] == [run.owner.name for run in divided(10, **settings)[1]]
