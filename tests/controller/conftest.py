"""Real daemons for tests of the controller."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.hosts.relay import Relay
from support.loopback import own_place


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[Daemon]:
    """A cluster of one daemon with a pool for pods."""
    yield from _alone(tmp_path)


@pytest.fixture(scope="module")
def module_daemon(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    """A cluster of one daemon with a pool for pods, shared by all tests of a module."""
    yield from _alone(tmp_path_factory.mktemp("daemon"))


def _alone(folder: Path) -> Iterator[Daemon]:
    pools = ("pods=10.32.0.0/24",)
    made = Daemon(DaemonPlan(name="n1", directory=folder / "n1", place=own_place(), join=(), pools=pools))
    made.start()
    made.wait_ready()
    yield made
    made.close()


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[list[Daemon]]:
    """A cluster of two daemons."""
    yield from _cluster(("a", "b"), tmp_path)


@pytest.fixture
def trio(tmp_path: Path) -> Iterator[list[Daemon]]:
    """A cluster of three daemons, which keeps its quorum while one is down."""
    yield from _cluster(("a", "b", "c"), tmp_path)


def _cluster(names: tuple[str, ...], folder: Path) -> Iterator[list[Daemon]]:
    with Relay([*names]) as relay, ExitStack() as stack:
        daemons = [Daemon(plan) for plan in plan_cluster(names, relay, folder, ("pods=10.32.0.0/24",))]
        for made in daemons:
            stack.callback(made.close)
            made.start()
        for made in daemons:
            made.wait_ready()
        yield daemons
