"""Settings and fixtures for all tests, and a measure of cost that does not depend on the machine."""

import gc
import os
import sys
from collections.abc import Callable, Generator, Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings, strategies

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.conflist import MissingPluginError
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.kubernetes.programs import why_unavailable
from support import skips
from support.api_servers import empty_api_server, stop_idle_servers
from support.durations import FileDurations
from weaveipam.daemon.lazy_imports import long_lived_objects

SOURCES = Path(__file__).parents[1] / "weaveipam"
WITHOUT_IO = ("tests/core/", "tests/ring/")
"""The tests of the packages that perform no I/O. They all get the marker `computes`."""
SEEDS_BY_DAY = 2
"""How many values of a parameter `seed` run by day. The others run at night."""
LENGTHY_TIMEOUT_S = 7200

settings.register_profile("patient", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("patient")

Daemon.is_forked = True
# With less garbage collection, kubectl and other Go programs need up to a third less CPU time.
os.environ.setdefault("GOGC", "400")


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds the option for runs whose selection is computed, and so can be empty."""
    parser.addoption("--allow-empty", action="store_true", help="Succeed if no test is selected.")


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Applies `--allow-empty`."""
    if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and session.config.option.allow_empty:
        session.exitstatus = pytest.ExitCode.OK


def pytest_configure(config: pytest.Config) -> None:
    """Stops the shared API servers at the end, and writes each file's duration to `$TEST_DURATIONS`."""
    config.add_cleanup(stop_idle_servers)
    # The workers of pytest-xdist report to this process, so they must not inherit the variable.
    if path := os.environ.pop("TEST_DURATIONS", None):
        config.pluginmanager.register(FileDurations(Path(path)))


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Adds implied markers and skips, and deselects nightly tests unless `-m` mentions them."""
    for item in items:
        if isinstance(item, pytest.Function) and _number_of_seed(item) >= SEEDS_BY_DAY:
            item.add_marker("nightly")
        if item.nodeid.startswith(WITHOUT_IO):
            item.add_marker("computes")
        if item.get_closest_marker("lengthy"):
            item.add_marker(pytest.mark.timeout(LENGTHY_TIMEOUT_S))
        if isinstance(item, pytest.Function) and "program" in item.fixturenames:
            item.add_marker("native")
        if isinstance(item, pytest.DoctestItem):
            item.add_marker("sources")
        if item.get_closest_marker("sources") and not SOURCES.exists():
            item.add_marker(pytest.mark.skip("the sources are not here"))
        if item.get_closest_marker("root") and os.geteuid() != 0:
            item.add_marker(pytest.mark.skip("needs root"))
    if "nightly" not in config.option.markexpr:
        nightly = [item for item in items if item.get_closest_marker("nightly")]
        config.hook.pytest_deselected(items=nightly)
        items[:] = [item for item in items if not item.get_closest_marker("nightly")]


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Hide the collected tests from the garbage collector, whose pauses would break short time limits."""
    _start_hypothesis()
    with long_lived_objects():
        return (yield)


@given(strategies.none())
def _start_hypothesis(_: None) -> None:
    """The first test of a process registers a PRNG with `gc.get_referrers`, which ignores frozen objects."""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None, None, None]:
    """Skip a test that starts a network tool which this machine lacks. Too many tests do so to mark each."""
    try:
        return (yield)
    except (FileNotFoundError, MissingPluginError) as error:
        if package := skips.missing_package(error):
            pytest.skip(f"needs the package {package}")
        raise


pytest_runtest_setup = pytest_runtest_call


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Name the skipped tests, in one line for each reason."""
    skipped = {
        (report.nodeid, report.longrepr[2].removeprefix("Skipped: "))
        for report in terminalreporter.stats.get("skipped", ())
    }
    for line in skips.lines(skipped):
        terminalreporter.write_line(line, yellow=True)


def _number_of_seed(item: pytest.Function) -> int:
    """The index of an item's `seed` among the values of its test, or 0 without this parameter."""
    for marker in item.iter_markers("parametrize"):
        if marker.args[0] == "seed":
            return list(marker.args[1]).index(item.callspec.params["seed"])
    return 0


@pytest.fixture
def steps() -> Callable[[Callable[[], object]], int]:
    """A function that counts the lines that a call executes."""
    return _steps


def _steps(work: Callable[[], object]) -> int:
    """The number of executed lines. It is the same in each run, however busy the machine is."""
    count, tracer = 0, sys.gettrace()

    def note(_frame: object, event: str, _argument: object) -> Any:
        nonlocal count
        count += event == "line"  # unlike calls, this includes each iteration of a comprehension
        return note

    # A collection would add the calls of hypothesis's callback, and of other tests' finalizers.
    gc.disable()
    sys.settrace(note)
    try:
        work()
    finally:
        sys.settrace(tracer)
        gc.enable()
    return count


@pytest.fixture(scope="module")
def api_server() -> Iterator[ApiServer]:
    """An API server that is empty for each module, so that the order of modules cannot change a result."""
    with empty_api_server() as server:
        yield server


@pytest.fixture
def own_api_server() -> Iterator[ApiServer]:
    """An empty API server for one test."""
    with empty_api_server() as server:
        yield server


@pytest.fixture(scope="module")
def any_kubeconfig(api_server: ApiServer) -> Path:
    """An administrator's kubeconfig for the API server of the module."""
    return api_server.kubeconfig


@pytest.fixture(scope="session")
def kubernetes_machine() -> None:
    """Skips the test, with the reason, if this machine cannot start a cluster."""
    if reason := why_unavailable():
        pytest.skip(reason)


@pytest.fixture
def no_collector() -> Iterator[None]:
    """Stops the garbage collector, whose run time depends on what earlier tests have left in the process."""
    gc.disable()
    yield
    gc.enable()
