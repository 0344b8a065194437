"""Fixtures for the tests of the gRPC services."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.bench.daemons import single_daemon, start
from simulations.testbeds.hosts.processes import Daemon


@pytest.fixture(scope="module")
def daemon() -> Iterator[Daemon]:
    """One daemon for all tests of a module."""
    with tempfile.TemporaryDirectory() as directory, single_daemon(Path(directory)) as started:
        start(started)
        yield started
