"""Real daemons for tests of the controller."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from simulations.hosts.cluster import plan_cluster
from simulations.hosts.processes import Daemon
from simulations.hosts.relay import Relay


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[list[Daemon]]:
    """A cluster of two daemons."""
    with Relay(["a", "b"]) as relay, ExitStack() as stack:
        daemons = [Daemon(plan) for plan in plan_cluster(("a", "b"), relay, tmp_path, ("pods=10.32.0.0/24",))]
        for made in daemons:
            stack.callback(made.close)
            made.start()
        for made in daemons:
            made.wait_ready()
        yield daemons
