"""What real daemons tell a user whose static IP belongs to another pod."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.conflist import Attachment, PluginError, call_plugin
from simulations.testbeds.hosts.processes import Daemon

pytestmark = pytest.mark.slow


def add(program: Path, daemon: Daemon, netns: Path, address: str) -> None:
    """Requests a static IP for a pod that is named after the file of its network namespace."""
    netns.touch()
    arguments = f"IgnoreUnknown=1;K8S_POD_NAMESPACE=ns;K8S_POD_NAME={netns.name};IP={address}"
    ipam = {"type": "weaveipam", "socket": str(daemon.cni_socket)}
    config = {"cniVersion": "1.0.0", "name": "pods", "type": "bridge", "ipam": ipam}
    call_plugin(program, "ADD", Attachment(netns.name, str(netns), args=arguments), config, [program.parent])


def test_the_error_names_the_holder(trio: Cluster, program: Path, tmp_path: Path) -> None:
    """The error names the holder on any node, and advises `Recreate` for a pod and `sticky` for a VM."""
    a, b = trio.daemons["a"], trio.daemons["b"]
    add(program, a, tmp_path / "old", "10.32.0.50")
    forks.run("--socket", a.socket, "claim", "--key", "vm", "10.32.0.51")

    for daemon in (a, b):
        with pytest.raises(PluginError, match=r"101: 10.32.0.50 is in use by pod ns/old at a; .*Recreate"):
            add(program, daemon, tmp_path / "new", "10.32.0.50")
        with pytest.raises(PluginError, match="in use by key vm at a; Request another address"):
            add(program, daemon, tmp_path / "new", "10.32.0.51")

    add(program, a, tmp_path / "virt-launcher-db-bcdfg", "10.32.0.52")
    with pytest.raises(PluginError, match=r"virt-launcher-db-bcdfg at a; .*migrating.*weaveipam.io/sticky"):
        add(program, b, tmp_path / "virt-launcher-db-hjklm", "10.32.0.52")
    with pytest.raises(PluginError, match="virt-launcher-db-bcdfg at a; Request another address"):
        add(program, b, tmp_path / "virt-launcher-web-hjklm", "10.32.0.52")


def test_release_warns_of_a_running_pod(trio: Cluster, program: Path, tmp_path: Path) -> None:
    """`release` frees a pod's address and succeeds, and warns unless the pod is seen to be gone."""

    def release(at: str, address: str, *options: str) -> str:
        outcome = forks.run("--socket", trio.daemons[at].socket, "release", "--address", address, *options)
        assert (0, True) == (outcome.returncode, address in outcome.stdout)
        return outcome.stderr

    for number in range(50, 54):
        add(program, trio.daemons["a"], tmp_path / f"p{number}", f"10.32.0.{number}")
    (tmp_path / "p53").unlink()

    assert "warning: pod ns/p50 is still running with 10.32.0.50" in release("a", "10.32.0.50")
    assert "pod ns/p51 is still running" in release("a", "10.32.0.51", "--node", "a")
    assert "pod ns/p52 may still be running" in release("b", "10.32.0.52", "--node", "a")
    assert not release("a", "10.32.0.53")
    assert [] == trio.daemons["a"].ask("GET", "/v1/allocations")
