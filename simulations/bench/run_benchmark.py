"""Runs one benchmark in a temporary directory, and records the commit and machine with its results."""

from __future__ import annotations

import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from simulations.bench.bench import Bench, FailedError
from simulations.bench.callers import CallError
from simulations.bench.hardware import calibrate, describe_machine
from simulations.bench.registry import Benchmark
from simulations.bench.results import BenchmarkRun
from simulations.sources import commit
from simulations.testbeds.hosts.conflist import PluginError
from simulations.testbeds.hosts.processes import DaemonError
from weaveipam import __version__


def run_benchmark(
    name: str, benchmark: Benchmark, share: float, progress: Callable[[str], None]
) -> BenchmarkRun:
    """
    Runs one benchmark, and returns its results.

    A short calibration workload is timed first, so that results from a faster or slower machine can be
    compared later.

    Args:
        name: The name under which the results are stored.
        benchmark: The benchmark to run.
        share: The fraction of the full workload to run, such as 0.1 for a quick, rough result.
        progress: Called with each progress message.

    Raises:
        FailedError: a required binary is missing, or a plugin, command or daemon failed.
    """
    progress(f"{name}: {benchmark.title}")
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="bench-") as directory:
        bench = Bench(Path(directory), lambda line: progress(f"{name}: {line}"), share)
        calibration_s = calibrate()
        try:
            tables = benchmark.measure(bench)
        except (CallError, DaemonError, OSError, PluginError, subprocess.CalledProcessError) as error:
            raise FailedError(f"{name} was not measured: {error}") from error
    return BenchmarkRun(
        name=name,
        commit=commit(),
        date=time.strftime("%Y-%m-%d"),
        wall_s=time.monotonic() - began,
        machine=describe_machine(),
        pace_s=calibration_s,
        share=share,
        tables=tables,
        release=__version__,
    )
