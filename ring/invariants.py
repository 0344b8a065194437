"""The invariants of a ring. They are checked on peers' data, on our own, and in tests."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import pairwise

from ring.address import Range, subtract, union
from ring.ring import Run


def violations(runs: Iterable[Run], domain: Sequence[Range] | None = None) -> list[str]:
    """
    The violated invariants, each as a sentence.

    Args:
        runs: A ring, or its runs in order.
        domain: The addresses that it must cover exactly; None if it may have gaps.
    """
    ordered = tuple(runs)
    found = [f"run {run.start} to {run.stop} is empty" for run in ordered if run.start >= run.stop]
    found += [f"run at {run.start} has a negative token" for run in ordered if min(run.token) < 0]
    for before, after in pairwise(ordered):
        if after.start < before.stop:
            found.append(f"runs overlap or are out of order at {after.start}")
        elif after.continues(before):
            found.append(f"runs at {before.start} and {after.start} should be joined")
    if domain is None or found:
        return found
    covered = [Range(run.start, run.stop) for run in ordered]
    if union(covered) == tuple(domain):
        return found
    found += [
        f"{addresses.start} to {addresses.stop} has no owner" for addresses in subtract(domain, covered)
    ]
    found += [
        f"{addresses.start} to {addresses.stop} is outside every pool"
        for addresses in subtract(covered, domain)
    ]
    return found
