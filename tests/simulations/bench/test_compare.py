"""The comparison of two benchmark results."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from simulations.bench.compare import find_regressions
from simulations.bench.results import BenchmarkRun, Results


def results_of(path: Path, taken: BenchmarkRun) -> Results[BenchmarkRun]:
    """A results file with one run."""
    results = Results(path, BenchmarkRun)
    results.put(taken)
    return results


def test_what_is_worse_is_told_worst_first(tmp_path: Path, run_of: Callable[..., BenchmarkRun]) -> None:
    """A comparison lists longer times and lower rates, worst first, and omits equal or better values."""
    fast, slow = (results_of(tmp_path / f"{add_s}", run_of(add_s)) for add_s in (0.001, 0.004))

    changes = find_regressions(fast, slow)

    assert [(change.where, round(change.factor, 1)) for change in changes] == [
        ("cni: One caller: ADD, 0", 4.0),
        ("cni: One caller: ADDs, 0", 4.0),
    ]
    assert (changes[0].old, changes[0].new) == ("1 ms", "4 ms")
    assert find_regressions(slow, fast) == []


def test_a_slower_machine_is_no_slower_program(tmp_path: Path, run_of: Callable[..., BenchmarkRun]) -> None:
    """A comparison corrects the values for the speed of the machine."""
    old = results_of(tmp_path / "old", run_of(0.001, pace_s=0.01))
    new = results_of(tmp_path / "new", run_of(0.003, pace_s=0.03))

    assert [change.where for change in find_regressions(old, new)] == []
