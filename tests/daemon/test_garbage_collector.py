"""The pauses of the garbage collector."""

import gc

import pytest

from weaveipam.daemon.garbage_collector import short_collections


@pytest.mark.slow
def test_objects_that_outlive_a_slow_collection_are_not_visited_again() -> None:
    """Objects that survive a slow collection are not visited again, but new cycles are still collected."""
    lasting: list[list[object]] = [[] for _ in range(1_000_000)]
    try:
        with short_collections():
            gc.collect()
            assert len(gc.get_objects()) < len(lasting) / 10
            cycle: list[object] = []
            cycle.append(cycle)
            del cycle
            assert gc.collect()
    finally:
        gc.unfreeze()
