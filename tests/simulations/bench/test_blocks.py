"""The benchmark that counts the ranges of a busy pool."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.bench import blocks
from simulations.bench.bench import Bench


@pytest.mark.nightly
def test_blocks_save_routes(tmp_path: Path) -> None:
    """With `block_size`, a pool that is half full has fewer ranges and routes."""
    (table,) = blocks.measure(Bench(tmp_path, lambda _: None, share=0.4))

    for row in table.rows:
        plain, whole, *_ = (value or 0 for value in row.values)
        assert whole < plain
