"""After the README's Helm command, NetworkPolicies hold on real kubelets from a pod's first packet."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.waiting import wait_until
from support.chart import ROOT, needs_helm
from support.kubernetes_page import PATIENCE_S, PODS, WEAVEIPAM, User, shell, user_of_new_cluster

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(1200),
    pytest.mark.usefixtures("kubernetes_machine"),
]

WEB_SERVERS = PODS.replace('[sleep, "9999"]', "[httpd, -f]")
DENY_ALL = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny-all, namespace: locked}
spec: {podSelector: {}, policyTypes: [Ingress, Egress]}
"""
DENY_INGRESS = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny-ingress}
spec: {podSelector: {}}
"""
IPV6_POOL = """
apiVersion: weaveipam.io/v1
kind: WeavePool
metadata: {name: ipv6}
spec: {ranges: ["fd00:32::/64"]}
"""


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A shell for a two-node cluster whose pod network was installed with the README's command."""
    pattern = r"^helm install .*\\\n.*podNetwork.enabled=true.*"
    (install,) = re.findall(pattern, (ROOT / "README.md").read_text(), re.MULTILINE)
    with user_of_new_cluster("first-packet", 2, tmp_path) as user:
        user.run(f"{install}\nkubectl wait --for=condition=Ready node --all --timeout=5m")
        yield user


def start_caller(user: User, namespace: str, server: str) -> None:
    """Starts a pod on the second node, whose init container pings once, and notes the result on the node."""
    pod = workload.idle_pod("caller", "node-2")
    pod["metadata"]["namespace"] = namespace
    script = (
        f"if ping -c1 -W3 {server}; then echo passed; else echo dropped; fi | tail -n1 >> /out/{namespace}"
    )
    mounts = [{"name": "out", "mountPath": "/out"}]
    init = {"name": "first", "command": ["sh", "-c", script], "volumeMounts": mounts}
    pod["spec"]["initContainers"] = [pod["spec"]["containers"][0] | init]
    pod["spec"]["volumes"] = [
        {"name": "out", "hostPath": {"path": "/var/lib/first-packet", "type": "DirectoryOrCreate"}}
    ]
    workload.apply(user.cluster, [pod])


def test_deny_all_stops_the_first_packet_of_an_init_container(user: User) -> None:
    """The packet is dropped, also after a reboot, while that of a pod without a policy passes."""
    node = user.cluster.node(2)
    user.apply(PODS)
    server = user.pods()["node-1"]
    user.run("kubectl create namespace locked")
    user.repeat("kubectl -n locked get serviceaccount default")
    user.apply(DENY_ALL)

    def results(namespace: str, count: int) -> list[str]:
        return wait_until(
            lambda: shell(node, f"cat /var/lib/first-packet/{namespace} || true").split(),
            accept=lambda found: len(found) >= count,
            timeout_s=PATIENCE_S,
            pause_s=1,
        )

    for namespace in ("locked", "default"):
        start_caller(user, namespace, server)
    assert (["dropped"], ["passed"]) == (results("locked", 1), results("default", 1))

    user.run("kubectl wait --for=condition=Ready pod --all-namespaces --field-selector metadata.name=caller")
    node.halt()
    user.cluster.resume(node)
    assert (["dropped"] * 2, ["passed"] * 2) == (results("locked", 2), results("default", 2))

    user.run(
        "helm upgrade weaveipam deploy/helm/weaveipam -n kube-system --reset-then-reuse-values "
        "--set networkPolicy.enabled=false"
    )
    user.repeat(f"kubectl -n locked exec caller -- ping -c1 -W3 {server}")
    for each in user.nodes:
        user.repeat(f"! node {each.number} nft list tables | grep weaveipam-policy")


def test_both_families_are_filtered_on_nodes_with_only_ipv4(user: User) -> None:
    """IPv6 from a WeavePool is denied and allowed like IPv4."""
    user.repeat("kubectl get weavepool pods")
    user.apply(IPV6_POOL)
    user.run("kubectl wait --for=condition=Ready weavepool/ipv6 --timeout=2m")
    user.run('kubectl annotate namespace default cni.projectcalico.org/ipFamilies=\'["IPv4", "IPv6"]\'')
    user.apply(WEB_SERVERS)
    user.pods()
    client, server = (
        f"$(kubectl get pod -l app=pods --field-selector spec.nodeName=node-{n} -o name)" for n in "12"
    )
    ipv4, ipv6 = (
        f"kubectl exec {client} -- nc -w 2 {address} 80 -e true"
        for address in user.run(f"kubectl get {server} -o jsonpath={{.status.podIPs[*].ip}}").split()
    )
    user.repeat(f"{ipv4} && {ipv6}")

    user.apply(DENY_INGRESS)
    user.repeat(f"! {ipv4} && ! {ipv6}")
    user.apply(
        DENY_INGRESS.replace("{podSelector: {}}", "{podSelector: {}, ingress: [{from: [podSelector: {}]}]}")
    )
    user.repeat(f"{ipv4} && {ipv6} && {WEAVEIPAM} check --all")
