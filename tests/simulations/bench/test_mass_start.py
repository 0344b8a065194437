"""The benchmark of many pods that start together."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.bench import mass_start
from simulations.bench.bench import Bench


@pytest.mark.nightly
def test_all_pods_have_the_same_address_after_all_daemons_were_killed(tmp_path: Path) -> None:
    """No pod is refused, and no allocation is lost."""
    (table,) = mass_start.measure(Bench(tmp_path, lambda _: None, share=0.05), 2)

    rows = {row.text: row for row in table.rows}
    assert not any(any(row.missed()) for row in table.rows)
    assert rows["allocations lost"].values == [None, None, 0]
    assert max(value or 0 for value in rows["all have"].values) < float("inf")
