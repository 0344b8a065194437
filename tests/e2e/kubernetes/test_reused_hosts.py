"""Hosts that join a real cluster with the state of an earlier cluster, or of another node."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path
from urllib.parse import quote

import pytest

from simulations.testbeds.kubernetes import install, workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.node import KUBELET, PROXY, Node
from simulations.testbeds.kubernetes.observe import ask, objects, pod_allocations, pods
from simulations.testbeds.kubernetes.steps import kubectl, until

MANIFESTS = Path(__file__).resolve().parents[3] / "deploy" / "kubernetes"
PODS_PER_NODE = 3
OLD_CIDR, NEW_CIDR = "10.32.0.0/13", "10.52.0.0/16"
OLD_PREFIX = re.compile(r"\b10\.3[2-9]\.\d+\.\d+")


def data_of(node: Node) -> Path:
    """The data directory of a node's daemon."""
    return node.directory / "disk" / "var" / "lib" / "weaveipam"


def logs_of(node: Node) -> set[Path]:
    """The log of each start of a daemon on the node, also in the earlier cluster."""
    return set((node.directory / "disk/var/log/pods").glob("kube-system_weaveipam-*/weaveipam/*.log"))


def has_logged(node: Node, event: str) -> bool:
    """Whether a daemon of the node has logged an event."""
    return any(f'"{event}"' in log.read_text() for log in logs_of(node))


def addresses_on(cluster: Cluster, node: Node) -> set[str]:
    """The addresses that Kubernetes reports for the pods of a node."""
    return {pod.address for pod in pods(cluster) if pod.node == node.name}


def create_pods(cluster: Cluster, node: Node) -> None:
    """Creates pods on a node, which the kubelet starts as early as it can."""
    names = (f"{node.name}-{number}" for number in range(PODS_PER_NODE))
    workload.apply(cluster, [workload.idle_pod(name, node.name) for name in names])


def wait_pods(cluster: Cluster, node: Node) -> None:
    """Waits until the node's pods run, with addresses that its daemon has allocated."""
    until(f"pods run on {node.name}", lambda: len(addresses_on(cluster, node)) == PODS_PER_NODE, print)
    assert addresses_on(cluster, node) <= pod_allocations(node).keys()


def kill_containers(node: Node, *filters: str) -> None:
    """Kills the containers of a node that match the filters of `ctr`."""
    ctr = [str(node.directory / "bin" / "ctr"), "--namespace=k8s.io"]
    for container in node.run([*ctr, "containers", "list", "--quiet", *filters]).stdout.split():
        node.run([*ctr, "tasks", "kill", "--signal=KILL", container])


def kernel_state(node: Node) -> str:
    """The routes and addresses of a node."""
    return "".join(node.run(["ip", "-4", what]).stdout for what in ("route", "address"))


def rebuild(cluster: Cluster) -> None:
    """
    Replaces the control plane by an empty one. The certificate authority and the nodes' disks stay.

    The first node is not rebooted, so it keeps its routes and its tunnel, as after `kubeadm reset`.
    """
    first, *others = cluster.nodes
    first.kill(KUBELET)
    first.kill(PROXY)
    kill_containers(first)
    for node in others:
        node.halt()
    cluster.control.stop()
    shutil.rmtree(cluster.layout.directory / "etcd")
    cluster.control.start()
    cluster.control.wait_ready()


def install_with_new_cidr(cluster: Cluster, first: Node, directory: Path) -> None:
    """Installs weaveipam on the first node. Nothing of the previous CIDR remains in its kernel."""
    first.start_kubelet()
    first.start_proxy()
    cluster.wait_registered([first.number])
    manifests = cluster.control.kubectl(["kustomize", str(MANIFESTS)]).stdout
    (directory / "new.yaml").write_text(manifests.replace(OLD_CIDR, NEW_CIDR))
    kubectl(cluster, "apply", "--filename", str(directory / "new.yaml"))
    create_pods(cluster, first)
    wait_pods(cluster, first)
    until("the previous routes are gone", lambda: not OLD_PREFIX.search(kernel_state(first)), print)


