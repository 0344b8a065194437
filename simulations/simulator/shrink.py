"""
Shrinks a failing run: first to fewer faults, then to fewer nodes, and then to a shorter duration.

The search is greedy, so the result is small but not always minimal, because a run with fewer nodes has
entirely different events.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

from simulations.report.formatting import duration, noun
from simulations.simulator.outcome import Outcome
from simulations.simulator.parallel import Runner
from simulations.simulator.plan import Plan

RUNS_MAX = 200
"""The most runs in one search. Most of them are faster than the original run."""

STEP_S = 3
"""The granularity of durations. It is a twentieth of a minute, which `--minutes` can express exactly."""


class NotFailingError(Exception):
    """The plan does not fail, so it cannot be shrunk."""


class _ExhaustedError(Exception):
    """The search has reached its maximum number of runs."""


def shrink(
    plan: Plan,
    run: Runner,
    progress: Callable[[str], None],
    *,
    faults: Collection[str],
    runs_max: int = RUNS_MAX,
) -> Plan:
    """
    Returns the smallest plan found that has the same seed and scenario, and fails the same checker.

    Args:
        plan: A plan that fails.
        run: The function that runs a plan. It must be deterministic.
        progress: Called with a line of text for each step.
        faults: The names of the faults that a plan can omit.
        runs_max: The number of runs after which the smallest plan so far is returned. At least 1.

    Raises:
        NotFailingError: the plan does not fail.
    """
    runs = _Runs(run, runs_max)
    if runs.outcome(plan).held:
        raise NotFailingError(f"every invariant held in `{plan.command()}`")
    search = _Search(plan, runs, faults, progress)
    try:
        while search.reduce_once():
            pass
    except _ExhaustedError:
        progress(f"stopped at the limit of {runs_max} runs")
    return search.plan


class _Runs:
    """A cache of outcomes by plan. It raises `_ExhaustedError` instead of exceeding the limit on runs."""

    def __init__(self, run: Runner, runs_max: int) -> None:
        self._run = run
        self._runs_left = runs_max
        self._outcomes: dict[Plan, Outcome] = {}

    def outcome(self, plan: Plan) -> Outcome:
        if plan not in self._outcomes:
            if not self._runs_left:
                raise _ExhaustedError
            self._runs_left -= 1
            self._outcomes[plan] = self._run(plan)
        return self._outcomes[plan]


class _Search:
    """The smallest failing plan so far, and the search for a smaller one."""

    def __init__(
        self, plan: Plan, runs: _Runs, faults: Collection[str], progress: Callable[[str], None]
    ) -> None:
        self.plan = plan
        self._runs = runs
        self._faults = faults
        self._progress = progress
        first = runs.outcome(plan)
        self._checker = first.violations[0].checker
        progress(f"{self._checker} fails with {self._describe_size(first)}: {plan.command()}")

    def reduce_once(self) -> bool:
        """Performs one round of the search, and returns whether the plan became smaller."""
        before = self.plan
        self._reduce_faults()
        nodes = self._runs.outcome(self.plan).nodes
        self._minimize(min(nodes, self.plan.nodes or nodes), self._with_nodes)
        seconds = self._runs.outcome(self.plan).virtual_seconds
        planned_s = seconds if self.plan.minutes is None else self.plan.minutes * 60
        self._minimize(math.ceil(min(seconds, planned_s) / STEP_S), self._with_steps)
        return self.plan != before

    def _reduce_faults(self) -> None:
        """Omits ever smaller groups of faults as long as the plan still fails (delta debugging)."""
        remaining = self._faults_of(self._runs.outcome(self.plan))
        if remaining and self._fails(replace(self.plan, faults=())):
            return
        parts_count = 2
        while len(remaining) > 1:
            size = math.ceil(len(remaining) / parts_count)
            parts = [remaining[begin : begin + size] for begin in range(0, len(remaining), size)]
            failing_subset = next((rest for rest in _complements(parts) if self._fails_with(rest)), None)
            if failing_subset is not None:
                remaining, parts_count = failing_subset, max(parts_count - 1, 2)
            elif size == 1:
                return
            else:
                parts_count = min(parts_count * 2, len(remaining))

    def _fails_with(self, faults: Sequence[str]) -> bool:
        return self._fails(replace(self.plan, faults=tuple(faults)))

    def _with_nodes(self, count: int) -> Plan:
        return replace(self.plan, nodes=count)

    def _with_steps(self, count: int) -> Plan:
        return replace(self.plan, minutes=count * STEP_S / 60)

    def _minimize(self, high: int, plan_of: Callable[[int], Plan]) -> None:
        """
        Searches for the smallest number from 1 to `high`, the current value, whose plan still fails.

        The search first doubles the number, because small runs are fast, and then bisects. It finds the
        minimum if all larger numbers fail too, and otherwise some failing number just above a passing one.
        """
        passing, failing = 0, 1
        while failing < high and not self._fails(plan_of(failing)):
            passing, failing = failing, failing * 2
        failing = min(failing, high)
        while failing - passing > 1:
            middle = (passing + failing) // 2
            if self._fails(plan_of(middle)):
                failing = middle
            else:
                passing = middle

    def _fails(self, plan: Plan) -> bool:
        """Returns whether a plan fails the same checker. If so, it becomes the smallest plan so far."""
        outcome = self._runs.outcome(plan)
        if self._checker not in {violation.checker for violation in outcome.violations}:
            return False
        if plan != self.plan:
            self.plan = plan
            self._progress(f"still fails with {self._describe_size(outcome)}: {plan.command()}")
        return True

    def _faults_of(self, outcome: Outcome) -> list[str]:
        return sorted(name for name in outcome.faults if name in self._faults)

    def _describe_size(self, outcome: Outcome) -> str:
        faults, nodes = noun(len(self._faults_of(outcome)), "fault"), noun(outcome.nodes, "node")
        return f"{faults}, {nodes}, {duration(outcome.virtual_seconds)}"


def _complements(parts: Sequence[Sequence[str]]) -> list[list[str]]:
    """Returns, for each part, the names in all the other parts."""
    return [[name for other in parts if other is not part for name in other] for part in parts]
