"""The settings `pod_cidr` and `block_size` of a pool; `test_pernode` has `per_node`."""

from __future__ import annotations

from typing import Any

import pytest

from ring.address import Family
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import BlockSize, NodeBlock

DUAL = ["10.244.0.0/16", "fd00::/48"]


@pytest.mark.parametrize("table", [{"pod_cidr": True}, {"pod_cidr": True, "per_node": ["/25", "/64"]}])
def test_a_pod_cidr_has_the_size_of_kubernetes(table: dict[str, Any]) -> None:
    """A `pod_cidr` pool defaults to the block size of Kubernetes, and needs `per_node` only for another."""
    pool = parse_pool({"name": "pods", "ranges": DUAL, **table})

    length = 25 if "per_node" in table else 24
    assert (NodeBlock(Family.V4, length), NodeBlock(Family.V6, 64)) == pool.per_node
    assert pool == parse_pool(pool_table(pool))


def test_the_size_of_blocks_is_read() -> None:
    """`block_size` takes one prefix length per family, and survives printing and parsing."""
    pool = parse_pool({"name": "pods", "ranges": DUAL, "block_size": ["/26", "/122"]})

    assert (BlockSize(Family.V4, 26), BlockSize(Family.V6, 122)) == pool.block_size
    assert pool == parse_pool(pool_table(pool))


@pytest.mark.parametrize(
    ("table", "expected"),
    [
        ({"block_size": ["/26"]}, "block_size: expected one prefix length for each family (IPv4 and IPv6)"),
        ({"block_size": ["/12", "/122"]}, "block_size: 10.244.0.0/16 has no whole /12"),
        ({"block_size": ["/26", "/122"], "per_node": ["/24", "/64"]}, "Remove block_size"),
        ({"block_size": ["/26", "/122"], "pod_cidr": True}, "Remove block_size"),
        ({"block_size": ["/26", "/122"], "order": "sequential"}, 'with order = "sequential"'),
        ({"pod_cidr": "yes"}, "pod_cidr: expected true or false, not 'yes'"),
    ],
)
def test_wrong_settings_are_refused(table: dict[str, Any], expected: str) -> None:
    """An invalid setting is rejected with a message that gives the key and the reason."""
    with pytest.raises(ValueError, match=r".") as caught:
        parse_pool({"name": "pods", "ranges": DUAL, **table})

    assert expected in str(caught.value)
