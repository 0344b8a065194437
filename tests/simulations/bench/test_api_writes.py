"""The benchmark of writes to the API server."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from simulations.bench import api_writes
from simulations.bench.bench import Bench
from simulations.testbeds.apiserver import PROGRAMS, find_programs


@pytest.mark.nightly
@pytest.mark.root
@pytest.mark.sources
@pytest.mark.skipif(len(find_programs(os.environ)) < len(PROGRAMS), reason="no kube-apiserver is installed")
def test_no_object_is_written_by_every_node(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With more nodes than the target allows writes, every operation meets it, and writes are counted."""
    monkeypatch.chdir(Path(__file__).parents[3])
    bench = Bench(tmp_path_factory.mktemp("writes"), lambda _: None, share=0.15)

    (table,) = api_writes.measure(bench, [200])

    writes = {row.text: row.values[0] for row in table.rows}
    assert table.columns == [30]
    assert not any(any(row.missed()) for row in table.rows), writes
    assert writes["A range is added to a Service pool"]
