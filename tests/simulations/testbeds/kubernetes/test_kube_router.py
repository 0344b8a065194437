"""The real kube-router, installed by the chart, is ready only when it enforces NetworkPolicies."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.cluster import Cluster, remove_leftovers
from support.chart import ROOT, needs_helm
from support.kubernetes_page import PODS, WEAVEIPAM, User, cluster_is_closed, sections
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
    shutil.copytree(ROOT / "deploy", tmp_path / "deploy")
    remove_leftovers()
    cluster = Cluster(f"kube-router-{os.getpid()}")
    try:
        cluster.start(2, print, with_image=True)
        user = User(cluster, tmp_path)
        load_image(user, KUBE_ROUTER, [*binaries, ipset])
        load_image(user, WITHOUT_IPSET, [*binaries, failing])
        yield user
    finally:
        cluster.stop()


def test_check_reports_an_enforcer_that_cannot_install_its_rules(user: User) -> None:
    """`check` reports kube-router while it cannot use ipsets, and once it is ready the policy is in force."""
    values = f"networkPolicy.enabled=true,networkPolicy.image={WITHOUT_IPSET}"
    user.run(f"helm install weaveipam deploy/helm/weaveipam -n kube-system --set {values}")
    user.run(f"kubectl apply -f - <<'END'\n{WEB_SERVERS}---{DENY_INGRESS}END")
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
