"""The example of docs/network-instances.md works with kubectl and the processes of `deploy/management`."""

from __future__ import annotations

import re
import shlex
import signal
from pathlib import Path

import pytest

from simulations.testbeds.apiserver import ApiServer
from support.management import Kubectl, Replicas

ROOT = Path(__file__).parents[2]
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)

pytestmark = [pytest.mark.slow, pytest.mark.sources]


@pytest.fixture
def kubeconfig(own_api_server: ApiServer) -> Path:
    """A dedicated API server, because `deploy/management` replaces the controller of other tests."""
    return own_api_server.kubeconfig


def rows(table: str) -> list[list[str]]:
    """The words of a table, without the ages."""
    return [line.split()[:-1] for line in table.splitlines()]


def test_example(kubeconfig: Path, tmp_path: Path) -> None:
    """The commands print what the page shows, and the objects can be deleted together."""
    page = (ROOT / "docs" / "network-instances.md").read_text().partition("## Rules")[0]
    install, plan, claims, commands, shown = (text for _, text in BLOCK.findall(page))
    (tmp_path / "plan.yaml").write_text(plan)
    (tmp_path / "claims.yaml").write_text(claims)
    (tmp_path / "deploy").symlink_to(ROOT / "deploy")
    kubectl = Kubectl(kubeconfig, tmp_path)
    replicas = Replicas(kubectl, kubeconfig, tmp_path)
    kubectl("apply", "-k", str(ROOT / "deploy" / "management"))
    try:
        kubectl(*shlex.split(install)[1:])
        kubectl("wait", "--for=condition=Established", "crd", "--all")
        replica = replicas.start()
        outputs = [kubectl(*shlex.split(line)[1:]) for line in commands.splitlines()]
        assert rows(outputs[-1]) == rows(shown)
        assert len(kubectl.items("ipam")) == (plan + claims).count("apiVersion")
        kubectl("delete", "-f", "plan.yaml", "-f", "claims.yaml")
        assert not kubectl.items("ipam")
        replica.running["controller"].send_signal(signal.SIGTERM)
        assert replica.running["controller"].wait() == 0
    finally:
        replicas.end()
