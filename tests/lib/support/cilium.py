"""
Runs the real Cilium, from supplied binaries, as the pod network and Service proxy of a test cluster.

The agent is a process of the node instead of a pod, so it stays down after a test has killed it. All nodes
share the machine's kernel, so each agent is confined to the cgroup, BPF filesystem and sysctls of its node.
"""

from __future__ import annotations

import shutil
from functools import partial

import pytest

from simulations.testbeds.kubernetes import cgroups, workload
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.programs import find, program
from simulations.testbeds.waiting import wait_until
from support.add_on import crd
from support.kubernetes_page import PATIENCE_S, User, shell
from support.load_balancer import change
from support.supplied import supplied

AGENT = "cilium-agent"
_CLANG = "clang-19"
_FILES = {AGENT: "opt/cilium", "cilium-cni": "opt/cni/bin"}
"""The directory of each binary on a node."""
_BPF_SOURCES = "cilium-bpf"
"""The supplied directory that the agent compiles its eBPF programs from."""

_CRDS = (
    ("v2", "CiliumNode", "ciliumnodes", "Cluster"),
    ("v2", "CiliumIdentity", "ciliumidentities", "Cluster"),
    ("v2", "CiliumEndpoint", "ciliumendpoints", "Namespaced"),
    ("v2", "CiliumNetworkPolicy", "ciliumnetworkpolicies", "Namespaced"),
    ("v2", "CiliumClusterwideNetworkPolicy", "ciliumclusterwidenetworkpolicies", "Cluster"),
    ("v2", "CiliumCIDRGroup", "ciliumcidrgroups", "Cluster"),
    ("v2", "CiliumLoadBalancerIPPool", "ciliumloadbalancerippools", "Cluster"),
    ("v2alpha1", "CiliumPodIPPool", "ciliumpodippools", "Cluster"),
    ("v2alpha1", "CiliumL2AnnouncementPolicy", "ciliuml2announcementpolicies", "Cluster"),
)
"""The CRDs that the agent waits for, which Cilium's operator would create."""

_PREPARE = """
mkdir -p {group}/agent /run/node-cgroup
mount --bind {group} /run/node-cgroup
mount -t bpf bpf /sys/fs/bpf
ln -s {clang} /opt/cilium/clang
"""
"""These mounts belong to the node, so that the pinned eBPF programs outlive the agent."""

_CONFINE = """
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
test ! -w /proc/sys/kernel/unprivileged_bpf_disabled
echo 0 > /run/node-cgroup/agent/cgroup.procs
PATH=/opt/cilium:$PATH exec unshare --cgroup "$@"
"""
"""
Runs a command that can write only the sysctls of the node's network namespace, because the agent would
otherwise disable unprivileged eBPF until the machine reboots. If the agent mounts cgroup v2 itself, the
cgroup namespace hides the machine's root cgroup.
"""

_OPTIONS = (
    "--kube-proxy-replacement=true",
    "--routing-mode=tunnel",
    "--ipam=kubernetes",
    "--cgroup-root=/run/node-cgroup",
    "--bpf-root=/sys/fs/bpf",
    "--write-cni-conf-when-ready=/etc/cni/net.d/05-cilium.conflist",
    # These features need binaries that are not supplied.
    "--enable-l7-proxy=false",
    "--enable-health-checking=false",
    "--enable-endpoint-health-checking=false",
)


def skip_unless_available() -> None:
    """Skips the test, with the reason, if this machine cannot run Cilium."""
    for name in (*_FILES, _BPF_SOURCES):
        supplied(name)
    if find(_CLANG) is None:
        pytest.skip(f"{_CLANG} is missing: apt-get install {_CLANG}")
    if cgroups.find_unified() is None:
        pytest.skip("Cilium needs cgroup v2, which is not mounted")


def install(user: User) -> None:
    """Installs Cilium in a dual-stack cluster without kube-proxy, and waits until all nodes are Ready."""
    workload.apply(user.cluster, [crd("cilium.io", *names) for names in _CRDS])
    for node in user.nodes:
        cidrs = [f"10.244.{node.number}.0/24", f"fd00:244:{node.number}::/64"]
        change(user.cluster, f"node/{node.name}", podCIDR=cidrs[0], podCIDRs=cidrs)
        disk = node.directory / "disk"
        for name, directory in _FILES.items():
            (disk / directory).mkdir(exist_ok=True)
            shutil.copy(supplied(name), disk / directory)
        shutil.copytree(supplied(_BPF_SOURCES), disk / "var/lib/cilium/bpf")
        shell(node, _PREPARE.format(group=f"{cgroups.find_unified()}/{node.group}", clang=program(_CLANG)))
        start_agent(user, node)
    user.run("kubectl wait --for=condition=Ready nodes --all --timeout=4m")


def start_agent(user: User, node: Node) -> None:
    """Starts the agent of a node, with all RBAC permissions, and waits until it is healthy."""
    confined = ["unshare", "--mount", "--propagation=slave", "sh", "-euc", _CONFINE, "sh"]
    node.launch(
        AGENT, *confined, AGENT, f"--k8s-kubeconfig-path={user.cluster.layout.kubeconfig()}", *_OPTIONS
    )
    wait_until(
        partial(node.run, [program("busybox"), "wget", "-Y", "off", "-qO-", "http://127.0.0.1:9879/healthz"]),
        f"Cilium is healthy on {node.name}",
        accept=lambda done: done.returncode == 0,
        timeout_s=PATIENCE_S,
        details=lambda: (node.logs / f"{AGENT}.log").read_text()[-4000:],
    )
