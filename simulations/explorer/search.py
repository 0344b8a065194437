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


_ARRIVALS = 0.7
"""
The probability that a walk prefers a message arrival. If it is low, all members crash early in most walks.
"""

_WALKS_TOGETHER = 250
"""The number of walks that share one graph. A graph caches every state, so more walks need more memory."""


@dataclass(frozen=True, slots=True)
class Found:
    """A counterexample: the description of a violation, and the labels of the steps that lead to it."""

    wrong: str
    steps: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Searched:
    """The result of a search, and how much of the graph it covered."""

    states: int = 0
    """The number of distinct states visited."""
    depth: int = 0
    """The depth up to which all states were checked, in steps."""
    whole: bool = False
    """Whether the search visited every reachable state."""
    walks: int = 0
    steps: int = 0
    """The total number of steps in all walks."""
    found: Found | None = None


def _unwatched(_progress: str) -> None:
    """Ignores a progress message."""


def breadth_first(
    graph: Graph, checker: Checker, depth: int, states_max: int, watch: Watch = _unwatched
) -> Searched:
    """Searches for the shortest counterexample, up to `depth` steps and about `states_max` states."""
    parents: dict[State, State | None] = {graph.first: None}
    level, deep = [graph.first], 0
    wrong = checker.wrong(graph.first)
    while level and deep < depth and len(parents) <= states_max and not wrong:
        following: list[State] = []
        for move, before in ((move, state) for state in level for move in graph.moves(state)):
            if move.after in parents:
                continue
            parents[move.after] = before
            wrong = checker.wrong(move.after)
            if wrong:
                return Searched(len(parents), deep, found=Found(wrong, _way(graph, parents, move.after)))
            following.append(move.after)
            if len(parents) > states_max:
                return Searched(len(parents), deep)
        level, deep = following, deep + 1
        watch(f"{len(parents):,} states within {deep} steps")
    return Searched(len(parents), deep, whole=not level)


def _way(graph: Graph, parents: dict[State, State | None], last: State) -> tuple[str, ...]:
    """Returns the labels of the steps from the initial state to `last`."""
    words: list[str] = []
    state = last
    while (before := parents[state]) is not None:
        words.append(next(move.words for move in graph.moves(before) if move.after == state))
        state = before
    return tuple(reversed(words))


def walk(
    make: Callable[[], tuple[Graph, Checker]],
    rng: Random,
    walks: int,
    steps_max: int,
    watch: Watch = _unwatched,
) -> Searched:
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
        if number % _WALKS_TOGETHER == 0:
            graph, checker = make()
        state, words = graph.first, list[str]()
        while len(words) < steps_max and (move := graph.drawn(state, rng, _ARRIVALS)) is not None:
            state = move.after
            words.append(move.words)
            steps += 1
            if checker.wrong(state):
                return Searched(walks=number + 1, steps=steps, found=shortened(graph, checker, words))
        if number % _WALKS_TOGETHER == _WALKS_TOGETHER - 1:
            watch(f"{number + 1:,} walks of {steps:,} steps")
    return Searched(walks=walks, steps=steps)


def shortened(graph: Graph, checker: Checker, words: Sequence[str]) -> Found:
    """Returns a counterexample from which no single step can be dropped, given a longer one's labels."""
    best = list(words)
    at = len(best)
    while at:
        at -= 1
        fewer = _replayed(graph, checker, [*best[:at], *best[at + 1 :]])
        if fewer is not None:
            best, at = fewer, len(fewer)
    state = graph.first
    for step in best:
        state = graph.taken(state, step)
    return Found(checker.wrong(state), tuple(best))


def _replayed(graph: Graph, checker: Checker, words: Sequence[str]) -> list[str] | None:
    """
    Replays steps by label, and skips those that are impossible.

    Returns the executed steps up to the first violation, or None if no violation occurs.
    """
    state, made = graph.first, list[str]()
    for word in words:
        move = next((move for move in graph.moves(state) if move.words == word), None)
        if move is None:
            continue
        state = move.after
        made.append(word)
        if checker.wrong(state):
            return made
    return None
