"""Runs on a Dask cluster, with a real scheduler and real workers on the loopback address."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from types import ModuleType

import distributed
import pytest

from simulations.simulator.cluster_dask import REQUIREMENT, ClusterError, run_on
from simulations.simulator.parallel import attempt
from simulations.simulator.plan import Plan
from simulations.sources import HOME, PACKAGES, identity
from simulations.testbeds.waiting import wait_until

DOUBLES = Path(__file__).parents[1]
START_TIMEOUT_S = 30

Start = Callable[..., subprocess.Popen[bytes]]

pytestmark = pytest.mark.slow


@contextmanager
def processes(directory: Path) -> Iterator[Start]:
    """
    A function that starts `dask ARGUMENTS` with a search path for modules.

    All processes end afterwards.
    """
    started: list[subprocess.Popen[bytes]] = []

    def start(*arguments: str, path: tuple[Path, ...] = ()) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(
            [sys.executable, "-P", "-m", "dask", *arguments],
            cwd=directory,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(map(os.fspath, path))},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        started.append(process)
        return process

    try:
        yield start
    finally:
        for process in reversed(started):
            process.terminate()
            process.wait(START_TIMEOUT_S)


def scheduler(start: Start, directory: Path, *path: Path) -> str:
    """Starts a scheduler that searches these directories for modules first. Returns its address."""
    file = directory / "scheduler.json"
    said = ("--host", "127.0.0.1", "--port", "0", "--no-dashboard", "--scheduler-file", str(file))
    start("scheduler", *said, path=path)
    wait_until(lambda: file.exists() and file.read_text().endswith("}"), timeout_s=START_TIMEOUT_S)
    address = json.loads(file.read_text())["address"]
    assert isinstance(address, str)
    return address


def workers(start: Start, address: str, count: int, *path: Path) -> list[subprocess.Popen[bytes]]:
    """Starts workers that search these directories for modules first, and waits until they are registered."""
    arguments = ["--host", "127.0.0.1", "--nthreads", "1", "--no-dashboard"]
    started = [start("worker", address, *arguments, path=path) for _ in range(count)]
    with distributed.Client(address, set_as_default=False) as client:
        client.wait_for_workers(count, timeout=START_TIMEOUT_S)
    return started


def plans(*seeds: int) -> list[Plan]:
    """A plan for each seed."""
    return [Plan(seed=seed) for seed in seeds]


def copy_sources(directory: Path) -> None:
    """Copies all files that `identity` depends on."""
    for package in PACKAGES:
        shutil.copytree(HOME / package, directory / package, ignore=shutil.ignore_patterns("__pycache__"))


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of our sources, which stays the same if the checkout changes meanwhile."""
    directory = tmp_path_factory.mktemp("sources")
    identity.cache_clear()
    identity()
    copy_sources(directory)
    return directory


@pytest.fixture(scope="module")
def two_workers(tmp_path_factory: pytest.TempPathFactory, sources: Path) -> Iterator[str]:
    """The address of a scheduler with two workers. They have our sources, and restart if they die."""
    directory = tmp_path_factory.mktemp("dask")
    with processes(directory) as start:
        address = scheduler(start, directory, sources, DOUBLES)
        workers(start, address, 2, sources, DOUBLES)
        yield address


@pytest.fixture
def cluster(two_workers: str) -> str:
    """The address of the scheduler of `two_workers`, once both workers are registered."""
    with distributed.Client(two_workers, set_as_default=False) as client:
        client.wait_for_workers(2, timeout=START_TIMEOUT_S)
    return two_workers


def test_outcomes_are_those_of_this_process(cluster: str, doubles: ModuleType) -> None:
    """Each plan has one outcome, which equals the outcome of a run in this process."""
    seeds = range(1, 21)

    outcomes = sorted(run_on(cluster, plans(*seeds), doubles.fifth_fails), key=lambda outcome: outcome.seed)

    assert [attempt(Plan(seed=seed), doubles.fifth_fails) for seed in seeds] == outcomes


@pytest.mark.nightly
def test_trouble_of_one_run_is_its_own(cluster: str, doubles: ModuleType) -> None:
    """Exceptions and killed workers cause failed outcomes with the seed. Other runs are not affected."""
    outcomes = {outcome.seed: outcome for outcome in run_on(cluster, plans(1, 2, 3, 5), doubles.troubles)}

    assert [1, 2, 3, 5] == sorted(outcomes)
    assert [2, 3] == sorted(seed for seed, outcome in outcomes.items() if not outcome.held)
    assert "raised KeyError" in outcomes[2].violations[0].text
    assert "python -m simulations run --seed 3" == outcomes[3].replay


