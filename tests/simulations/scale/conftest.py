"""Small clusters of the kind that `scale` measures."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from simulations.scale.fleet import Fleet, Shape
from simulations.scale.policies import POLICIES
from simulations.testbeds.hosts.processes import Daemon

NODES = 12


def fleet_of(policy: str = "ours", runs_count: int = 0, seed: str = "1") -> Fleet:
    """A cluster that has settled."""
    return Fleet(Shape(NODES, runs_count, policy), POLICIES[policy], seed)


@pytest.fixture
def fleet() -> Fleet:
    """A cluster with our gossip."""
    return fleet_of()


@pytest.fixture
def memberlist() -> Fleet:
    """A cluster with memberlist's parameters."""
    return fleet_of("memberlist")


@pytest.fixture
def selective() -> Fleet:
    """A cluster whose pushes can leave out a node."""
    return fleet_of("selective")


@pytest.fixture
def large_ring() -> Fleet:
    """A cluster with a thousand runs, whose owners are gone."""
    return fleet_of(runs_count=1000)


@pytest.fixture(autouse=True)
def _new_interpreters() -> Iterator[None]:
    """Starts daemons in new interpreters, as users do, because their time and memory are measured."""
    Daemon.is_forked = False
    yield
    Daemon.is_forked = True
