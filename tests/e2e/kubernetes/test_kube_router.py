"""The real kube-router, installed by the chart, is ready only when it enforces NetworkPolicies."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.image import NAME
from simulations.testbeds.kubernetes.layout import Variant
from support.chart import ROOT, needs_helm
from support.kubernetes_page import PODS, WEAVEIPAM, User, cluster_is_closed, sections, user_of_new_cluster
from support.product_images import KUBE_ROUTER, SHIPPED_KUBE_ROUTER, kube_router_binaries, load_image

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(1200),
    pytest.mark.usefixtures("kubernetes_machine"),
]

WITHOUT_IPSET = f"{KUBE_ROUTER}-without-ipset"
WEB_SERVERS = PODS.replace('[sleep, "9999"]', "[httpd, -f]")
IPV6_POOL = """
apiVersion: weaveipam.io/v1
kind: WeavePool
metadata: {name: ipv6}
spec: {ranges: ["fd00:32::/64"]}
"""
DENY_INGRESS = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny-ingress}
spec: {podSelector: {}}
"""


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A user of two nodes, which have a working image of kube-router and one in which `ipset` fails."""
    *binaries, ipset = kube_router_binaries()
    failing = tmp_path / "ipset"
    failing.write_text("#!/bin/sh\necho 'Cannot open session to kernel.' >&2; exit 1\n")
    with user_of_new_cluster("kube-router", 2, tmp_path, NAME) as user:
        load_image(user, KUBE_ROUTER, [*binaries, ipset])
        load_image(user, WITHOUT_IPSET, [*binaries, failing])
        yield user


def test_check_reports_an_enforcer_that_cannot_install_its_rules(user: User) -> None:
    """`check` reports kube-router while it cannot use ipsets, and once it is ready the policy is in force."""
    values = f"networkPolicy.enabled=true,networkPolicy.image={WITHOUT_IPSET}"
    user.run(f"helm install weaveipam deploy/helm/weaveipam -n kube-system --set {values}")
    user.apply(f"{WEB_SERVERS}---{DENY_INGRESS}")
    pod = "$(kubectl get pod -l app=pods --field-selector spec.nodeName=node-1 -o name)"
    connect = f"kubectl exec {pod} -- nc -w 3 {user.pods()['node-2']} 80 -e true"
    user.repeat("kubectl -n kube-system logs daemonset/weaveipam-network-policy | grep 'Aborting sync'")
    user.repeat(connect)
    user.repeat(f"{WEAVEIPAM} check | grep 'kube-router is not ready on 2 of the nodes'")

    (enable,) = sections(ROOT / "docs" / "security.md")["NetworkPolicy"]
    user.run(enable.replace(" --set ", f" --set networkPolicy.image={KUBE_ROUTER} --set "))
    user.run(connect, fails=True)
    user.repeat(f"{WEAVEIPAM} check --all")

    user.run("kubectl delete networkpolicy deny-ingress")
    user.repeat(connect)
    cluster_is_closed(user)  # kube-router accepts all packets now, and must not open the gossip port


@pytest.mark.parametrize("has_ipv6_nodes", [True, False], ids=["dual-stack-nodes", "ipv4-nodes"])
def test_a_default_install_enforces_a_policy_in_both_families(tmp_path: Path, has_ipv6_nodes: bool) -> None:
    """IPv6 from a WeavePool is filtered if the nodes have IPv6, and otherwise blocked for selected pods."""
    binaries, variant = kube_router_binaries(), Variant(is_dual_stack=has_ipv6_nodes)
    with user_of_new_cluster("families", 2, tmp_path, NAME, variant, with_enforcer=True) as user:
        load_image(user, SHIPPED_KUBE_ROUTER, binaries)
        user.run("helm install weaveipam deploy/helm/weaveipam -n kube-system --wait --timeout=8m")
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
        user.apply(DENY_INGRESS.replace("{podSelector: {}}", "{podSelector: {}, ingress: [{}]}"))
        user.repeat(ipv4)
        if has_ipv6_nodes:
            user.repeat(ipv6)
        else:
            user.run(ipv6, fails=True)
            user.repeat(f"{WEAVEIPAM} check --all | grep policy-family-blocked")

        user.run("kubectl delete networkpolicy deny-ingress")
        user.repeat(f"{ipv4} && {ipv6} && {WEAVEIPAM} check --all")
