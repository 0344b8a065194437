"""Clusters of real nodes in virtual time."""

from __future__ import annotations

import pytest

from support.cluster import Cluster, MakeCluster, MakePool, pool


@pytest.fixture
def cluster() -> MakeCluster:
    """A factory for clusters."""
    return Cluster


@pytest.fixture
def make_pool() -> MakePool:
    """A factory for pools with one CIDR."""
    return pool


@pytest.fixture
def three(cluster: MakeCluster) -> Cluster:
    """Daemons a, b and c, which have formed a cluster and share the 256 addresses of pool p."""
    it = cluster()
    it.form("abc", pool("p", "10.0.0.0/24"))
    it.run(5)
    return it


@pytest.fixture
def upgraded(cluster: MakeCluster) -> Cluster:
    """The cluster `three` just after an upgrade from 0.1.0, so that the next decision needs all members."""
    it = cluster()
    it.form("abc", pool("p", "10.0.0.0/24"))
    it.run(5)
    it.upgrade_from_0_1()
    it.run(0.02)
    return it
