"""The benchmark of ADD and DEL, compared with host-local."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.bench import cni
from simulations.bench.bench import Bench
from simulations.bench.plugins import HOST_LOCAL, PLUGIN_DIRECTORIES

pytest.importorskip("ziglang", reason="the C compiler of PyPI's ziglang is not installed")


@pytest.mark.nightly
@pytest.mark.skipif(
    not any((directory / HOST_LOCAL).exists() for directory in PLUGIN_DIRECTORIES),
    reason="no containernetworking-plugins",
)
def test_all_programs_are_called_under_every_load(tmp_path: Path) -> None:
    """Each row for ADD has a value for each number of addresses."""
    single, *many = cni.measure(Bench(tmp_path, lambda _: None, share=0.01), [0])

    rows = {row.text: row.values for row in single.rows}
    assert all(None not in values for text, values in rows.items() if "ADD, " in text)
    assert [table.columns for table in many] == [cni.CONCURRENCY_LEVELS]
