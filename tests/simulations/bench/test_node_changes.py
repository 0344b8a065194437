"""The benchmark of Node updates."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from simulations.bench import node_changes
from simulations.bench.bench import Bench
from simulations.testbeds.apiserver import PROGRAMS, find_programs


@pytest.mark.nightly
@pytest.mark.sources
@pytest.mark.skipif(len(find_programs(os.environ)) < len(PROGRAMS), reason="no kube-apiserver is installed")
def test_changes_are_handled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The table has a time for each number of Nodes."""
    monkeypatch.chdir(Path(__file__).parents[3])
    (table,) = node_changes.measure(Bench(tmp_path, lambda _: None, share=0.1), (5, 50))

    assert [5, 50] == table.columns
    assert all(table.rows[0].values)
