"""The file that stores benchmark results."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from simulations.bench.results import BenchmarkRun, FleetRun, Results, Row


def test_a_bar_is_missed_on_its_wrong_side() -> None:
    """A value misses its bar if it is on the wrong side of it. Missing values never do."""
    row = Row(text="", unit="s", values=[1.0, 3.0, None], bar=2.0)
    assert row.missed() == [False, True, False]

    row = Row(text="", unit="x", values=[1.0, 3.0, 1.0], bar=[2.0, 2.0, None], more_is_better=True)
    assert row.missed() == [True, False, False]


def test_a_file_has_the_latest_run_of_each_part(tmp_path: Path, taken: BenchmarkRun) -> None:
    """The file returns what was written. A new run replaces the last run of the same part."""
    path = tmp_path / "b.json"
    Results(path, BenchmarkRun).put(taken)
    Results(path, BenchmarkRun).put(replace(taken, name="other"))
    Results(path, BenchmarkRun).put(replace(taken, wall_s=7.0))

    held = [*Results(path, BenchmarkRun)]
    assert [(taken.name, taken.wall_s) for taken in held] == [("cni", 7.0), ("other", taken.wall_s)]
    assert held[0].tables == taken.tables


def test_a_file_has_the_latest_run_of_each_size_and_seed(tmp_path: Path) -> None:
    """The file returns all runs in order, with each kind of reading."""
    path = tmp_path / "scale.json"
    runs = [
        FleetRun("spread-0", nodes, seed, "abc", 1.5, {"last_s": [0.1, 0.2], "copies": 12.0, "equal_s": None})
        for nodes in (10, 100)
        for seed in (0, 1)
    ]
    for run in [replace(runs[0], commit="replaced"), *reversed(runs)]:
        Results(path, FleetRun).put(run)

    assert list(Results(path, FleetRun)) == runs


def test_a_new_run_is_rounded_as_in_the_file(tmp_path: Path, taken: BenchmarkRun) -> None:
    """A run that was just added equals the run that is later read from the file."""
    results = Results(tmp_path / "b.json", BenchmarkRun)
    results.put(replace(taken, wall_s=1.23456789))

    assert [run.wall_s for run in results] == [1.2346]
    assert list(results) == list(Results(tmp_path / "b.json", BenchmarkRun))


def test_a_file_that_names_plots_can_be_read(tmp_path: Path, taken: BenchmarkRun) -> None:
    """A results file that still lists plots can be read, so earlier commits stay comparable."""
    path = tmp_path / "b.json"
    Results(path, BenchmarkRun).put(taken)
    document = json.loads(path.read_text())
    document["parts"][0]["tables"][0]["drawn"] = ["ADD"]
    path.write_text(json.dumps(document))

    assert list(Results(path, BenchmarkRun)) == [taken]


def test_a_file_of_the_other_command_is_refused(tmp_path: Path, taken: BenchmarkRun) -> None:
    """A results file of the other command is rejected, because a wrong option would overwrite it."""
    Results(tmp_path / "b.json", BenchmarkRun).put(taken)
    with pytest.raises(KeyError):
        Results(tmp_path / "b.json", FleetRun)
