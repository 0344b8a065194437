"""Interleaved timing of several jobs."""

from __future__ import annotations

from simulations.bench.timing import run_interleaved


def test_jobs_take_turns() -> None:
    """Each round calls each job once, in order. The results of each job are kept apart."""
    called: list[str] = []

    def job(name: str) -> float:
        called.append(name)
        return float(len(called))

    taken = run_interleaved({"a": lambda: job("a"), "b": lambda: job("b")}, 3)

    assert called == ["a", "b"] * 3
    assert taken == {"a": [1.0, 3.0, 5.0], "b": [2.0, 4.0, 6.0]}
