"""Pools select a node by the labels that it has in Kubernetes, also after a change."""

from __future__ import annotations

import pytest

from support.cluster import MakeCluster
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Release
from weaveipam.core.protocol.requests.settings import SetNodeLabels

POOLS = (
    parse_pool({"name": "all", "ranges": "10.1.0.0/24"}),
    parse_pool({"name": "a", "ranges": "10.2.0.0/24", "node_selector": "zone=a"}),
    parse_pool({"name": "blocks", "ranges": "10.3.0.0/24", "node_selector": "zone=b", "per_node": "/26"}),
)


def test_a_changed_label_selects_other_pools(cluster: MakeCluster) -> None:
    """A changed node label selects other pools, including per-node ones. Existing addresses stay."""
    made = cluster(1)
    made.form("abc", *POOLS)
    made.run(5)
    found = [made.allocate("a", "pod-1").addresses[0].pool]
    for number, zone in enumerate(("a", "b", "c"), 2):
        made.answer("a", SetNodeLabels((("zone", zone),)))
        made.run(5)
        found.append(made.allocate("a", f"pod-{number}").addresses[0].pool)

    assert ["all", "a", "blocks", "all"] == found
    assert "all" == made.allocate("a", "pod-1").addresses[0].pool
    assert "all" == made.allocate("b", "pod-9").addresses[0].pool


@pytest.mark.slow
def test_a_node_that_is_no_longer_selected_gives_up_its_block(cluster: MakeCluster) -> None:
    """A node that is no longer selected keeps its block until its last pod there ends, and then frees it."""
    pool = parse_pool({"name": "p", "ranges": "10.1.0.0/24", "node_selector": "zone=a", "per_node": "/25"})
    made = cluster(1)
    made.form("abc", pool)
    for name in "ab":
        made.answer(name, SetNodeLabels((("zone", "a"),)))
    made.run(10)
    block = made.allocate("a", "pod").addresses[0].range.start >> 7
    made.answer("a", SetNodeLabels((("zone", "b"),)))
    made.answer("c", SetNodeLabels((("zone", "a"),)))
    made.run(30)
    refusal = made.answer("c", Allocate("early"))
    made.answer("a", Release("pod"))
    made.run(90)

    assert isinstance(refusal, Refusal)
    assert Reason.EXHAUSTED is refusal.reason
    assert block == made.allocate("c", "pod").addresses[0].range.start >> 7
