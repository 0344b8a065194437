"""Clusters of real nodes in virtual time."""

from __future__ import annotations

import pytest

from support.cluster import Cluster, MakeCluster, MakePool, pool


@pytest.fixture
def cluster() -> MakeCluster:
    """How to make a cluster."""
    return Cluster


@pytest.fixture
def make_pool() -> MakePool:
    """How to make a pool of one CIDR."""
    return pool


@pytest.fixture
def three(cluster: MakeCluster) -> Cluster:
    """Daemons a, b and c, which have formed a cluster and share the 256 addresses of pool p."""
    it = cluster()
    it.form("abc", pool("p", "10.0.0.0/24"))
    it.run(5)
    return it


@pytest.fixture
def mixed(cluster: MakeCluster) -> Cluster:
    """As `three`, but c has the previous wire version. So each decision needs all members."""
    it = cluster()
    it.previous = {"c"}
    it.form("abc", pool("p", "10.0.0.0/24"))
    it.run(5)
    return it
