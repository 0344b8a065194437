"""The benchmark of the load on the API server."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from simulations.bench import api_load
from simulations.bench.bench import Bench
from simulations.testbeds.apiserver import PROGRAMS, find_programs


@pytest.mark.nightly
@pytest.mark.sources
@pytest.mark.skipif(len(find_programs(os.environ)) < len(PROGRAMS), reason="no kube-apiserver is installed")
def test_the_server_counts_the_daemons(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each API server metric exists, and no request is rejected during an update."""
    monkeypatch.chdir(Path(__file__).parents[3])
    sizes = api_load.Sizes(nodes=10, pods=100, daemons=3, idle_s=1, settle_s=5)

    (table,) = api_load.measure(Bench(tmp_path, lambda _: None), sizes)

    update = {row.text: row.values[table.columns.index("a rolling update")] for row in table.rows}
    assert 0 == update.pop("refused requests")
    assert all(update.values())
