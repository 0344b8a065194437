"""The benchmark with as many pods as addresses."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.bench import exhaustion
from simulations.bench.bench import Bench


@pytest.mark.nightly
def test_every_address_is_handed_out(tmp_path: Path) -> None:
    """No pod is refused, at whichever daemon it starts, and released addresses are used again."""
    (table,) = exhaustion.measure(Bench(tmp_path, lambda _: None, share=0.05), 2)

    rows = {row.text: row.values for row in table.rows}
    assert rows["pods refused"] == [0, 0]
    assert max(value or 0 for value in rows["all"]) < float("inf")
