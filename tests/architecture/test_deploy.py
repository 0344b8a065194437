"""The files in deploy/ match the program: units, image and manifest, tested with the real commands."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Sequence
from pathlib import Path

import pytest

from cni.conflists import STANDARD_PLUGINS
from simulations.testbeds.hosts.place import Place
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.kubernetes.dockerfile import copied_paths

ROOT = Path(__file__).resolve().parents[2]
DEPLOY = ROOT / "deploy"
DOCKERFILE = DEPLOY / "Dockerfile"
UNIT = DEPLOY / "systemd" / "weaveipam.service"
PROGRAM = "/opt/weaveipam/bin/weaveipam"
CONFIG = "/etc/weaveipam/config.toml"
RUNTIMES = (
    *("containerd", "crio", "docker", "cri-docker", "podman-restart", "nomad", "kubelet"),
    *("k3s", "k3s-agent", "rke2-server", "rke2-agent"),
)
"""The services that start containers, as their packages name them."""


needs_systemd_analyze = pytest.mark.skipif(
    shutil.which("systemd-analyze") is None, reason="systemd-analyze is not installed"
)


def run(arguments: Sequence[str | Path]) -> subprocess.CompletedProcess[str]:
    """The exit status and output of a program."""
    return subprocess.run(arguments, capture_output=True, text=True, timeout=60, check=False)


def weaveipam(arguments: Sequence[str]) -> subprocess.CompletedProcess[str]:
    """The command line of weaveipam in this environment."""
    return run([sys.executable, "-m", "weaveipam", *arguments])


def settings(name: str) -> list[str]:
    """All values of a setting in the unit, in order."""
    return re.findall(rf"^{name}=(.*)$", UNIT.read_text(), re.MULTILINE)


@pytest.fixture
def unit(tmp_path: Path) -> Path:
    """The unit with an existing program, because weaveipam is not installed here."""
    copy = tmp_path / UNIT.name
    copy.write_text(UNIT.read_text().replace(PROGRAM, "/bin/true"))
    return copy


@pytest.mark.slow
@needs_systemd_analyze
def test_systemd_accepts_the_unit(unit: Path) -> None:
    """Systemd knows each setting, and accepts its value."""
    outcome = run(["systemd-analyze", "verify", "--man=no", unit])

    complaints = [line for line in outcome.stderr.splitlines() if unit.name in line]
    assert (0, []) == (outcome.returncode, complaints)


@pytest.mark.slow
@needs_systemd_analyze
def test_container_runtimes_start_after_the_unit(unit: Path) -> None:
    """Runtimes start after the daemon and stop before it. This does not contradict their own order."""
    for runtime in RUNTIMES:
        order = "After=network-online.target\nWants=network-online.target\n"
        service = f"[Unit]\n{order}[Service]\nExecStart=/bin/true\n[Install]\nWantedBy=multi-user.target\n"
        (unit.parent / f"{runtime}.service").write_text(service)
    outcome = run(["systemd-analyze", "verify", "--man=no", unit, *unit.parent.glob("*.service")])

    assert {f"{runtime}.service" for runtime in RUNTIMES} == set(" ".join(settings("Before")).split())
    assert "cycle" not in outcome.stderr


def test_container_runtimes_wait_for_no_peers() -> None:
    """Container runtimes wait only for the unit to start, with a time limit in case the disk hangs."""
    (limit,) = settings("TimeoutStartSec")

    assert int(limit.removesuffix("s")) <= 60


@pytest.mark.slow
@needs_systemd_analyze
def test_unit_exposes_little(unit: Path) -> None:
    """Systemd's score for the exposure of the host is at most 2 of 10."""
    outcome = run(["systemd-analyze", "security", "--offline=true", "--threshold=20", unit])

    assert outcome.returncode == 0, outcome.stdout


def test_unit_keeps_what_must_survive() -> None:
    """The directory with the sockets and the link to the spool stays after the service has stopped."""
    assert ["weaveipam"] == settings("RuntimeDirectory") == settings("StateDirectory")
    assert settings("RuntimeDirectoryPreserve") == ["yes"]
    assert settings("Type") == ["notify"]


