"""Measures a daemon's startup time, and its memory with many allocations."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median

from simulations.bench.bench import Bench
from simulations.bench.daemons import POLL_S, add_allocations, single_daemon, start
from simulations.bench.results import Row, Table

STARTS = 3
"""The number of starts that are measured for each case."""
ALLOCATIONS = (100_000, 1_000_000)
START_S_MAX = 10.0
"""The most seconds that a daemon may take to start, load its allocations and become ready."""


def measure(bench: Bench, counts: Sequence[int] = ALLOCATIONS) -> list[Table]:
    """Measures the time from process start until a daemon can allocate, with more and more allocations."""
    restarted = single_daemon(bench.directory, "again")
    full = {count: single_daemon(bench.directory, f"full-{count}") for count in counts}
    for daemon in (restarted, *full.values()):
        with daemon:
            start(daemon)
    for count, daemon in full.items():
        add_allocations(daemon, count)
    daemons = {"again": restarted} | {f"with {count:,} allocations": daemon for count, daemon in full.items()}
    samples: dict[str, list[tuple[float, float, int]]] = {}
    for number in range(bench.scaled(STARTS)):
        for name, daemon in {"new": single_daemon(bench.directory, f"first-{number}"), **daemons}.items():
            with daemon:
                readings = (start(daemon), daemon.cpu_s, daemon.rss_bytes)
            samples.setdefault(name, []).append(readings)
    ready_s, cpu_s, rss_bytes = (
        [median(readings[index] for readings in case) for case in samples.values()] for index in range(3)
    )
    rows = [
        Row(text="until it can allocate", unit="s", values=ready_s, bar=START_S_MAX),
        Row(text="processor time", unit="s", values=cpu_s),
        Row(text="resident memory", unit="B", values=rss_bytes),
    ]
    # `published` reuses the first number of this text.
    text = (
        "Median time from the start of the process until the daemon of a single-node cluster can allocate."
        " It includes [six seconds](config.md#after-a-restart) in which such a daemon listens for other"
        f" members, and the work of responding to a readiness probe every {POLL_S * 1000:g} ms."
    )
    return [Table(title="A daemon starts", text=text, columns=[*samples], rows=rows)]
