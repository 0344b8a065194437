"""A synthetic benchmark run, of the kind that any benchmark produces."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from simulations.bench.results import BenchmarkRun, Row, Table
from simulations.testbeds.hosts.processes import Daemon


def _run_of(add_s: float, pace_s: float = 0.01) -> BenchmarkRun:
    rows = [
        Row(text="ADD", unit="s", values=[add_s, 0.002], bar=0.003),
        Row(text="ADDs", unit="/s", values=[1 / add_s, None], more_is_better=True),
        Row(text="beside host-local", unit="x", values=[5.0, 50.0], bar=[4.0, 100.0], more_is_better=True),
    ]
    table = Table(
        title="One caller",
        text="Medians.",
        columns=[0, 1000],
        rows=rows,
        across="addresses in use",
    )
    return BenchmarkRun(
        name="cni",
        commit="abcdef",
        date="2026-01-02",
        wall_s=12.0,
        machine="a machine",
        pace_s=pace_s,
        share=1.0,
        tables=[table],
        release="1.2.3",
    )


@pytest.fixture
def run_of() -> Callable[..., BenchmarkRun]:
    """Returns a factory that builds a run from the time of its first ADD and the machine's speed."""
    return _run_of


@pytest.fixture
def taken() -> BenchmarkRun:
    """A run on a fast machine."""
    return _run_of(0.001)


@pytest.fixture(autouse=True)
def _new_interpreters() -> Iterator[None]:
    """Starts daemons in new interpreters, as users do, because their time and memory are measured."""
    Daemon.is_forked = False
    yield
    Daemon.is_forked = True
