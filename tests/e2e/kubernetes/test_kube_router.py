"""The real kube-router, installed by the chart, is ready only when it enforces NetworkPolicies."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.image import NAME
from support.chart import ROOT, needs_helm
from support.kubernetes_page import PODS, WEAVEIPAM, User, cluster_is_closed, sections, user_of_new_cluster
from support.product_images import KUBE_ROUTER, kube_router_binaries, load_image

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
