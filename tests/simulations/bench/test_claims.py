"""The benchmark of address claims."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from simulations.bench import claims
from simulations.bench.bench import Bench
from simulations.testbeds.apiserver import PROGRAMS, find_programs


@pytest.mark.nightly
@pytest.mark.sources
@pytest.mark.skipif(len(find_programs(os.environ)) < len(PROGRAMS), reason="no kube-apiserver is installed")
def test_claims_are_served(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The table has the rate for each number of addresses in use."""
    monkeypatch.chdir(Path(__file__).parents[3])
    (table,) = claims.measure(Bench(tmp_path, lambda _: None, share=0.1), (0, 50))

    assert [0, 50] == table.columns
    assert all(value for value in table.rows[0].values)
