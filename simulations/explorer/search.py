"""
Searches a state graph for invariant violations, breadth-first or with random walks.

A breadth-first search finds the shortest counterexample, but only up to a limited depth. Random walks reach
deeper, and their counterexamples are shortened afterwards.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random
from typing import TypeAlias

from simulations.explorer.graph import Graph, State
from simulations.explorer.invariants import Checker

Watch: TypeAlias = Callable[[str], None]
"""A callback that receives progress messages during a search."""


_ARRIVALS_SHARE = 0.7
"""
The probability that a walk prefers a message arrival. If it is low, all members crash early in most walks.
"""

_WALKS_PER_GRAPH = 250
"""The number of walks that share one graph. A graph caches every state, so more walks need more memory."""


@dataclass(frozen=True, slots=True)
class Counterexample:
    """A counterexample: the description of a violation, and the labels of the steps that lead to it."""

    violation: str
    steps: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class SearchResult:
    """The result of a search, and how much of the graph it covered."""

    states: int = 0
    """The number of distinct states visited."""
    depth: int = 0
    """The depth up to which all states were checked, in steps."""
    is_exhaustive: bool = False
    """Whether the search visited every reachable state."""
    walks: int = 0
    steps: int = 0
    """The total number of steps in all walks."""
    counterexample: Counterexample | None = None


def _ignore_progress(_progress: str) -> None:
    """Ignores a progress message."""


def breadth_first(
    graph: Graph, checker: Checker, depth: int, states_max: int, watch: Watch = _ignore_progress
) -> SearchResult:
    """Searches for the shortest counterexample, up to `depth` steps and about `states_max` states."""
    parents: dict[State, State | None] = {graph.initial: None}
    level, reached = [graph.initial], 0
    if violation := checker.violation(graph.initial):
        return SearchResult(len(parents), counterexample=Counterexample(violation, ()))
    while level and reached < depth and len(parents) <= states_max:
        next_level: list[State] = []
        for move, before in ((move, state) for state in level for move in graph.moves(state)):
            if move.after in parents:
                continue
            parents[move.after] = before
            violation = checker.violation(move.after)
            if violation:
                return SearchResult(
                    len(parents),
                    reached,
                    counterexample=Counterexample(violation, _path_to(graph, parents, move.after)),
                )
            next_level.append(move.after)
            if len(parents) > states_max:
                return SearchResult(len(parents), reached)
        level, reached = next_level, reached + 1
        watch(f"{len(parents):,} states within {reached} steps")
    return SearchResult(len(parents), reached, is_exhaustive=not level)


def _path_to(graph: Graph, parents: dict[State, State | None], last: State) -> tuple[str, ...]:
    """Returns the labels of the steps from the initial state to `last`."""
    labels: list[str] = []
    state = last
    while (before := parents[state]) is not None:
        labels.append(next(move.label for move in graph.moves(before) if move.after == state))
        state = before
    return tuple(reversed(labels))


def walk(
    make: Callable[[], tuple[Graph, Checker]],
    rng: Random,
    walks: int,
    steps_max: int,
    watch: Watch = _ignore_progress,
) -> SearchResult:
    """
    Searches for a counterexample with random walks, and shortens the first one that it finds.

    Args:
        make: Returns a new graph and its checker. It is called periodically, to free the cached states.
        rng: The random number generator that chooses the steps.
        walks: The number of walks. Each starts at the initial state.
        steps_max: The maximum length of a walk. A walk also ends when no step changes the state.
        watch: The callback for progress messages.
    """
    steps = 0
    for number in range(walks):
        if number % _WALKS_PER_GRAPH == 0:
            graph, checker = make()
        state, labels = graph.initial, list[str]()
        while (
            len(labels) < steps_max and (move := graph.random_move(state, rng, _ARRIVALS_SHARE)) is not None
        ):
            state = move.after
            labels.append(move.label)
            steps += 1
            if checker.violation(state):
                return SearchResult(
                    walks=number + 1, steps=steps, counterexample=shorten(graph, checker, labels)
                )
        if number % _WALKS_PER_GRAPH == _WALKS_PER_GRAPH - 1:
            watch(f"{number + 1:,} walks of {steps:,} steps")
    return SearchResult(walks=walks, steps=steps)


def shorten(graph: Graph, checker: Checker, labels: Sequence[str]) -> Counterexample:
    """Returns a counterexample from which no single step can be dropped, given a longer one's labels."""
    best = list(labels)
    index = len(best)
    while index:
        index -= 1
        fewer = _replay(graph, checker, [*best[:index], *best[index + 1 :]])
        if fewer is not None:
            best, index = fewer, len(fewer)
    state = graph.initial
    for step in best:
        state = graph.after_step(state, step)
    return Counterexample(checker.violation(state), tuple(best))


def _replay(graph: Graph, checker: Checker, labels: Sequence[str]) -> list[str] | None:
    """
    Replays steps by label, and skips those that are impossible.

    Returns the executed steps up to the first violation, or None if no violation occurs.
    """
    state, executed = graph.initial, list[str]()
    for label in labels:
        move = next((move for move in graph.moves(state) if move.label == label), None)
        if move is None:
            continue
        state = move.after
        executed.append(label)
        if checker.violation(state):
            return executed
    return None
