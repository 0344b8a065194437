"""A daemon joins a cluster with many pools."""

from __future__ import annotations

import pytest

from support.cluster import Cluster, pool
from weaveipam.core.node.packets import ENCODE_BATCH
from weaveipam.core.protocol.requests.pools import ChangePool


@pytest.mark.slow
def test_a_configuration_that_is_encoded_in_pieces_arrives_whole() -> None:
    """A new daemon gets all pools of a large configuration."""
    it = Cluster()
    it.form("a", *(pool(f"p{number:03}", f"10.0.{number}.0/24") for number in range(ENCODE_BATCH)))
    it.run(1)
    it.answer("a", ChangePool("q", None, pool("q", "10.1.0.0/24")))
    it.add("b", join="a")
    it.run(1)

    assert it.status("b").ready
    assert [use.pool for use in it.status("b").pools] == [use.pool for use in it.status("a").pools]
