"""The commands of the Kubernetes guides, and a user who runs them on a real cluster."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from simulations.testbeds.kubernetes.cluster import Cluster, remove_leftovers
from simulations.testbeds.kubernetes.layout import Variant
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.programs import program
from simulations.testbeds.waiting import wait_until
from weaveipam import __version__

ROOT = Path(__file__).resolve().parents[3]
K3S_PAGE = ROOT / "docs" / "kubernetes" / "k3s.md"
PAGES = (ROOT / "docs" / "kubernetes.md", *sorted({*K3S_PAGE.parent.glob("*.md")} - {K3S_PAGE}))
HELM_SECTIONS = (
    "Install",
    "Install beside another pod network",
    "Set up GitOps",
    "Deploy from a CI pipeline",
    "Choose addresses and settings",
    "Add a pod range",
    "Upgrade",
    "From kubectl to Helm",
    "Uninstall",
)
DEFAULT = "10.3"
"""The first digits of the addresses of pods, unless the user chooses others."""
CHOSEN = "10.244."
"""The first digits of the addresses that the examples of the guides choose."""

GOSSIP_PORT, KUBELET_PORT = 6783, 10250

PATIENCE_S = 240.0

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


def sections(*pages: Path) -> dict[str, list[str]]:
    """
    The command blocks of these pages, or of all Kubernetes guides, by the nearest heading.

    Only `sh` blocks count. Commands that tests must not run, such as `docker push`, are in `shell` blocks.
    """
    found = {}
    for page in pages or PAGES:
        for part in re.split(r"^###? ", page.read_text(), flags=re.MULTILINE)[1:]:
            blocks = re.findall(r"^( *)```sh\n(.*?)^ *```", part, flags=re.MULTILINE | re.DOTALL)
            if blocks:
                found[part.splitlines()[0]] = [textwrap.dedent(text) for _, text in blocks]
    return found


def shell(node: Node, script: str, stdin: str | None = None) -> str:
    """The output of a script on a node, which must succeed."""
    done = node.run(["sh", "-euc", script], text=stdin, timeout_s=60)
    assert 0 == done.returncode, done.stdout + done.stderr
    return done.stdout


class Shell:
    """Runs commands in a checkout."""

    checkout: Path
    environ: dict[str, str]

    def run(self, commands: str, *, fails: bool = False) -> str:
        """The output of some commands, or their errors if they must fail."""
        done = subprocess.run(
            ["bash", "-euc", commands],
            cwd=self.checkout,
            env=self.environ,
            capture_output=True,
            text=True,
            timeout=600,
            check=False,
        )
        assert fails == (done.returncode != 0), f"{commands}\n{done.stdout}{done.stderr}"
        return done.stderr if fails else done.stdout


class Kubectl(Shell):
    """A user with kubectl for one API server. Programs in the checkout are on the path too."""

    def __init__(self, kubeconfig: Path, checkout: Path, *programs: str) -> None:
        folders = [str(Path(program(name)).parent) for name in ("kubectl", *programs)]
        self.checkout = checkout
        self.environ = os.environ | {
            "PATH": os.pathsep.join([str(checkout), *folders, os.environ["PATH"]]),
            "KUBECONFIG": str(kubeconfig),
            "KUBECACHEDIR": str(checkout / "cache"),
        }


class User(Shell):
    """A user with a checkout, kubectl, and a cluster without a network."""

    def __init__(self, cluster: Cluster, checkout: Path) -> None:
        self.cluster = cluster
        self.checkout = checkout
        self.environ = os.environ | {"PATH": f"{cluster.layout.directory}:{os.environ['PATH']}"}

    @property
    def nodes(self) -> list[Node]:
        """The nodes that are up."""
        return [node for node in self.cluster.nodes if node.is_up]

    def apply(self, manifests: str) -> None:
        """Applies YAML documents."""
        self.run(f"kubectl apply -f - <<'END'\n{manifests}\nEND")

    def repeat(self, commands: str) -> None:
        """Repeats these commands until they succeed."""
        run = partial(self.run, commands)
        wait_until(run, accept=lambda _: True, ignoring=AssertionError, timeout_s=PATIENCE_S, pause_s=1)

    def pods(self) -> dict[str, str]:
        """The address of the pod on each node, when all pods run."""
        # A node that has just become ready does not count as wanting a pod yet.
        wanted = "kubectl get daemonset pods -o jsonpath={.status.desiredNumberScheduled}"
        self.repeat(f"test $({wanted}) = {len(self.nodes)}")
        self.run("kubectl rollout status daemonset/pods --timeout=5m")
        columns = (
            "{range .items[*]}{.spec.nodeName} {.status.podIP} {.metadata.deletionTimestamp}{'\\n'}{end}"
        )

        def read_addresses() -> dict[str, str]:
            rows = self.run(f'kubectl get pod -l app=pods -o jsonpath="{columns}"').splitlines()
            return {row.split()[0]: row.split()[1] for row in rows if len(row.split()) == 2}

        # Some counted pods may be terminating, while their replacements do not exist yet.
        return wait_until(
            read_addresses,
            accept=lambda found: len(found) == len(self.nodes),
            timeout_s=PATIENCE_S,
            pause_s=1,
        )


def pods_reach_each_other(user: User, beginning: str) -> None:
    """Each node has a pod with such an address, and all pods reach each other."""
    user.apply(PODS)
    addresses = user.pods().values()
    assert [address for address in addresses if address.startswith(beginning)] == [*addresses]
    assert len(addresses) == len(user.nodes)
    user.run(
        "for pod in $(kubectl get pod -l app=pods -o name); do "
        f"for address in {' '.join(addresses)}; do kubectl exec $pod -- ping -c1 -W5 $address; done; done"
    )


def cluster_is_closed(user: User, beginning: str = DEFAULT) -> None:
    """Checks that pods reach each other and the kubelets, but no gossip port, and gossip is encrypted."""
    pods_reach_each_other(user, beginning)
    assert json.loads(user.run(f"{WEAVEIPAM} status -o json"))["sealed"]
    ports = [f"{node.address} {port}" for node in user.nodes for port in (KUBELET_PORT, GOSSIP_PORT)]
    tries = "; ".join(f"nc -w 2 {port} -e true && echo {port}" for port in ports)
    answered = user.run(f"kubectl exec daemonset/pods -- sh -c '{tries}; true'").splitlines()
    assert [f"{node.address} {KUBELET_PORT}" for node in user.nodes] == answered


def nodes_are_clean(user: User) -> None:
    """The nodes have no files, routes and rules of weaveipam."""
    look = "ls /etc/cni/net.d /opt/cni/bin /var/lib/weaveipam; ip route; iptables-save; nft list tables"
    for node in user.nodes:
        left = user.run(f"node {node.number} sh -c '{look}'")
        assert (
            re.findall("weaveipam(?:-veth)?$|proto 87|WEAVEIPAM|weaveipam-policy", left, re.MULTILINE) == []
        )


@contextmanager
def user_of_new_cluster(
    name: str,
    nodes: int,
    checkout: Path,
    image: str = f"registry.example.org/weaveipam:{__version__}",
    variant: Variant | None = None,
) -> Iterator[User]:
    """Runs a cluster without a pod network, whose nodes have the image of these sources as `image`."""
    shutil.copytree(ROOT / "deploy", checkout / "deploy")
    remove_leftovers()
    cluster = Cluster(f"{name}-{os.getpid()}")
    try:
        cluster.start(nodes, print, with_image=True, image_name=image, variant=variant)
        yield User(cluster, checkout)
    finally:
        cluster.stop()
