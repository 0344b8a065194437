"""Daemons for benchmarks."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.bench.daemons import add_allocations, call, single_daemon, start


@pytest.mark.nightly
def test_a_daemon_believes_what_it_was_given(tmp_path: Path) -> None:
    """A daemon starts with allocations that were written to its store, and allocates more."""
    with single_daemon(tmp_path) as daemon:
        start(daemon)
        daemon.terminate()
        add_allocations(daemon, 300)
        start(daemon)

        assert call(daemon, "ADD", "one-more") > 0
        assert len(daemon.ask("GET", "/v1/allocations")) == 301
