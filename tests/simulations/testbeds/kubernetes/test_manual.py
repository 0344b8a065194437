"""Each command of docs/kubernetes.md works on a real cluster, and does what the page says."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import textwrap
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.cluster import Cluster, remove_leftovers
from simulations.testbeds.kubernetes.image import NAME
from simulations.testbeds.kubernetes.node import Node

ROOT = Path(__file__).resolve().parents[4]
PAGE = ROOT / "docs" / "kubernetes.md"
ORDER = (
    *("Choose addresses and settings", "Check", "When something is stuck", "Upgrade"),
    *("Add and remove nodes", "Uninstall", "Install", "Move from another network"),
)
"""Sections in an order that works with a single cluster."""
CHOSEN, DEFAULT, OTHER = "10.244.", "10.3", "10.200.0."
"""The first digits of addresses: those that the user chooses, in the base, and in another network."""

GOSSIP_PORT, KUBELET_PORT = 6783, 10250

_PATIENCE_S = 240.0

OTHER_NETWORK = """{"cniVersion": "0.4.0", "name": "other", "plugins": [{"type": "bridge", "isGateway": true,
  "ipam": {"type": "host-local", "subnet": "10.200.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}"""
WEAVEIPAM = "kubectl -n kube-system exec daemonset/weaveipam -c weaveipam -- weaveipam"
PODS = """
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: pods}
spec:
  selector: {matchLabels: {app: pods}}
  updateStrategy: {rollingUpdate: {maxUnavailable: 100%}}
  template:
    metadata: {labels: {app: pods}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - {name: pod, image: "docker.io/library/busybox:1", imagePullPolicy: Never, command: [sleep, "9999"]}
"""
"""A DaemonSet with one pod on each node."""


def sections() -> dict[str, list[str]]:
    """The command blocks of the page, by heading."""
    found = {}
    for part in re.split(r"^## ", PAGE.read_text(), flags=re.MULTILINE)[1:]:
        blocks = re.findall(r"^( *)```sh\n(.*?)^ *```", part, flags=re.MULTILINE | re.DOTALL)
        if blocks:
            found[part.splitlines()[0]] = [textwrap.dedent(text) for _, text in blocks]
    return found


class User:
    """A user with a checkout, kubectl, and a cluster without a network."""

    def __init__(self, cluster: Cluster, checkout: Path) -> None:
        self.cluster = cluster
        self.checkout = checkout
        self.environ = os.environ | {"PATH": f"{cluster.layout.directory}:{os.environ['PATH']}"}

    def run(self, commands: str) -> str:
        """The output of these commands, which must succeed."""
        done = subprocess.run(
            ["bash", "-euc", commands],
            cwd=self.checkout,
            env=self.environ,
            capture_output=True,
            text=True,
            timeout=600,
            check=False,
        )
        assert done.returncode == 0, f"{commands}\n{done.stdout}{done.stderr}"
        return done.stdout

    @property
    def nodes(self) -> list[Node]:
        """The nodes that are up."""
        return [node for node in self.cluster.nodes if node.is_up]

    def repeat(self, commands: str) -> None:
        """Repeats these commands until they succeed."""
        deadline = time.monotonic() + _PATIENCE_S
        while True:
            try:
                self.run(commands)
            except AssertionError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(1)
            else:
                return

    def pods(self) -> dict[str, str]:
        """The address of the pod on each node, when all pods run."""
        # A node that has just become ready does not count as wanting a pod yet.
        wanted = "kubectl get daemonset pods -o jsonpath={.status.desiredNumberScheduled}"
        self.repeat(f"test $({wanted}) = {len(self.nodes)}")
        self.run("kubectl rollout status daemonset/pods --timeout=5m")
        columns = (
            "{range .items[*]}{.spec.nodeName} {.status.podIP} {.metadata.deletionTimestamp}{'\\n'}{end}"
        )
        deadline = time.monotonic() + _PATIENCE_S
        while True:
            # Some counted pods may be terminating, while their replacements do not exist yet.
            rows = self.run(f'kubectl get pod -l app=pods -o jsonpath="{columns}"').splitlines()
            addresses = {row.split()[0]: row.split()[1] for row in rows if len(row.split()) == 2}
            if len(addresses) == len(self.nodes) or time.monotonic() > deadline:
                return addresses
            time.sleep(1)


@pytest.fixture
def user(kubernetes_machine: None, tmp_path: Path) -> Iterator[User]:  # noqa: ARG001 - skips elsewhere
    """A user of a cluster with three nodes, which have the image of these sources."""
    shutil.copytree(ROOT / "deploy", tmp_path / "deploy")
    remove_leftovers()
    cluster = Cluster("test-manual")
    try:
        cluster.start(3, lambda _: None)
        cluster.load(NAME)
        yield User(cluster, tmp_path)
    finally:
        cluster.stop()


def pods_reach_each_other(user: User, beginning: str) -> None:
    """Each node has a pod with such an address, and all pods reach each other."""
    user.run(f"kubectl apply -f - <<'END'\n{PODS}\nEND")
    addresses = user.pods().values()
    assert [address for address in addresses if address.startswith(beginning)] == [*addresses]
    assert len(addresses) == len(user.nodes)
    user.run(
        "for pod in $(kubectl get pod -l app=pods -o name); do "
        f"for address in {' '.join(addresses)}; do kubectl exec $pod -- ping -c1 -W5 $address; done; done"
    )


def cluster_is_closed(user: User) -> None:
    """Pods reach each other and the kubelets, but no gossip port, and packets between daemons are sealed."""
    pods_reach_each_other(user, DEFAULT)
    assert json.loads(user.run(f"{WEAVEIPAM} status -o json"))["sealed"]
    ports = [f"{node.address} {port}" for node in user.nodes for port in (KUBELET_PORT, GOSSIP_PORT)]
    tries = "; ".join(f"nc -w 2 {port} -e true && echo {port}" for port in ports)
    answered = user.run(f"kubectl exec daemonset/pods -- sh -c '{tries}; true'").splitlines()
    assert [f"{node.address} {KUBELET_PORT}" for node in user.nodes] == answered


def nodes_are_clean(user: User) -> None:
    """The nodes have no files, routes and rules of weaveipam."""
    look = "ls /etc/cni/net.d /opt/cni/bin /var/lib/weaveipam; ip route; iptables-save"
    for node in user.nodes:
        left = user.run(f"node {node.number} sh -c '{look}'")
        assert re.findall("weaveipam(?:-veth)?$|proto 87|WEAVEIPAM", left, re.MULTILINE) == []


def other_network_is_used(user: User) -> None:
    """All nodes have the configuration of another network, whose name comes first."""
    for node in user.nodes:
        file = "/etc/cni/net.d/10-flannel.conflist"
        user.run(f"node {node.number} sh -c 'cat > {file}' <<'END'\n{OTHER_NETWORK}\nEND")
    deadline = time.monotonic() + _PATIENCE_S
    while True:  # containerd may not have noticed the new file yet
        user.repeat("kubectl rollout restart daemonset/pods")
        if all(address.startswith(OTHER) for address in user.pods().values()):
            return
        assert time.monotonic() < deadline, user.pods()


def pods_were_moved(user: User) -> None:
    """After a restart, pods have addresses from weaveipam."""
    user.run("kubectl rollout restart daemonset/pods")
    pods_reach_each_other(user, DEFAULT)


def addresses_are_back(user: User) -> None:
    """The deleted node was removed, and all its addresses have new owners."""
    removed = "kubectl -n kube-system get events --field-selector reason=NodeRemoved -o name"
    user.repeat(f"{removed} | grep event")
    user.repeat(f"{WEAVEIPAM} pools -o json | grep '\"unreachable\": 0,'")
    user.repeat(f"{WEAVEIPAM} check")


def choose_addresses(user: User) -> None:
    """Edits the preset `own` before the commands of the page copy and apply it."""
    file = user.checkout / "deploy" / "presets" / "own" / "config.toml"
    file.write_text(file.read_text().replace("10.32.0.0/13", f"{CHOSEN}0.0/16"))


BEFORE: dict[str, Callable[[User], object]] = {
    "Choose addresses and settings": choose_addresses,
    # Uninstalling waits until no pod has an address.
    "Uninstall": lambda user: user.run("kubectl delete daemonset pods"),
    "Move from another network": other_network_is_used,
}
AFTER: dict[str, Callable[[User], object]] = {
    "Choose addresses and settings": lambda user: pods_reach_each_other(user, CHOSEN),
    # The ConfigMap has other addresses now, but the cluster keeps its own.
    "Upgrade": lambda user: pods_reach_each_other(user, CHOSEN),
    "Add and remove nodes": addresses_are_back,
    "Uninstall": nodes_are_clean,
    "Install": cluster_is_closed,
    "Move from another network": pods_were_moved,
}


def test_all_sections_are_known() -> None:
    """Each section of the page with commands has a test."""
    assert sections().keys() == set(ORDER)


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.root
@pytest.mark.timeout(1800)
def test_every_command_works(user: User) -> None:
    """A cluster is installed, changed, upgraded and uninstalled, and takes over pods from another network."""
    commands = sections()
    for section in ORDER:
        BEFORE.get(section, bool)(user)
        for block in commands[section]:
            if "exec" in block:
                user.run("kubectl -n kube-system rollout status daemonset/weaveipam --timeout=5m")
            if block.startswith("kubectl delete node"):
                user.cluster.node(int(block.split("-")[-1])).halt()
            (user.repeat if " logs " in block else user.run)(block)
        AFTER.get(section, bool)(user)
