"""The behaviour of `make` on machines where something is missing."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]

if shutil.which("make") is None:
    pytest.skip("make is not installed", allow_module_level=True)


def make(
    directory: Path, target: str, path: Path, *variables: str, **environ: str
) -> subprocess.CompletedProcess[str]:
    """Runs a target in an empty copy of the project. Only the programs in one directory are available."""
    shutil.copy(ROOT / "Makefile", directory)
    if not (directory / "requirements").exists():  # otherwise an earlier call has created them
        (directory / "requirements").mkdir()
        for name in ("runtime", "build", "compiler", "grpc", "dev"):
            (directory / "requirements" / f"{name}.lock").touch()
    program = shutil.which("make")
    assert program is not None
    return subprocess.run(
        [program, target, *variables],
        cwd=directory,
        env={"PATH": str(path), **environ},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """A directory with only the programs that the recipes need, without Python."""
    directory = tmp_path / "bin"
    directory.mkdir()
    for name in ("sh", "sed", "grep", "touch"):
        found = shutil.which(name)
        assert found is not None
        (directory / name).symlink_to(found)
    return directory


def test_help_lists_every_target(tmp_path: Path, path: Path) -> None:
    """`make` lists all targets with a description, and installs nothing."""
    outcome = make(tmp_path, "help", path)

    listed = [line.split()[0] for line in outcome.stdout.splitlines()[1:]]
    assert listed == [
        "help",
        "demo",
        "test",
        "test-all",
        "test-changed",
        "test-fresh",
        "test-nightly",
        "test-vm",
        "test-arm64",
        "coverage",
        "kubernetes",
        "netbox",
        "nomad",
        "network-services",
        "image",
        "check",
        "bench",
        "bench-compare",
        "bench-scale",
        "sim",
        "sim-nightly",
        "wheel",
        "release",
        "docs",
        "generate",
        "lock",
        "clean",
    ]
    assert not (tmp_path / ".venv").exists()


def test_old_python_is_one_sentence(tmp_path: Path, path: Path) -> None:
    """If no Python is new enough, the message has the tested ones, and how to select another."""
    old = path / "python3"
    old.write_text("#!/bin/sh\nexit 1\n")
    old.chmod(0o755)

    outcome = make(tmp_path, "demo", path)

    assert outcome.returncode != 0
    assert "needs Python 3.11 or newer" in outcome.stderr
    assert "make PYTHON=" in outcome.stderr


@pytest.mark.parametrize("target", ["kubernetes", "bench"])
def test_kubernetes_needs_micromamba(tmp_path: Path, path: Path, target: str) -> None:
    """Without micromamba, the target installs nothing, and the message gives another way to run the tests."""
    outcome = make(tmp_path, target, path)

    assert outcome.returncode != 0
    assert outcome.stderr.startswith("micromamba is not on PATH.")
    assert "set KUBEBUILDER_ASSETS" in outcome.stderr
    assert not (tmp_path / ".cache").exists()


def test_a_release_needs_an_image(tmp_path: Path, path: Path) -> None:
    """Without an image name, `make release` installs nothing, and the message gives an example."""
    outcome = make(tmp_path, "release", path)

    assert outcome.returncode != 0
    assert "make release IMAGE=registry.example.org/weaveipam" in outcome.stderr
    assert not (tmp_path / ".venv").exists()


def test_missing_ensurepip_suggests_the_package(tmp_path: Path, path: Path) -> None:
    """On stock Debian, Python cannot create environments. The message has the command that helps."""
    stock = tmp_path / "stock"
    stock.mkdir()
    (stock / "ensurepip.py").write_text('raise ImportError("not packaged")\n')
    python = path / "python3"
    python.write_text(f'#!/bin/sh\nexec {sys.executable} "$@"\n')
    python.chmod(0o755)

    outcome = make(tmp_path, "test", path, PYTHONPATH=os.fspath(stock))

    assert outcome.returncode != 0
    assert "apt-get install python3-venv" in outcome.stderr.splitlines()[1]
    assert not (tmp_path / ".venv").exists()


@pytest.fixture
def python(tmp_path: Path) -> Path:
    """A Python that records how it is called. Compiling fails if the file `no-compiler` exists."""
    (tmp_path / "pyproject.toml").touch()
    directory = tmp_path / ".venv" / "bin"
    directory.mkdir(parents=True)
    program = directory / "python"
    program.write_text('#!/bin/sh\necho "$@" >> calls\n[ "$1" != hatch_build.py ] || [ ! -e no-compiler ]\n')
    program.chmod(0o755)
    for name in ("weaveipam", "pytest"):
        (directory / name).symlink_to("python")
    return program


def installed(directory: Path) -> list[list[str]]:
    """The lock files of each call of pip, and the other packages that it installed."""
    calls = [line.split() for line in (directory / "calls").read_text().splitlines()]
    return [
        [
            argument.removeprefix("requirements/")
            for argument in call
            if argument.endswith(".lock") or argument == "--editable"
        ]
        for call in calls
        if call[:2] == ["-m", "pip"]
    ]


@pytest.mark.parametrize(
    ("targets", "locks"),
    [
        (["demo"], [["runtime.lock", "build.lock"], ["--editable"]]),
        (["test"], [["dev.lock"], ["--editable"]]),
        (["demo", "test"], [["runtime.lock", "build.lock"], ["--editable"], ["dev.lock"]]),
        (["test", "wheel", "demo"], [["dev.lock"], ["--editable"]]),
        (["wheel"], [["compiler.lock"], ["runtime.lock", "build.lock"], ["--editable"]]),
        (["bench"], [["compiler.lock"], ["runtime.lock", "build.lock"], ["--editable"]]),
        (["test", "bench"], [["dev.lock"], ["--editable"]]),
    ],
)
def test_each_target_installs_what_it_needs(
    tmp_path: Path, path: Path, python: Path, targets: list[str], locks: list[list[str]]
) -> None:
    """Each package is installed once. The demo gets neither linters nor a compiler."""
    assert python.exists()
    for name in ("rm", "ls"):
        (path / name).symlink_to("/bin/true")
    for target in targets:
        assert 0 == make(tmp_path, target, path, KUBEBUILDER_ASSETS=str(path)).returncode

    assert locks == installed(tmp_path)


@pytest.mark.parametrize(("target", "selection"), [("test", " -m not slow or essential"), ("test-all", "")])
def test_only_test_all_runs_every_slow_test(
    tmp_path: Path, path: Path, python: Path, target: str, selection: str
) -> None:
    """`make test-all` runs the slow tests that `make test` skips. `ARGS` come last, so their `-m` wins."""
    assert python.exists()

    make(tmp_path, target, path, "ARGS=-x")

    assert (tmp_path / "calls").read_text().endswith(f"--dist=worksteal{selection} -x\n")


def test_a_compiler_is_installed_only_where_none_works(tmp_path: Path, path: Path, python: Path) -> None:
    """If no compiler works, the demo installs one."""
    assert python.exists()
    (tmp_path / "no-compiler").touch()
    make(tmp_path, "demo", path)

    assert [["runtime.lock", "build.lock"], ["compiler.lock"], ["--editable"]] == installed(tmp_path)


@pytest.mark.parametrize(
    ("variables", "arguments"),
    [((), "run"), (("ARGS=list",), "list"), (("ARGS=run --seeds 1-9 --json -",), "run --seeds 1-9 --json -")],
)
def test_sim_passes_its_arguments(
    tmp_path: Path, path: Path, variables: tuple[str, ...], arguments: str
) -> None:
    """
    `make sim` runs a seed, and `make sim ARGS=...` any other command.

    The exit status is that of the command.
    """
    programs = tmp_path / ".venv" / "bin"
    programs.mkdir(parents=True)
    (tmp_path / "pyproject.toml").touch()
    python = programs / "python"
    python.write_text('#!/bin/sh\necho "$@"\nexit 1\n')
    python.chmod(0o755)
    for name in ("locked", "installed"):  # newer than all its prerequisites
        (programs.parent / name).touch()
        os.utime(programs.parent / name, (2**32, 2**32))

    outcome = make(tmp_path, "sim", path, *variables)

    assert f"-m simulations {arguments}\n" == outcome.stdout
    assert outcome.returncode != 0


def test_a_package_has_one_version_in_all_locks() -> None:
    """All locks but docs.lock share one environment, and pip refuses two versions in one call."""
    versions: dict[str, set[str]] = {}
    for lock in set((ROOT / "requirements").glob("*.lock")) - {ROOT / "requirements" / "docs.lock"}:
        for name, version in re.findall(r"^([a-z0-9._-]+)==(\S+)", lock.read_text(), re.MULTILINE):
            versions.setdefault(name, set()).add(version)

    assert {} == {name: found for name, found in versions.items() if len(found) > 1}
