"""The benchmark of ADDs during gossip."""

from __future__ import annotations

from pathlib import Path

import pytest

from ring.address import parse_range
from simulations.bench.daemons import RANGE, cluster_daemons, start_all
from simulations.bench.gossip_load import FakeMember


@pytest.mark.nightly
def test_gossip_is_believed(tmp_path: Path) -> None:
    """The daemon learns from gossip who owns the second half of the range, and still owns the first."""
    daemon, other = cluster_daemons(tmp_path, 2, RANGE)
    with daemon, other:
        start_all((daemon, other))
        other.kill()
        with FakeMember(daemon).gossiping():
            daemon.wait(lambda: len(daemon.ask("GET", "/v1/ring")) > 10, "told much")
        (first, *others) = daemon.ask("GET", "/v1/ring")

    assert (first["owner"], first["size"]) == ("n1", parse_range(RANGE)[1].size // 2)
    assert any(other["owner"].startswith("gone-") for other in others)
