"""
Helpers that size the requests of a scenario, so that it passes with any number of nodes and any pool.

They work on a `Stage`, which is the interface through which a scenario controls its cluster.
"""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.stage import Stage

BURST_DIVISOR = 5
"""`try_allocate` requests at most one in this many addresses, because the others may not be free."""
IMBALANCE_MAX = 16
"""
The greatest factor by which a daemon's addresses can fall short of an even share.

Shares are uneven because a new daemon gets at most the largest aligned block that another daemon has free.
"""


def minimum_share(stage: Stage) -> int:
    """
    Returns how many free addresses every daemon is sure to own while the pool is nearly empty.

    A daemon can allocate that many addresses even if it is isolated. The result is 0 if the pool is small.
    """
    return stage.pool_size // (IMBALANCE_MAX * len(stage.names))


def try_allocate(stage: Stage, at: Sequence[str]) -> bool:
    """
    Requests an address from each daemon in `at`, and returns whether all requests succeeded.

    If the pool is small, only some of the daemons get a request.
    """
    count = min(len(at), stage.pool_size // BURST_DIVISOR)
    return stage.burst(count, at) == count
