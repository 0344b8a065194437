"""`weaveipam uninstall` in a network namespace of its own."""

from __future__ import annotations

import base64
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from cni.conflists import Example, NetworkKind
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.namespaces import Lab
from simulations.testbeds.hosts.place import within

pytestmark = [
    pytest.mark.slow,
    pytest.mark.root,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root has a network of its own to clean"),
]


def weaveipam(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    """Runs the command in a new network namespace, so that the routes and rules of this machine stay."""
    with Lab() as lab:
        return within(lab.switch, lambda: forks.run(*arguments))


@pytest.fixture
def host(tmp_path: Path) -> Path:
    """The files of a host on which weaveipam was installed and has run."""
    places = [f"--bin-dir={tmp_path}/opt/cni/bin", f"--conf-dir={tmp_path}/etc/cni/net.d"]
    assert weaveipam("cni", "install", *places).returncode == 0
    (tmp_path / "opt/cni/bin/other").touch()
    for path in ("var/lib/weaveipam/weaveipam.db", "var/lib/weaveipam/spool/1", "run/weaveipam/routes.json"):
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).touch()
    return tmp_path


def files(root: Path) -> set[str]:
    """All files below a directory."""
    return {str(path.relative_to(root)) for path in root.rglob("*") if path.is_file()}


def test_everything_is_removed(host: Path) -> None:
    """Uninstalling removes only our binaries, network configuration and data, and can be repeated."""
    first, second = weaveipam("uninstall", "--root", host), weaveipam("uninstall", "--root", host)

    assert (0, 0) == (first.returncode, second.returncode), first.stderr + second.stderr
    assert files(host) == {"opt/cni/bin/other"}
    assert "removed /etc/cni/net.d/10-weaveipam.conflist" in first.stdout
    assert second.stdout == ""


def test_the_directories_of_k3s_are_cleaned(host: Path) -> None:
    """A migration from K3s's Flannel leaves a conflist that would stop all pods once Flannel returns."""
    k3s = host / "var/lib/rancher/k3s"
    places = [f"--bin-dir={k3s}/data/cni", f"--conf-dir={k3s}/agent/etc/cni/net.d"]
    assert weaveipam("cni", "install", *places).returncode == 0

    assert weaveipam("uninstall", "--root", host).returncode == 0
    assert files(host) == {"opt/cni/bin/other"}


def test_other_directories_can_be_named(host: Path) -> None:
    """`--bin-dir` and `--conf-dir` specify paths on the host, and must be used together."""
    (host / "opt/cni/bin").rename(host / "programs")
    (host / "etc/cni/net.d").rename(host / "networks")
    command = ("uninstall", f"--root={host}", "--bin-dir=/programs")

    assert "must be used together" in weaveipam(*command).stderr
    assert 0 == weaveipam(*command, "--conf-dir=/networks").returncode
    assert files(host) == {"programs/other"}


def attach(host: Path, cache: str = "results", plugin: str = "weaveipam") -> Path:
    """Attaches a pod with an address from weaveipam, and returns its cached result."""
    config = base64.b64encode(json.dumps({"plugins": [{"ipam": {"type": plugin}}]}).encode()).decode()
    names = [["K8S_POD_NAMESPACE", "shop"], ["K8S_POD_NAME", "web-1"]]
    result = {"containerId": "c1", "config": config, "cniArgs": names, "result": {}}
    cached = host / "var/lib/cni" / cache / "net-c1-eth0"
    cached.parent.mkdir(parents=True)
    cached.write_text(json.dumps(result))
    return cached


@pytest.mark.parametrize("plugin", ["weaveipam", "whereabouts"])
def test_secondary_interfaces_keep_the_plugin(tmp_path: Path, plugin: str) -> None:
    """The plugin stays while Multus needs it to delete secondary interfaces, and no conflist is written."""
    options = (f"--bin-dir={tmp_path}/opt/cni/bin", f"--conf-dir={tmp_path}", "--no-conflist")
    assert 0 == weaveipam("cni", "install", *options, "--replace-whereabouts").returncode
    cached = attach(tmp_path, "multus/results", plugin)
    command = ["unshare", "--net", sys.executable, "-m", "weaveipam", "uninstall", f"--root={tmp_path}"]

    with subprocess.Popen([*command, "--wait"], stderr=subprocess.PIPE, text=True) as waiting:
        assert waiting.stderr is not None
        progress = waiting.stderr.readline()
        cached.unlink()

    assert "shop/web-1" in progress
    assert (0, set()) == (waiting.returncode, files(tmp_path))
    assert not (tmp_path / "etc").exists()


def test_the_real_whereabouts_and_its_pods_are_left_alone(host: Path) -> None:
    """The real whereabouts binary is left alone, and its pods do not delay the uninstall."""
    (host / "opt/cni/bin/whereabouts").write_text("another binary")
    attach(host, "multus/results", "whereabouts")

    assert 0 == weaveipam("uninstall", "--root", host).returncode
    assert (host / "opt/cni/bin/whereabouts").exists()


def test_runtimes_can_delete_pods(host: Path) -> None:
    """A missing network configuration is restored until all pods are deleted."""
    cached, config = attach(host), host / "etc/cni/net.d/10-weaveipam.conflist"
    config.unlink()
    command = ["unshare", "--net", sys.executable, "-m", "weaveipam", "uninstall", f"--root={host}", "--wait"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as waiting:
        assert waiting.stdout is not None
        assert "to delete pods" in waiting.stdout.readline()
        assert config.exists()
        cached.unlink()
        waiting.communicate(timeout=60)

    assert waiting.returncode == 0
    assert not config.exists()


def test_the_node_stays_ready_while_pods_run(host: Path) -> None:
    """Runtimes get a configuration without STATUS, which would fail without the daemon."""
    cached, config = attach(host), host / "etc/cni/net.d/10-weaveipam.conflist"
    example = Example(Path("/run/weaveipam/cni.sock"), ["pods"], NetworkKind.VETH, 1400)
    config.write_bytes(example._replace(offers_1_1=True).content())
    command = ["unshare", "--net", sys.executable, "-m", "weaveipam", "uninstall", f"--root={host}", "--wait"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as waiting:
        assert waiting.stdout is not None
        line, content = waiting.stdout.readline(), config.read_bytes()
        cached.unlink()
        waiting.communicate(timeout=60)

    assert "the node stays ready" in line
    assert content == example.content()
    assert b"1.1.0" not in content
    assert not config.exists()


def test_pods_prevent_the_removal(host: Path) -> None:
    """The command names pods with addresses from weaveipam, and removes nothing."""
    attach(host)
    before = files(host)

    outcome = weaveipam("uninstall", "--root", host)

    assert outcome.returncode == 1
    assert "shop/web-1" in outcome.stderr
    assert files(host) == before
