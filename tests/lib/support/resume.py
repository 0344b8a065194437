"""A pytest plugin whose option `--checkpoint` continues an interrupted run. `make sim-nightly` loads it."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.checkpoint import Checkpoint


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds the option."""
    parser.addoption("--checkpoint", type=Path, help="Record passed tests here, and omit those it lists.")


def pytest_configure(config: pytest.Config) -> None:
    """Activates the plugin."""
    config.pluginmanager.register(_Resumer(config))


class _Resumer:
    def __init__(self, config: pytest.Config) -> None:
        self._checkpoint = Checkpoint(config.option.checkpoint)
        self._passed_before = self._checkpoint.completed()
        self._is_worker = hasattr(config, "workerinput")
        self._passing: set[str] = set()

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in self._passed_before])
        items[:] = [item for item in items if item.nodeid not in self._passed_before]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self._is_worker or not report.passed:
            return
        if report.when == "call":
            self._passing.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid in self._passing:
            self._checkpoint.complete(report.nodeid)
