"""The benchmark of the enforcer of NetworkPolicies."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.bench import enforcer
from simulations.bench.bench import Bench
from simulations.testbeds.hosts.namespaces import why_unavailable
from support.product_images import packaged
from support.supplied import supplied


@pytest.mark.nightly
@pytest.mark.root
@pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}")
def test_each_cluster_carries_traffic(tmp_path: Path) -> None:
    """The traffic is measured in all clusters, and the memory in those with kube-router."""
    supplied("kube-router")
    packaged("ipset")

    (table,) = enforcer.measure(Bench(tmp_path, lambda _: None, share=0.01))

    *traffic, memory = table.rows
    assert all(value for row in traffic for value in row.values)
    assert [False, True, True] == [*map(bool, memory.values)]
