"""`.ci/run` runs the right make targets. The tests run it in a repository whose targets only log."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

SCRIPT = Path(__file__).resolve().parents[2] / ".ci" / "run"
MAKEFILE = """\
%::
\t@echo "$@ $(ARGS)" >> targets.log
\t@[ "$@" != "$$FAILING" ]
Makefile: ;
"""
SETUP = [".venv/dev", ".venv/installed", "kubernetes"]

pytestmark = [
    pytest.mark.sources,
    pytest.mark.slow,
    pytest.mark.skipif(not all(map(shutil.which, ("git", "make", "setsid"))), reason="needs git and setsid"),
]


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """A repository without a remote, whose last commit on main changes a directory with long tests."""
    (tmp_path / ".ci").mkdir()
    shutil.copy(SCRIPT, tmp_path / ".ci")
    (tmp_path / "Makefile").write_text(MAKEFILE)
    git(tmp_path, "init", "--initial-branch=main")
    commit(tmp_path, "README.md")
    commit(tmp_path, "simulations/scale/fleet.py")
    return tmp_path


def git(repository: Path, *arguments: str) -> None:
    """Runs Git without the user's configuration."""
    identity = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    environ = {"PATH": os.environ["PATH"]}
    subprocess.run(["git", *identity, *arguments], cwd=repository, env=environ, check=True, timeout=60)


def commit(repository: Path, name: str) -> None:
    """Commits a new empty file."""
    (repository / name).parent.mkdir(parents=True, exist_ok=True)
    (repository / name).touch()
    git(repository, "add", name)
    git(repository, "commit", "--message", name)


def run(repository: Path, *arguments: str, **variables: str) -> tuple[int, str, list[str]]:
    """Runs the script, and returns its exit status, its output, and each make target with its ARGS."""
    log = repository / "targets.log"
    log.write_text("")
    ran = subprocess.run(
        ["bash", repository / ".ci" / "run", *arguments],
        env={"PATH": os.environ["PATH"], "CI_SKIP_APT": "1", **variables},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=120,
        check=False,
    )
    targets = [line.partition("--basetemp")[0].strip() for line in log.read_text().splitlines()]
    return ran.returncode, ran.stdout, targets


def test_a_full_run_on_main_has_every_step_but_the_long_ones(repository: Path) -> None:
    """A full run executes each target once, and continues after failures in the foreground and background."""
    listed = [line.split()[0] for line in run(repository, "--list")[1].splitlines()]
    named = run(repository, *(step for step in listed if step not in {"affected", "fresh", "image"}))[2]

    assert listed == re.findall(r"^step_(\w+)\(\)", SCRIPT.read_text(), re.MULTILINE)
    for failing in ("test", "check"):
        status, output, targets = run(repository, FAILING=failing)
        assert (status, output.splitlines()[-1]) == (1, f".ci/run {failing}")
        assert sorted(targets) == sorted(set(named))
        assert not [target for target in targets if "-m nightly" in target]
    timed = re.findall(r"\d+ (\w+)", (repository / "build" / "durations" / "steps").read_text())
    assert {*listed} - {*timed} == {"affected", "fresh", "image"}


def test_named_steps_prepare_what_they_need(repository: Path) -> None:
    """Prerequisites run once, and their failure ends the run before the step that needs them."""
    status, _, targets = run(repository, "cni", "realtime", "cni")

    assert run(repository, "check")[::2] == (0, ["check"])
    assert status == 0
    assert [target.split()[0] for target in targets] == [
        *SETUP,
        *("wheel", "demo", "build/wheel/tests", "test-all", "test-all"),
    ]
    assert run(repository, "cni", FAILING="wheel")[::2] == (1, [*SETUP, "wheel"])


def test_each_commit_runs_other_cases(repository: Path) -> None:
    """The turn advances with each commit, in the foreground and background, unless all cases are wanted."""

    def turns(**variables: str) -> list[str]:
        return re.findall(r"--turn=(\d+)", " ".join(run(repository, **variables)[2]))

    assert turns() == ["2", "2"]
    commit(repository, "CHANGELOG.md")
    assert turns() == ["3", "3"]
    assert turns(CI_ALL_CASES="1") == []
    assert run(repository, "realtime", FAILING="test-all")[1].endswith("\nCI_ALL_CASES=1 .ci/run realtime\n")


def test_every_commit_of_a_branch_selects_long_tests(repository: Path) -> None:
    """Changes count from the merge base with main or origin/main, unless CI_BASE names another commit."""
    git(repository, "switch", "--create", "topic")
    commit(repository, "simulations/bench/cni.py")
    commit(repository, "requirements/dev.lock")
    commit(repository, "CHANGELOG.md")
    bench = "test-all -m nightly tests/simulations/bench"

    _, output, targets = run(repository)
    assert {bench, "image --if-possible"} <= set(targets)
    assert "== fresh" in output
    assert run(repository, "long", CI_BASE="main~")[2] == [*SETUP, f"{bench} tests/simulations/scale"]
    git(repository, "update-ref", "refs/remotes/origin/main", "main")
    git(repository, "branch", "--delete", "main")
    assert run(repository, "long")[2] == [*SETUP, bench]


def test_mistakes_are_reported_before_anything_runs(repository: Path) -> None:
    """An unknown step or base commit is a usage error that names the wrong value."""
    status, output, targets = run(repository, "check", "tset")
    assert (status, targets) == (2, [])
    assert "unknown step 'tset'. The steps are: setup test " in output

    status, output, targets = run(repository, "check", CI_BASE="nowhere")
    assert (status, targets) == (2, [])
    assert "CI_BASE is 'nowhere', which is not a commit" in output
