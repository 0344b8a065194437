"""Describes the machine that runs the benchmarks, and measures its current speed."""

from __future__ import annotations

import os
import platform
from pathlib import Path
from statistics import median
from time import perf_counter

CALIBRATION_ROUNDS = 25
"""The number of repetitions of the calibration workload, each of which takes about 10 ms."""


def describe_machine() -> str:
    """Returns a one-line description of the CPU, core count, memory, kernel and Python version."""
    processor = _field("/proc/cpuinfo", "model name") or platform.machine()
    memory_gb = int(_field("/proc/meminfo", "MemTotal").split()[0]) / 1e6
    cores = len(os.sched_getaffinity(0))
    system = f"{platform.system()} {platform.release().partition('-')[0]}"
    return f"{processor}, {cores} cores, {memory_gb:.0f} GB, {system}, Python {platform.python_version()}"


def calibrate() -> float:
    """
    Returns the median seconds that a fixed calibration workload takes.

    The result shows how fast the machine currently is, so that the timings of two runs can be compared.
    """
    return median(_time_workload() for _ in range(CALIBRATION_ROUNDS))


def _time_workload() -> float:
    began = perf_counter()
    table: dict[str, int] = {}
    for number in range(50_000):
        table[str(number % 1000)] = number
    return perf_counter() - began


def _field(path: str, name: str) -> str:
    """Returns the first value for `name` in a file of `name: value` lines, or an empty string."""
    for line in Path(path).read_text().splitlines():
        key, _, value = line.partition(":")
        if key.strip() == name:
            return value.strip()
    return ""
