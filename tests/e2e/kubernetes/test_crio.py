"""weaveipam works as the pod network of nodes that run CRI-O."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes import disruption_check, observe, probes, workload
from simulations.testbeds.kubernetes.base_image import BUSYBOX, PAUSE
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.node import KUBELET, Node
from simulations.testbeds.kubernetes.programs import BASE_IMAGES, find
from simulations.testbeds.waiting import wait_until
from support.add_on import MULTUS_BINARIES, install_multus
from support.chart import needs_helm
from support.kubernetes_page import (
    CHOSEN,
    User,
    cluster_is_closed,
    pods_reach_each_other,
    sections,
    shell,
    user_of_new_cluster,
)
from support.supplied import supplied
from weaveipam import __version__

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(1200),
    pytest.mark.usefixtures("kubernetes_machine"),
]

IMAGE = f"registry.example.org/weaveipam:{__version__}"
CRIO, SOCKET = "crio", "/var/run/crio/crio.sock"
CONFIG = f"""
[crio]
storage_driver = "overlay"
[crio.image]
pause_image = "{PAUSE}"
pause_command = ""
[crio.runtime]
cgroup_manager = "cgroupfs"
default_capabilities = ["NET_BIND_SERVICE", "NET_RAW"]
default_runtime = "runc"
pinns_path = "/opt/pinns"
# The defaults of these two settings can change the machine itself.
hooks_dir = []
irqbalance_config_restore_file = "disable"
[crio.runtime.runtimes.runc]
runtime_path = "/opt/runc"
monitor_cgroup = "pod"
"""
RUNC = """#!/bin/sh
for word; do
    [ "$previous" != --bundle ] || sed -i -E 's/"(oomScoreAdj|hugepageLimits)"/"ignored"/' "$word/config.json"
    previous=$word
done
exec runc "$@"
"""
"""Omits two settings that some machines reject. Unlike containerd, CRI-O has no options for that."""

HOST_PORT = 8080
CHECK = "kubectl weaveipam check --all"


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A user of two nodes with CRI-O and without a pod network."""
    binaries = [supplied(name) for name in (CRIO, "pinns")]
    for name in MULTUS_BINARIES:
        supplied(name)
    if not (find("conmon") and find("skopeo")):
        pytest.skip("binaries are missing: apt-get install conmon skopeo")
    with user_of_new_cluster("crio", 2, tmp_path, IMAGE) as user:
        for node in user.cluster.nodes:
            install_crio(user.cluster, node, binaries)
            switch_to_crio(node)
        yield user


def install_crio(cluster: Cluster, node: Node, binaries: list[Path]) -> None:
    """Puts CRI-O's binaries, configuration and images on a node's disk."""
    for binary in binaries:
        shutil.copy(binary, node.directory / "disk" / "opt")
    shell(node, "cat > /opt/runc; chmod +x /opt/runc", RUNC)
    shell(node, "mkdir -p /etc/crio; cat > /etc/crio/crio.conf", CONFIG)
    for archive, name in ((BASE_IMAGES, PAUSE), (BASE_IMAGES, BUSYBOX), ("weaveipam.tar", IMAGE)):
        source = f"oci-archive:{cluster.layout.directory / archive}:{name}"
        shell(node, f"skopeo --tmpdir /run copy {source} containers-storage:{name}")


def start_crio(node: Node) -> None:
    """Starts CRI-O, and waits until it has restored its pods and serves requests."""
    node.launch(CRIO, "/opt/crio")
    wait_until(lambda: node.run(["/opt/crio", "status", "info"]).returncode == 0)


def switch_to_crio(node: Node) -> None:
    """Replaces containerd on a node that runs no pod."""
    node.kill(KUBELET)
    node.stop_containerd()
    start_crio(node)
    node.start_kubelet(SOCKET)


def assert_no_leak(user: User) -> None:
    """Waits until exactly the addresses of the pods are allocated, and `check` is quiet."""

    def agree() -> bool:
        allocated = [address for node in user.nodes for address in observe.pod_allocations(node)]
        return sorted(allocated) == sorted(pod.address for pod in observe.pods(user.cluster))

    user.repeat(CHECK)
    wait_until(agree)


