"""The benchmark of clients that wait for addresses of other daemons."""

from __future__ import annotations

import pytest

from simulations.bench.transfers import simulate


@pytest.mark.nightly
@pytest.mark.parametrize("ahead", [True, False])
def test_only_without_asking_ahead_somebody_waits(ahead: bool) -> None:
    """With a donor 50 ms away and 20 ADDs a second, clients wait only if the daemon does not prefetch."""
    clients = simulate(0.05, 20, 300, prefetch=ahead)

    assert (clients.refused, clients.immediate_count + len(clients.waited_s)) == (0, 300)
    assert bool(clients.waited_s) == (not ahead)
