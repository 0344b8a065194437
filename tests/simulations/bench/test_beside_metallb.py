"""The benchmark beside MetalLB."""

from __future__ import annotations

import os

import pytest

from simulations.bench.registry import BENCHMARKS
from simulations.bench.run_benchmark import run_benchmark
from simulations.testbeds.apiserver import PROGRAMS, find_programs
from simulations.testbeds.hosts.namespaces import why_unavailable


@pytest.mark.nightly
@pytest.mark.root
@pytest.mark.timeout(900)
@pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}")
@pytest.mark.skipif(len(find_programs(os.environ)) < len(PROGRAMS), reason=f"needs {', '.join(PROGRAMS)}")
def test_each_step_is_measured() -> None:
    """Services are announced and fail over, so each time and size is positive, unless noise can hide it."""
    (table,) = run_benchmark("metallb", BENCHMARKS["metallb"], 0.04, lambda _: None).tables

    assert all(row.values[0] for row in table.rows if row.unit and not row.is_difference)
