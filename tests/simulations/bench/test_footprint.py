"""The memory and CPU time that a daemon uses."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.bench.bench import Bench
from simulations.bench.footprint import measure


@pytest.mark.nightly
def test_a_daemon_starts_with_what_it_gave(tmp_path: Path) -> None:
    """Each kind of start is measured, and stored allocations use memory."""
    (table,) = measure(Bench(tmp_path, lambda _: None, share=0.1), (5_000,))

    *_, memory = (row.values for row in table.rows)
    assert table.columns == ["new", "again", "with 5,000 allocations"]
    assert (memory[2] or 0) > (memory[1] or 0)
