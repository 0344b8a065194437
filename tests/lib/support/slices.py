"""
A pytest plugin whose option `--slice` runs a sample of the selected tests, for a limited CPU time.

The limit is measured while the tests run, so nobody has to maintain a list of their durations.
"""

from __future__ import annotations

import hashlib
import os
from contextlib import suppress
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import cpu_s


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds the options."""
    parser.addoption("--slice", metavar="TEXT", help="Run the tests in the order that this text determines.")
    parser.addoption("--slice-seconds", type=float, help="Start no test after this much CPU time.")


def pytest_configure(config: pytest.Config) -> None:
    """Activates the plugin."""
    config.pluginmanager.register(_Slice(config.option.slice, config.option.slice_seconds))


def tree_cpu_s(pid: int) -> float:
    """Returns the CPU time of a process and all its descendants, including those that have exited."""
    total_s = 0.0
    with suppress(OSError):  # the process has just exited, so its parent has its time
        total_s = cpu_s(pid)
        for children in Path(f"/proc/{pid}/task").glob("*/children"):
            total_s += sum(tree_cpu_s(int(child)) for child in children.read_text().split())
    return total_s


class _Slice:
    def __init__(self, seed: str, limit_s: float) -> None:
        self._seed = seed
        self._limit_s = limit_s
        self._omitted = 0
        self._began_s = 0.0

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        items.sort(key=lambda item: hashlib.sha256(f"{self._seed} {item.nodeid}".encode()).digest())
        self._began_s = tree_cpu_s(os.getpid())

    def pytest_runtest_protocol(self) -> bool | None:
        """Omits the remaining tests once the time is up. Any result but None tells pytest to skip ahead."""
        if not self._omitted and self._used_s() < self._limit_s:
            return None
        self._omitted += 1
        return True

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.write_line(
            f"The slice {self._seed} took {self._used_s():.0f} CPU seconds,"
            f" and left {self._omitted} tests for other slices."
        )

    def _used_s(self) -> float:
        return tree_cpu_s(os.getpid()) - self._began_s