@pytest.mark.nightly
def test_leaving_early_leaves_the_cluster_usable(cluster: str, doubles: ModuleType) -> None:
    """A caller that stops after the first outcome cancels the other runs. The workers stay usable."""
    with closing(run_on(cluster, plans(*range(1, 200)), doubles.hold)) as results:
        assert next(results).held

    assert [7] == [outcome.seed for outcome in run_on(cluster, plans(7), doubles.hold)]


@pytest.mark.nightly
def test_other_sources_are_refused(tmp_path: Path, sources: Path, doubles: ModuleType) -> None:
    """Sources that differ even in a comment are rejected before any run. The error has both identities."""
    copy_sources(tmp_path)
    with (tmp_path / "ring" / "merge.py").open("a") as source:
        source.write("# other\n")
    with processes(tmp_path) as start:
        address = scheduler(start, tmp_path, sources, DOUBLES)
        workers(start, address, 1, tmp_path, DOUBLES)

        with pytest.raises(ClusterError, match=rf"has sources \w+ .*, but this machine has {identity()}"):
            next(run_on(address, plans(1), doubles.hold))


@pytest.mark.nightly
def test_missing_sources_are_refused(tmp_path: Path, sources: Path, doubles: ModuleType) -> None:
    """A worker without weaveipam is refused."""
    (tmp_path / "simulations").mkdir()
    (tmp_path / "simulations" / "__init__.py").touch()
    with processes(tmp_path) as start:
        address = scheduler(start, tmp_path, sources, DOUBLES)
        workers(start, address, 1, tmp_path)

        with pytest.raises(ClusterError, match="cannot be imported on the Dask cluster's tcp://"):
            next(run_on(address, plans(1), doubles.hold))


@pytest.mark.nightly
def test_workers_may_come_late_but_not_never(tmp_path: Path, sources: Path, doubles: ModuleType) -> None:
    """Workers may register late, but if none does in time, the runs end with an error."""
    with processes(tmp_path) as start:
        address = scheduler(start, tmp_path, sources, DOUBLES)
        with pytest.raises(ClusterError, match="no worker for 2 s"):
            next(run_on(address, plans(1), doubles.hold, worker_wait_s=2.0))

        start("worker", address, "--nthreads", "1", "--no-dashboard", path=(sources, DOUBLES))
        assert [1] == [outcome.seed for outcome in run_on(address, plans(1), doubles.hold)]


@pytest.mark.nightly
def test_losing_all_workers_is_no_hang(
    tmp_path: Path, sources: Path, doubles: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the last worker is gone, its unfinished runs are failed outcomes with the reason."""
    monkeypatch.setenv("DOUBLES", str(tmp_path))
    with processes(tmp_path) as start:
        address = scheduler(start, tmp_path, sources, DOUBLES)
        [worker] = workers(start, address, 1, sources, DOUBLES)
        with closing(run_on(address, plans(1, 2, 3), doubles.slowly, worker_wait_s=2.0)) as results:
            assert next(results).held
            worker.terminate()

            assert {2, 3} == {
                result.seed for result in results if "no worker for 2 s" in result.violations[0].text
            }


@pytest.mark.parametrize("address", ["tcp://127.0.0.1:1", "nonsense://x", "tcp://127.0.0.1:port"])
def test_no_scheduler_is_one_sentence(address: str, doubles: ModuleType) -> None:
    """An unreachable or invalid scheduler address gives a one-sentence error that names the address."""
    with pytest.raises(ClusterError, match=f"no Dask scheduler responds at {address}"):
        next(run_on(address, plans(1), doubles.hold))


def test_without_the_package_it_says_how_to_install_it() -> None:
    """Without distributed, --dask ends with exit status 2 and the command that installs it."""
    code = (
        "import sys; sys.modules['distributed'] = None; from simulations.cli import main;"
        "sys.argv[1:] = ['run', '--seed', '1', '--dask', 'tcp://127.0.0.1:1']; main()"
    )
    ran = subprocess.run(
        [sys.executable, "-c", code], cwd=HOME, capture_output=True, text=True, check=False, timeout=60
    )

    assert 2 == ran.returncode, ran.stderr
    assert f"{sys.executable} -m pip install 'distributed>=" in ran.stderr


@pytest.mark.sources
def test_requirement_is_that_of_the_extra() -> None:
    """The suggested install command specifies the same version as the project's extra."""
    project = HOME / "pyproject.toml"

    assert [REQUIREMENT] == tomllib.loads(project.read_text())["project"]["optional-dependencies"]["dask"]
