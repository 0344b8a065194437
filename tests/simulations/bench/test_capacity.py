"""The benchmark that compares a shared pool with a static split."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.bench import capacity
from simulations.bench.bench import Bench


@pytest.mark.nightly
def test_both_sides_are_filled_until_a_pod_is_rejected(tmp_path: Path) -> None:
    """The split ends with one node's subnet, whereas the daemons use the whole pool unless isolated."""
    (table,) = capacity.measure(Bench(tmp_path, lambda _: None, share=0.25), 4)

    rows = {row.text: row.values for row in table.rows}
    ours, split = rows["Pods on an isolated node"]
    assert ours in range(capacity.KUBELET_PODS_MAX, 1024 // 4 + 1)
    assert split == 253
    assert rows["Pods under uneven load"] == [253, 154]