@pytest.mark.slow
def test_unit_starts_an_agent_that_exists(tmp_path: Path) -> None:
    """The agent accepts the arguments in the unit."""
    (tmp_path / "config.toml").write_text('[[pool]]\nname = "pods"\nranges = ["10.32.0.0/12"]\n')
    (line,) = settings("ExecStart")
    program, *arguments = shlex.split(line.replace(CONFIG, str(tmp_path / "config.toml")))

    outcome = weaveipam([*arguments, "--check-config"])

    assert program == PROGRAM
    assert outcome.returncode == 0, outcome.stderr


class PowerlessPlan(DaemonPlan):
    """A daemon that runs as root without capabilities, as in the unit and the manifest."""

    def command(self) -> list[str]:
        """The command line."""
        return ["setpriv", "--bounding-set=-all", "--inh-caps=-all", "--no-new-privs", *super().command()]


@pytest.mark.root
@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can take capabilities from root")
@pytest.mark.skipif(shutil.which("setpriv") is None, reason="setpriv is not installed")
def test_agent_needs_no_power(tmp_path: Path) -> None:
    """A daemon without capabilities forms a cluster, allocates, and stops in good order."""
    place = Place("127.0.0.1:0", "127.0.0.1:6783", None)
    plan = PowerlessPlan(
        name="only", directory=tmp_path, place=place, seeds=("only",), pools=("pods=10.32.0.0/24",)
    )
    with Daemon(plan) as daemon:
        daemon.start()
        daemon.wait_ready()
        granted = daemon.ask("POST", "/v1/allocations", {"key": "one"})
        status = Path(f"/proc/{daemon.pid}/status").read_text()

        assert len(re.findall(r"^Cap(?:Prm|Eff|Bnd):\s*0+$", status, re.MULTILINE)) == 3
        assert len(granted["addresses"]) == 1
        assert daemon.terminate() == 0


@pytest.mark.sources
def test_image_is_built_from_what_is_there() -> None:
    """Each source in the Dockerfile exists, and is not excluded from the build."""
    admitted = re.findall(r"^!(.*)$", (DEPLOY / "Dockerfile.dockerignore").read_text(), re.MULTILINE)

    assert [source for source in copied_paths(DOCKERFILE) if not (ROOT / source).exists()] == []
    assert sorted(copied_paths(DOCKERFILE)) == sorted(admitted)


def test_image_has_the_whole_project() -> None:
    """The Dockerfile copies all packages of the wheel, and all files that its metadata names."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    wheel = project["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]

    assert {*wheel, project["project"]["readme"], *project["project"]["license-files"]} <= set(
        copied_paths(DOCKERFILE)
    )


@pytest.mark.sources
def test_both_builders_send_the_same_files() -> None:
    """BuildKit reads the list beside the Dockerfile, and the classic builder the one in the checkout."""
    assert (ROOT / ".dockerignore").read_text() == (DEPLOY / "Dockerfile.dockerignore").read_text()


def test_image_has_the_standard_plugins() -> None:
    """The Dockerfile builds exactly the plugins that `cni install` copies to nodes."""
    built = re.findall(r"\./plugins/\w+/([\w-]+)", DOCKERFILE.read_text())

    assert set(built) == {name for names in STANDARD_PLUGINS.values() for name in names}


@pytest.mark.slow
def test_image_has_the_modules_of_the_demo() -> None:
    """The demo imports only those parts of the simulations that the Dockerfile keeps."""
    (line,) = re.findall(r"find simulations .*\n(.*)", DOCKERFILE.read_text())
    kept = {name.removesuffix(".py") for name in re.findall(r"! -name (\S+)", line)}
    script = "import sys, simulations.demo; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", script], check=True, capture_output=True, text=True)
    needed = {
        part
        for name in modules.stdout.split()
        if name.startswith("simulations.")
        for part in name.split(".")[1:3]
    }

    assert needed == kept - {"__init__"}
