"""A command stops before it exceeds its container's memory limit."""

from __future__ import annotations

import itertools

import pytest

from weaveipam.cli.common import Failure
from weaveipam.cli.memory_budget import MemoryBudget


def test_a_listing_stops_at_the_first_entry_that_does_not_fit() -> None:
    """The rest is not read, and the message has the number that fits."""
    entries = itertools.count()

    with pytest.raises(Failure, match="the cluster has more than 1,000 keys"):
        list(MemoryBudget(2_000_000).limit(entries, 2_000, "the cluster", "keys"))
    assert next(entries) == 1001
