"""The benchmark of the controller with many pools."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from simulations.bench import many_pools
from simulations.bench.bench import Bench
from simulations.testbeds.apiserver import PROGRAMS, find_programs


@pytest.mark.nightly
@pytest.mark.sources
@pytest.mark.skipif(len(find_programs(os.environ)) < len(PROGRAMS), reason="no kube-apiserver is installed")
def test_all_objects_are_served(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The controller serves all objects, so each table of the benchmark contains times."""
    monkeypatch.chdir(Path(__file__).parents[3])
    benches = [Bench(tmp_path / name, lambda _: None, share=0.1) for name in "abc"]
    for bench in benches:
        bench.directory.mkdir()
    (leader,) = many_pools.new_leader(benches[0], many_pools.Sizes(leader_instances=2, leader_pools=2))
    others = many_pools.more_instances(benches[1], 5) + many_pools.more_pools(benches[2], 6)

    assert all(row.values[0] for row in leader.rows)
    assert [[1, 5], [1, 6]] == [table.columns for table in others]
    assert all(all(row.values) for table in others for row in table.rows)
