"""Time several functions in turn, so that a noisy machine disturbs all of them alike."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from math import ceil
from time import perf_counter
from typing import TypeVar

K = TypeVar("K")


def percentile(values: Sequence[float], share: float) -> float:
    """The smallest value that at least this share of values does not exceed."""
    ordered = sorted(values)
    return ordered[ceil(share * len(ordered)) - 1]


def seconds_of(job: Callable[[], object]) -> float:
    """Seconds that one call takes."""
    began = perf_counter()
    job()
    return perf_counter() - began


def in_turn(jobs: Mapping[K, Callable[[], float]], rounds: int) -> dict[K, list[float]]:
    """The results of each function in each round, by name; every round calls all of them once."""
    taken: dict[K, list[float]] = {name: [] for name in jobs}
    for _ in range(rounds):
        for name, job in jobs.items():
            taken[name].append(job())
    return taken
