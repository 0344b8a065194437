"""
Runs many plans in parallel, in a pool of worker processes.

A `Plan` holds the parameters of one simulation run. One run cannot abort the others: if the simulator raises
an exception or a worker dies, that run gets a failed outcome.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import traceback
from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from multiprocessing.connection import Connection, wait
from typing import TypeAlias

from simulations.simulator.outcome import Outcome, Violation
from simulations.simulator.plan import Plan
from simulations.sources import commit

Runner: TypeAlias = Callable[[Plan], Outcome]
"""A function that runs a plan. To run in a worker process, it must be an importable module-level function."""

SIMULATOR = "simulator"
"""The checker name in the violation that is reported when the simulator itself fails."""

_STACK_LINES = 30


def failed_outcome(plan: Plan, text: str, tail: Sequence[str] = ()) -> Outcome:
    """Returns the outcome for a run that could not finish: one `SIMULATOR` violation and no measurements."""
    return Outcome(
        seed=plan.seed,
        scenario=plan.scenario,
        nodes=plan.nodes or 0,
        virtual_seconds=0.0,
        wall_seconds=0.0,
        events=0,
        violations=(Violation(SIMULATOR, 0.0, text),),
        trace_hash="",
        allocations=0,
        failures_by_reason={},
        gossip_bytes_per_node_per_second=0.0,
        convergence_seconds={},
        ring_runs_max=0,
        ring_runs_final=0,
        reached={},
        faults={},
        replay=plan.command(),
        commit=commit(),
        tail=tuple(tail),
    )


def attempt(plan: Plan, run: Runner, *, keep_chart: bool = True) -> Outcome:
    """
    Runs a plan and returns its outcome. An exception becomes a failed outcome with the traceback.

    Args:
        plan: The plan to run.
        run: The function that runs it.
        keep_chart: Whether to keep the chart data, which is by far the largest part of an outcome.
    """
    try:
        outcome = run(plan)
    except Exception as error:  # noqa: BLE001 - the outcome must name the seed of any error
        stack = traceback.format_exc().splitlines()[-_STACK_LINES:]
        return failed_outcome(plan, f"the simulator raised {type(error).__name__}: {error}", stack)
    return replace(
        outcome,
        replay=outcome.replay or plan.command(),
        commit=outcome.commit or commit(),
        chart=outcome.chart if keep_chart else None,
    )


def cores() -> int:
    """Returns the number of CPUs that this process may use."""
    return len(os.sched_getaffinity(0))


def run_all(plans: Sequence[Plan], run: Runner, jobs: int, *, keep_chart: bool = False) -> Generator[Outcome]:
    """
    Runs plans in parallel, and yields each outcome as soon as it is available.

    The workers are killed as soon as the iteration ends, even if it ends with an exception.

    Args:
        plans: The plans, in the order in which they are started.
        run: The function that runs one plan.
        jobs: The number of worker processes, at least 1.
        keep_chart: Whether to keep the chart data in the outcomes.
    """
    waiting = list(reversed(plans))
    job = partial(attempt, run=run, keep_chart=keep_chart)
    workers = [_Worker(job) for _ in range(min(jobs, len(plans)))]
    try:
        for worker in workers:
            worker.begin(waiting.pop())
        while busy := {worker.pipe: worker for worker in workers if worker.plan is not None}:
            for pipe in wait(list(busy)):
                assert isinstance(pipe, Connection)
                worker = busy[pipe]
                outcome = worker.result()
                if not worker.process.is_alive():
                    workers.remove(worker)
                    worker = _Worker(job)
                    workers.append(worker)
                if waiting:
                    worker.begin(waiting.pop())
                yield outcome
    finally:
        for worker in workers:
            worker.kill()


class _Worker:
    """A process that runs one plan at a time."""

    def __init__(self, job: Runner) -> None:
        context = multiprocessing.get_context("forkserver")
        self.plan: Plan | None = None
        """The plan that is running, or None if the worker is idle."""
        self.pipe, child_pipe = context.Pipe()
        self.process = context.Process(target=_worker_main, args=(child_pipe, job), daemon=True)
        self.process.start()
        child_pipe.close()  # close our copy, so that we get EOF when the process exits

    def begin(self, plan: Plan) -> None:
        self.plan = plan
        with suppress(OSError):  # the process has already died, which `result` reports
            self.pipe.send(plan)

    def result(self) -> Outcome:
        """Waits for the outcome of the current plan. If the process has died, returns a failed outcome."""
        assert self.plan is not None
        plan, self.plan = self.plan, None
        try:
            outcome = self.pipe.recv()
        except (EOFError, OSError):
            self.process.join()
            return failed_outcome(plan, f"the process that ran it {_describe_exit(self.process.exitcode)}")
        assert isinstance(outcome, Outcome)
        return outcome

    def kill(self) -> None:
        self.process.kill()
        self.process.join()
        self.pipe.close()


def _describe_exit(exit_code: int | None) -> str:
    """Returns a description of how a process exited."""
    if exit_code == -signal.SIGKILL:
        return "was killed with signal 9, which usually means that the machine ran out of memory"
    if exit_code is not None and exit_code < 0:
        return f"was killed with signal {-exit_code}"
    return f"exited with status {exit_code} without a result"


def _worker_main(pipe: Connection, job: Runner) -> None:
    """Receives plans and sends back their outcomes, until the pipe is closed."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C reaches all workers, but the parent handles it
    while True:
        try:
            plan = pipe.recv()
        except EOFError:
            return
        pipe.send(job(plan))
