"""The commands `bench`, `bench-compare` and `scale`."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import CliRunner

from simulations.bench.cli import PAGE
from simulations.bench.registry import BENCHMARKS
from simulations.bench.results import BenchmarkRun, Results
from simulations.cli import program


@pytest.mark.nightly
def test_an_interrupted_run_continues(tmp_path: Path, taken: BenchmarkRun) -> None:
    """An interrupted run names the remaining parts. The same command measures those, and keeps the others."""
    out = tmp_path / "b.md"
    Results(out.with_suffix(".json"), BenchmarkRun).put(taken)
    command = ["bench", "--only", "queries,mass-start", "--share", "0.0005", "--out", str(out)]
    with subprocess.Popen([sys.executable, "-m", "simulations", *command], stderr=subprocess.PIPE) as first:
        assert first.stderr is not None
        assert any(b"mass-start: Mass pod start" in line for line in first.stderr)
        first.terminate()
        assert b"remaining: mass-start. Repeat the command" in first.stderr.read()

    second = CliRunner().invoke(program, command)

    assert (130, 0) == (first.returncode, second.exit_code)
    assert "## Pods at once" in second.stdout
    assert "## Queries" not in second.stdout
    stored = {run.name for run in Results(out.with_suffix(".json"), BenchmarkRun)}
    assert stored == {"cni", "mass-start", "queries"}
    assert out.read_text().startswith("# Benchmarks")
    assert not [*tmp_path.glob("*.progress")]


def test_every_part_is_published() -> None:
    """The manual has the results of every part, and of no other."""
    stored = Results(Path(__file__).parents[3] / PAGE.with_suffix(".json"), BenchmarkRun)

    assert {run.name for run in stored} == BENCHMARKS.keys()


@pytest.mark.nightly
def test_a_part_that_fails_leaves_the_others(tmp_path: Path) -> None:
    """The page is written, the error names the failed part, and the exit status is 1."""
    out, deep = tmp_path / "b.md", tmp_path / ("deep" * 25)  # too long a path for a daemon's sockets
    deep.mkdir()
    command = [sys.executable, "-m", "simulations", "bench", "--only", "mass-start,routes", "--share", "0.01"]
    ran = subprocess.run(
        [*command, "--out", out], env={**os.environ, "TMPDIR": str(deep)}, capture_output=True, check=False
    )

    assert ran.returncode == 1
    assert b"mass-start was not measured" in ran.stderr
    assert b"## Routes per node" in ran.stdout
    assert out.exists()


@pytest.mark.nightly
def test_scale_measures_writes_and_goes_on(tmp_path: Path) -> None:
    """The first `scale` call performs the runs, the second reuses them, and `--again` repeats them."""
    out = tmp_path / "s.md"
    command = ["scale", "--nodes", "4", "--only", "mass-restart", "--json", str(tmp_path / "s.json")]
    pages = set()
    for more, is_measured in (([], True), ([], False), (["--again"], True)):
        outcome = CliRunner().invoke(program, [*command, "--out", str(out), *more])
        assert outcome.exit_code == 0, outcome.output
        assert ("mass-restart, 4 nodes, 5 of 5" in outcome.output) is is_measured
        pages.add(out.read_text())
        out.unlink()

    (page,) = pages
    assert "| Membership converges after 90 % of the nodes restart |" in page


def test_the_page_is_rewritten_without_measuring(tmp_path: Path, taken: BenchmarkRun) -> None:
    """With an empty `--only`, the results are unchanged, and the page is generated from them."""
    out = tmp_path / "b.md"
    Results(out.with_suffix(".json"), BenchmarkRun).put(taken)
    before = out.with_suffix(".json").read_text()

    outcome = CliRunner().invoke(program, ["bench", "--only", "", "--out", str(out)])

    assert (outcome.exit_code, outcome.output) == (0, "")
    assert out.with_suffix(".json").read_text() == before
    assert out.read_text().startswith("# Benchmarks")


def test_a_comparison_says_what_got_slower(tmp_path: Path, run_of: Callable[..., BenchmarkRun]) -> None:
    """`bench-compare` exits with status 1 if something became slower, and with 0 otherwise."""
    old, new = tmp_path / "old.json", tmp_path / "new.json"
    Results(old, BenchmarkRun).put(run_of(0.001))
    Results(new, BenchmarkRun).put(run_of(0.002))

    outcome = CliRunner().invoke(program, ["bench-compare", str(old), str(new)])
    assert outcome.exit_code == 1
    assert "2.00 times  cni: One caller: ADD, 0: 1 ms -> 2 ms" in outcome.output

    outcome = CliRunner().invoke(program, ["bench-compare", str(new), str(old)])
    assert (outcome.exit_code, outcome.output) == (0, "no regressions found\n")


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        (["bench", "--only", "cnl"], "there is no benchmark 'cnl'. Use one or more of cni"),
        (["bench", "--share", "0"], "0"),
        (["bench", "--out", "/nowhere/b.md"], "the directory /nowhere does not exist"),
        (["scale", "--nodes", "ten"], "not a list of numbers"),
        (["scale", "--nodes", "1"], "not a list of numbers"),
        (["scale", "--only", "idel"], "no measurement 'idel'"),
        (["scale", "--nodes", "2", "--json", __file__], "is not a results file"),
    ],
)
def test_mistakes_are_told(arguments: list[str], why: str) -> None:
    """A wrong option gives an error message and exit status 2 before anything runs."""
    outcome = CliRunner().invoke(program, arguments)
    assert outcome.exit_code == 2
    assert why in outcome.output
