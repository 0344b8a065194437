"""The benchmark of failover."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from simulations.bench import failover
from simulations.bench.bench import Bench
from simulations.testbeds.apiserver import PROGRAMS, find_programs
from simulations.testbeds.hosts.namespaces import why_unavailable


@pytest.mark.nightly
@pytest.mark.root
@pytest.mark.sources
@pytest.mark.skipif(len(find_programs(os.environ)) < len(PROGRAMS), reason="no kube-apiserver is installed")
@pytest.mark.skipif(
    not shutil.which("keepalived"), reason="keepalived is missing: apt-get install keepalived"
)
def test_the_last_node_takes_over(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The table has a failover time for each setting and for keepalived, even with one node left."""
    if why := why_unavailable():
        pytest.skip(why)
    monkeypatch.chdir(Path(__file__).parents[3])
    table, works, idle = failover.measure(
        Bench(tmp_path_factory.mktemp("bench"), lambda _: None, share=0.1), (2,)
    )

    assert 4 == len(table.rows)
    assert all(row.values[0] for row in table.rows)
    assert all(row.values[0] is not None for row in works.rows)
    assert all(all(row.values) for row in idle.rows)
