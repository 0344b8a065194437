"""
Implements the `run` command: runs plans, reports their outcomes, and returns the exit status.

A `Plan` holds the parameters of one simulation run, and an `Outcome` holds its result.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Protocol, TextIO

from simulations.progress import Meter
from simulations.report.formatting import noun
from simulations.simulator.cluster_dask import run_on
from simulations.simulator.outcome import Outcome
from simulations.simulator.parallel import attempt, cores, run_all
from simulations.simulator.plan import Plan
from simulations.simulator.shrink import NotFailingError, shrink
from simulations.simulator.summary import summarize_run, summarize_runs

EXIT_HELD, EXIT_VIOLATED, EXIT_ERROR, EXIT_INTERRUPTED = 0, 1, 2, 130

STDOUT = "-"
"""The file name that stands for standard output."""

CHARTS_MAX = 20
"""
The limit on runs that keep their chart data. It applies separately to failed runs and to the first runs.
"""

_FAILED_SHOWN_MAX = 5


class Run(Protocol):
    """A function that runs a plan. It must be a module-level function, so that workers can import it."""

    def __call__(self, plan: Plan, watch: Callable[[float], None] = ...) -> Outcome:
        """Returns the plan's outcome. `watch` is called periodically with the progress, from 0 to 1."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionOptions:
    """How to run the plans, and where to write their outcomes."""

    json_file: str | None = None
    html_file: str | None = None
    shrink: bool = False
    stop_at_first: bool = False
    jobs: int | None = None
    """The number of worker processes, or None for one per CPU."""
    dask: str | None = None
    """The address of a Dask scheduler, or None to run on this machine."""
    faults: Collection[str] = ()
    """The names of the random faults that shrinking can omit."""

    @property
    def screen(self) -> TextIO:
        """The stream for messages: standard error if JSON goes to standard output."""
        return sys.stderr if self.json_file == STDOUT else sys.stdout


@dataclass(slots=True)
class _Results:
    outcomes: list[Outcome] = field(default_factory=list)
    interrupted: bool = False
    wall_seconds: float = 0.0


def run_session(plans: Sequence[Plan], run: Run, options: SessionOptions) -> int:
    """
    Runs all plans, reports their outcomes, and returns the exit status.

    Args:
        plans: The plans to run. There must be at least one.
        run: The function that runs one plan.
        options: How to run the plans, and where to write the outcomes.

    Raises:
        ClusterError: the Dask cluster cannot be used. No outcome is reported.
    """
    results = _run_plans(plans, run, options)
    outcomes = sorted(results.outcomes, key=lambda outcome: outcome.seed)
    if len(plans) == 1:
        lines = [line for outcome in outcomes for line in summarize_run(outcome)]
    else:
        lines = summarize_runs(outcomes, results.wall_seconds) if outcomes else []
    _print_lines(lines, options.screen)
    if results.interrupted:
        progress = f"{len(outcomes)} of {noun(len(plans), 'run')} completed"
        _print_lines([f"interrupted: {progress}; the first is `{plans[0].command()}`"], sys.stderr)
    _write_files(outcomes, options)
    failure = next((outcome for outcome in outcomes if not outcome.held), None)
    if failure is None:
        return EXIT_INTERRUPTED if results.interrupted else EXIT_HELD
    if options.shrink and not results.interrupted:
        _shrink(next(plan for plan in plans if plan.seed == failure.seed), run, options)
    return EXIT_VIOLATED


def conclude(outcome: Outcome, options: SessionOptions) -> int:
    """Prints and writes the outcome of a run that was executed elsewhere, and returns the exit status."""
    _print_lines(summarize_run(outcome), options.screen)
    _write_files([outcome], options)
    return EXIT_HELD if outcome.held else EXIT_VIOLATED


def write_json(outcomes: Sequence[Outcome], file: str) -> None:
    """Writes the outcomes as a JSON array, one per line, to a file or to standard output (`STDOUT`)."""
    lines = (json.dumps(replace(outcome, chart=None).document(), sort_keys=True) for outcome in outcomes)
    text = "[\n" + ",\n".join(lines) + "\n]\n"
    if file == STDOUT:
        sys.stdout.write(text)
        sys.stdout.flush()
    else:
        Path(file).write_text(text)


def _write_files(outcomes: Sequence[Outcome], options: SessionOptions) -> None:
    if options.json_file is not None:
        write_json(outcomes, options.json_file)
    if options.html_file is not None and outcomes:
        from simulations.report import render  # noqa: PLC0415 - most runs draw nothing

        Path(options.html_file).write_text(render(outcomes), encoding="utf-8")


def _run_plans(plans: Sequence[Plan], run: Run, options: SessionOptions) -> _Results:
    results = _Results()
    began = time.monotonic()
    try:
        if len(plans) == 1 and options.dask is None:
            with Meter(f"seed {plans[0].seed}", sys.stderr) as meter:
                results.outcomes.append(attempt(plans[0], partial(run, watch=meter.show)))
        else:
            _run_many(plans, run, options, results.outcomes)
    except KeyboardInterrupt:
        results.interrupted = True
    results.wall_seconds = time.monotonic() - began
    return results


def _run_many(plans: Sequence[Plan], run: Run, options: SessionOptions, outcomes: list[Outcome]) -> None:
    keep_chart = options.html_file is not None
    if options.dask is None:
        results = run_all(plans, run, options.jobs or cores(), keep_chart=keep_chart)
    else:
        results = run_on(options.dask, plans, run, keep_chart=keep_chart)
    failed: list[str] = []
    with closing(results), Meter(f"{len(plans)} runs", sys.stderr) as meter:
        for outcome in results:
            rank = len(outcomes) if outcome.held else len(failed)
            outcomes.append(outcome if rank < CHARTS_MAX else replace(outcome, chart=None))
            if not outcome.held:
                failed.append(str(outcome.seed))
            failed_seeds = ", ".join(failed[:_FAILED_SHOWN_MAX])
            meter.show(len(outcomes) / len(plans), f"failed: {failed_seeds}" if failed else "")
            if failed and options.stop_at_first:
                return


def _shrink(plan: Plan, run: Run, options: SessionOptions) -> None:
    screen = options.screen

    def show_progress(line: str) -> None:
        _print_lines([f"  {line}"], screen)

    _print_lines(["", "searching for the smallest run that fails in the same way:"], screen)
    try:
        smallest = shrink(
            plan, partial(attempt, run=run, keep_chart=False), show_progress, faults=options.faults
        )
    except NotFailingError as error:
        _print_lines([f"{error}: the failure depends on the environment, not on the run itself"], screen)
    except KeyboardInterrupt:
        _print_lines(["interrupted: the last run shown is the smallest so far"], screen)
    else:
        _print_lines(["", "to replay the smallest one:", "", f"  {smallest.command()}"], screen)


def _print_lines(lines: Sequence[str], screen: TextIO) -> None:
    if lines:
        print("\n".join(lines), file=screen, flush=True)
