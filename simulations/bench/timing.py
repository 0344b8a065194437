"""Helpers for timing functions and summarizing the results."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from math import ceil
from typing import TypeVar

K = TypeVar("K")


def percentile(values: Sequence[float], share: float) -> float:
    """Returns the nearest-rank percentile of the values, where `share` is a fraction such as 0.99."""
    ordered = sorted(values)
    return ordered[ceil(share * len(ordered)) - 1]


def run_interleaved(jobs: Mapping[K, Callable[[], float]], rounds: int) -> dict[K, list[float]]:
    """
    Calls every job once per round, and returns each job's results under its key.

    Interleaving the jobs ensures that a noisy machine affects all of them equally.
    """
    results: dict[K, list[float]] = {name: [] for name in jobs}
    for _ in range(rounds):
        for name, job in jobs.items():
            results[name].append(job())
    return results