def restore_machine(cluster: Cluster, node: Node, address: str) -> None:
    """The command that `check` suggests restores the durable allocation of the previous cluster."""
    (detail,) = (it["detail"] for it in ask(node, "/v1/check") if it["kind"] == "previous-allocations")
    command = detail.split("`")[1].split()
    selectors = ("--all-namespaces", f"--field-selector=spec.nodeName={node.name}")
    names = (pod["metadata"]["name"] for pod in objects(cluster, "pods", *selectors))
    (daemon,) = (name for name in names if name.startswith("weaveipam-") and "controller" not in name)
    kubectl(cluster, "--namespace=kube-system", "exec", daemon, "--container=weaveipam", "--", *command)
    restored = (it["addresses"][0]["address"] for it in ask(node, "/v1/allocations") if it["key"] == "vm")
    assert [address] == list(restored)


def join_reused_host(cluster: Cluster, node: Node) -> None:
    """Joins a host that its old conflist makes Ready, although its daemon cannot reach the API yet."""
    node.boot()
    node.start_kubelet()
    cluster.wait_registered([node.number])
    create_pods(cluster, node)
    until("the daemon waits", lambda: has_logged(node, "state-unverified"), print)
    failures = f"--field-selector=reason=FailedCreatePodSandBox,involvedObject.name={node.name}-0"
    until("the kubelet has tried to start a pod", lambda: objects(cluster, "events", failures), print)
    assert not addresses_on(cluster, node)
    node.start_proxy()
    wait_pods(cluster, node)


def join_clone(cluster: Cluster, original: Node) -> Node:
    """Starts a node with a copy of the data directory of a running one."""
    clone = cluster.node(cluster.nodes[-1].number + 1)
    clone.boot()
    shutil.copytree(data_of(original), data_of(clone))
    for archive in (cluster.layout.directory / "images").read_text().split():
        clone.import_images(Path(archive))
    clone.start_kubelet()
    clone.start_proxy()
    cluster.wait_registered([clone.number])
    create_pods(cluster, clone)
    return clone


def audit_addresses(asked: Node, other: Node) -> None:
    """Kubernetes and the daemons agree, until the allocation of a running pod is released."""
    assert [] == ask(asked, "/v1/cluster/audit")
    address, key = pod_allocations(other).popitem()
    ask(other, f"/v1/allocations/{quote(key, safe='')}", "DELETE")
    (finding,) = ask(asked, "/v1/cluster/audit")
    assert ("unallocated-ip", [other.name]) == (finding["kind"], finding["nodes"])
    assert address in finding["summary"]


def restart_without_api_server(cluster: Cluster, node: Node) -> None:
    """The kubelet restarts the daemon's container, and the daemon allocates from its state."""
    before = pod_allocations(node)
    cluster.control.stop_api_server()
    logs = logs_of(node)
    kill_containers(node, 'labels."io.kubernetes.container.name"==weaveipam')
    until("the container has restarted", lambda: logs_of(node) - logs, print)
    until("the daemon allocates", lambda: ask(node, "/v1/allocations", "POST", {"key": "cut-off"}), print)
    assert before == pod_allocations(node)


@pytest.mark.nightly
@pytest.mark.cluster
@pytest.mark.root
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("kubernetes_machine")
def test_reused_and_cloned_hosts_join_as_new_nodes(tmp_path: Path) -> None:
    """No pod gets an address from leftover state, and an ordinary restart still needs no API server."""
    if not MANIFESTS.exists():
        pytest.skip("the manifests are not here")
    cluster = Cluster(f"reused-{os.getpid()}")
    try:
        cluster.start(2, print, with_image=True)
        install.install(cluster, MANIFESTS)
        first, reused = cluster.nodes
        earlier = ask(reused, "/v1/status")["cluster_id"]
        machine = {"key": "vm", "durable": True}
        address = ask(reused, "/v1/allocations", "POST", machine)["addresses"][0]["address"]
        until("the first node has a tunnel", lambda: OLD_PREFIX.search(kernel_state(first)), print)
        rebuild(cluster)
        install_with_new_cidr(cluster, first, tmp_path)

        join_reused_host(cluster, reused)
        wait_pods(cluster, join_clone(cluster, first))

        (present,) = {ask(node, "/v1/status")["cluster_id"] for node in cluster.nodes}
        assert earlier != present
        assert len({pod.address for pod in pods(cluster)}) == 3 * PODS_PER_NODE
        assert all((data_of(node) / "set-aside-1" / "weaveipam.db").exists() for node in cluster.nodes)
        assert all(pod.address.startswith("10.52.") for pod in pods(cluster))
        audit_addresses(first, reused)
        restore_machine(cluster, reused, address)
        restart_without_api_server(cluster, reused)
    finally:
        cluster.stop()