def serve_host_port(user: User, node: Node) -> None:
    """Starts a pod with a host port, and checks the port from outside, the node and other pods."""
    pod = workload.idle_pod("server", node.name)
    container = pod["spec"]["containers"][0]
    container["command"] = ["sh", "-c", "cd /tmp; echo hello > index.html; exec httpd -f"]
    container["ports"] = [{"containerPort": 80, "hostPort": HOST_PORT}]
    workload.apply(user.cluster, [pod])
    user.run("kubectl wait --for=condition=Ready pod/server --timeout=4m")
    wait_until(lambda: host_port_responds(user, node))
    assert probes.fetch(user.cluster.network.node(node.number), str(node.address), HOST_PORT, 5) is None
    # The server cannot reach its own host port, because nft 1.0.6 misreads CRI-O's rule for hairpin traffic.
    for client in user.run("kubectl get pods -l app=pods -o name").split():
        user.run(f"kubectl exec {client} -- timeout 9 wget -qO- {node.address}:{HOST_PORT} | grep hello")


def host_port_responds(user: User, node: Node) -> bool:
    """Whether a client outside the cluster reaches the node's host port."""
    return probes.fetch(user.cluster.network.control, str(node.address), HOST_PORT, 2) is None


def restart_crio(user: User, node: Node) -> None:
    """Restarts CRI-O, which then calls CHECK for each pod. No pod may lose its address or a ping."""
    pods = observe.pods(user.cluster)
    before = {address: key for address, key in observe.pod_allocations(node).items() if "stale" not in key}
    with disruption_check.pinging(user.cluster, pods, print):
        node.kill(CRIO)
        start_crio(node)
        workload.apply(user.cluster, [workload.idle_pod("after-restart", node.name)])
        user.run("kubectl wait --for=condition=Ready pod/after-restart --timeout=4m")
        user.run("kubectl delete pod after-restart")
        wait_until(lambda: before == observe.pod_allocations(node))
    assert pods == observe.pods(user.cluster)


def offer_garbage_collection(user: User, node: Node) -> None:
    """Switches to CNI 1.1.0, which has GC and STATUS, and allocates an address that only GC releases."""
    upgrade = "helm upgrade weaveipam deploy/helm/weaveipam -n kube-system --reset-then-reuse-values"
    user.run(f"{upgrade} --set-string podNetwork.settings.routes.cni_version=1.1.0")
    user.run("kubectl -n kube-system rollout status daemonset/weaveipam --timeout=5m")
    wait_until(lambda: "1.1.0" in shell(node, "cat /etc/cni/net.d/*"))
    network = json.loads(shell(node, "cat /etc/cni/net.d/*"))["name"]
    observe.ask(node, "/v1/allocations", "POST", {"key": f"cni/{network}/stale/eth0"})


def reboot(node: Node) -> None:
    """Cuts a node's power, and starts it again."""
    node.halt()
    node.boot()
    switch_to_crio(node)
    node.start_proxy()


def delete_pods(user: User) -> None:
    """Deletes the workload, whose addresses DEL must release sooner than the daemon's garbage collection."""
    user.run("kubectl delete daemonsets,pods --all --cascade=foreground")
    wait_until(lambda: not any(map(observe.pod_allocations, user.nodes)))


def test_pods_keep_their_addresses_until_they_are_deleted(user: User) -> None:
    """Pods get addresses and host ports, keep them when CRI-O restarts, and release them when they end."""
    node = user.nodes[0]
    (install,) = sections()["Install"]
    user.run(install)
    assert 2 == user.run("kubectl get nodes -o jsonpath={..containerRuntimeVersion}").count("cri-o://")
    cluster_is_closed(user, CHOSEN)
    serve_host_port(user, node)
    assert_no_leak(user)

    restart_crio(user, node)
    offer_garbage_collection(user, node)
    restart_crio(user, node)
    assert host_port_responds(user, node)

    reboot(node)
    wait_until(lambda: host_port_responds(user, node), timeout_s=180)
    assert_no_leak(user)
    delete_pods(user)
    assert not host_port_responds(user, node)

    # Behind Multus, CRI-O's GC lists no pod for our network.
    install_multus(user, is_privileged=False)  # CRI-O would request capabilities that the machine may lack
    pods_reach_each_other(user, CHOSEN)
    assert 2 == user.run("kubectl get pods -o yaml").count("k8s.v1.cni.cncf.io/network-status")
    restart_crio(user, node)
    delete_pods(user)
