"""A real daemon for tests of Services."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.hosts.processes import Daemon, DaemonPlan
from support.loopback import own_place


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[Daemon]:
    """A cluster of one daemon with a pool for pods."""
    pools = ("pods=10.32.0.0/24",)
    made = Daemon(DaemonPlan(name="n1", directory=tmp_path / "n1", place=own_place(), join=(), pools=pools))
    made.start()
    made.wait_ready()
    yield made
    made.close()
