"""Measures a daemon's startup time, its memory with many allocations, and its installed size."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Sequence
from statistics import median

from simulations.bench.bench import Bench
from simulations.bench.daemons import POLL_S, add_allocations, single_daemon, start
from simulations.bench.plugins import install
from simulations.bench.results import Row, Table
from simulations.sources import HOME

STARTS = 3
"""The number of starts that are measured for each case."""
ALLOCATIONS = (100_000, 1_000_000)
START_S_MAX = 10.0
"""The most seconds that a daemon may take to start, load its allocations and become ready."""


def measure(bench: Bench) -> list[Table]:
    """Measures daemon startup and file sizes."""
    return [measure_startup(bench), measure_file_sizes(bench)]


def measure_startup(bench: Bench, counts: Sequence[int] = ALLOCATIONS) -> Table:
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
    return Table(title="A daemon starts", text=text, columns=[*samples], rows=rows)


def measure_file_sizes(bench: Bench) -> Table:
    """Measures the sizes of the wheel and of the installed CNI plugin."""
    out_dir = bench.directory / "dist"
    command = [
        sys.executable,
        "-m",
        "build",
        "--wheel",
        "--no-isolation",
        "--outdir",
        str(out_dir),
        str(HOME),
    ]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    (wheel,) = out_dir.glob("*.whl")
    sizes = [wheel.stat().st_size, install(bench.directory).stat().st_size]
    text = "The wheel contains the CNI plugin for two architectures, but not its dependencies."
    columns = ["the wheel", "the CNI program"]
    return Table(title="Files", text=text, columns=columns, rows=[Row(text="size", unit="B", values=sizes)])
