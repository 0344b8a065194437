"""Records how long the tests of each file take."""

from __future__ import annotations

from collections import defaultdict
from pathlib import Path

import pytest


class FileDurations:
    """A pytest plugin that writes a line with seconds and path for each test file, slowest first."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._seconds: defaultdict[str, float] = defaultdict(float)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Counts a test's setup, call or teardown."""
        self._seconds[report.fspath] += report.duration

    def pytest_sessionfinish(self) -> None:
        """Writes the file."""
        slowest_first = sorted(self._seconds.items(), key=lambda item: -item[1])
        self._path.write_text("".join(f"{seconds:7.1f} {file}\n" for file, seconds in slowest_first))
