"""Measures a daemon's resource usage: memory, CPU, startup time and installed size."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Sequence
from functools import partial
from statistics import median

from simulations.bench.bench import Bench, FailedError
from simulations.bench.daemons import POLL_S, add_allocations, single_daemon, start
from simulations.bench.fleet_runs import fleet_runs
from simulations.bench.plugins import install
from simulations.bench.results import FleetRun, Row, Table
from simulations.scale import live
from simulations.scale.measures import Measurement
from simulations.sources import HOME

MEMBERS = (3, 100, 1000)
"""The cluster sizes, including the measured daemon."""
SETTLE_S = 10
"""Seconds to wait between the daemon becoming ready and the start of the measurement."""
IDLE_S = 15
"""Seconds for which an idle daemon is measured."""
READINGS = (("resident memory", "B", "rss_bytes"), ("share of a processor", "%", "cpu_share"))
"""The rows of the idle table. Each has a text, a unit, and the name of a reading from `live.daemon`."""
LAG_S_MAX = 1.0
"""
The most seconds by which the simulated members may lag behind real time.

With more lag, the daemon considers them dead, which costs it CPU time and invalidates the CPU reading.
"""
STARTS = 3
"""The number of starts that are measured for each case."""
ALLOCATIONS = (100_000, 1_000_000)
START_S_MAX = 10.0
"""The most seconds that a daemon may take to start, load its allocations and become ready."""


def measure(bench: Bench) -> list[Table]:
    """Measures idle daemons, daemon startup and file sizes."""
    return [measure_idle(bench), measure_startup(bench), measure_file_sizes(bench)]


def measure_idle(bench: Bench, sizes: Sequence[int] = MEMBERS) -> Table:
    """Measures the memory and CPU usage of a real daemon in idle clusters of the given sizes."""
    measurement = Measurement(
        name="idle",
        run=partial(live.daemon, settle_s=bench.scaled(SETTLE_S), burst_s=1.0),
        seeds={0: 1},
        seconds={0: bench.scaled(IDLE_S)},
        loopback=True,
    )
    runs: dict[int, FleetRun] = {}
    simulated = [members - 1 for members in sizes]
    for count in simulated:
        try:
            (runs[count],) = fleet_runs([measurement], [count], bench.progress)
        except FailedError as error:  # a thousand real-time nodes need an otherwise idle machine
            bench.progress(str(error))
    rows = [
        Row(text=text, unit=unit, values=[_reading(runs.get(count), name) for count in simulated])
        for text, unit, name in READINGS
    ]
    text = "One real daemon, which receives real packets from the other, simulated members."
    return Table(title="An idle daemon", text=text, columns=sizes, across="members", rows=rows)


def _reading(run: FleetRun | None, name: str) -> float | None:
    """Returns a reading of the run, or None if it could not be measured reliably."""
    if run is None:
        return None
    value, lag_s = run.readings[name], run.readings["lag_s"]
    assert isinstance(value, float)
    assert isinstance(lag_s, float)
    return None if name == "cpu_share" and lag_s > LAG_S_MAX else value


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
