"""An upgrade from 0.13.0 replaces the real kube-router without a gap, and a rollback brings it back."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds.background import repeating
from simulations.testbeds.kubernetes import observe, probes, workload
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.waiting import wait_until
from support.chart import needs_helm
from support.kubernetes_page import PATIENCE_S, WEAVEIPAM, User, sections, shell, user_of_new_cluster
from support.product_images import KUBE_ROUTER, kube_router_binaries, load_image, load_release
from support.releases import RELEASE_0_13

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]

ALLOWED, DENIED = 80, 81
POLICY = f"""
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{name: shop}}
spec:
  podSelector: {{matchLabels: {{app: shop}}}}
  ingress: [{{from: [{{podSelector: {{matchLabels: {{app: shop}}}}}}], ports: [{{port: {ALLOWED}}}]}}]
  egress: [{{}}]
"""
"""kube-router lets this policy's egress rule open all ports between the policy's own pods."""
KUBE_ROUTER_PODS = "kubectl -n kube-system get pod -l app.kubernetes.io/name=weaveipam-network-policy -o name"
RULES = "iptables-save; ip6tables-save; ipset list -name; nft list tables"


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A user of two nodes that run 0.13.0 with kube-router, and with the values that configure it."""
    binaries = kube_router_binaries()
    with user_of_new_cluster("kube-router", 2, tmp_path) as user:
        load_image(user, KUBE_ROUTER, binaries)
        load_release(user, RELEASE_0_13)
        user.run(
            "cd previous; helm install weaveipam deploy/helm/weaveipam -n kube-system --wait --timeout=8m "
            "--set 'networkPolicy.extraArgs={--v=1},resources.kube-router.requests.cpu=10m'"
        )
        yield user


def start_pod(user: User, name: str, app: str, node: Node) -> tuple[str, Path]:
    """Starts a pod that serves both ports, and returns its address and its network namespace."""
    pod = workload.idle_pod(name, node.name)
    pod["metadata"]["labels"] = {"app": app}
    script = f"echo hello > index.html; httpd -p {DENIED}; exec httpd -f -p {ALLOWED}"
    pod["spec"]["containers"][0]["command"] = ["sh", "-c", script]
    workload.apply(user.cluster, [pod])
    user.run(f"kubectl wait --for=condition=Ready pod/{name} --timeout=4m")
    (started,) = (it for it in observe.pods(user.cluster) if it.name == f"default/{name}")
    return started.address, observe.network_namespace(node, started)


def count_nodes_with(user: User, pattern: str) -> int:
    """The number of nodes whose chains, rules, ipsets or tables match a pattern."""
    return sum(bool(re.search(pattern, shell(node, RULES))) for node in user.nodes)


def test_kube_router_is_replaced_without_a_gap_and_returns_with_a_rollback(user: User) -> None:
    """A denied connection never passes and an allowed one always does, and no enforcer leaves a rule."""
    first, second = user.nodes
    upgrade, rollback = sections()["Upgrade"]
    count_theirs = partial(count_nodes_with, user, "KUBE-(ROUTER|POD-FW|NWPLCY|SRC|DST)|kube-router")
    count_ours = partial(count_nodes_with, user, "weaveipam-policy")
    server, _ = start_pod(user, "server", "shop", second)
    _, client = start_pod(user, "client", "shop", first)
    _, stranger = start_pod(user, "stranger", "other", first)

    def connects(namespace: Path, port: int, timeout_s: float) -> bool:
        return probes.fetch(namespace, server, port, timeout_s) is None

    def assert_enforced() -> None:
        assert not connects(stranger, ALLOWED, 0.1)
        assert connects(client, ALLOWED, 10)

    wait_until(lambda: connects(stranger, ALLOWED, 3))
    user.apply(POLICY)
    wait_until(lambda: not connects(stranger, ALLOWED, 3))
    wait_until(lambda: connects(client, DENIED, 3))
    pods = user.run(KUBE_ROUTER_PODS)

    with repeating(assert_enforced, pause_s=0.01):
        user.run(upgrade.replace("\n", " --set image.repository=registry.example.org/weaveipam\n", 1))
        user.repeat(f"{WEAVEIPAM} check --all | grep kube-router-redundant")
        assert not connects(client, DENIED, 3)
        assert (pods, 2, 2) == (user.run(KUBE_ROUTER_PODS), count_theirs(), count_ours())

        (finding,) = observe.ask(first, "/v1/check")
        user.run(finding["detail"].split("`")[1])
        wait_until(count_theirs, accept=lambda count: count == 0, timeout_s=60, pause_s=1)
        _, new_client = start_pod(user, "new", "shop", first)
        wait_until(lambda: connects(new_client, ALLOWED, 3))
        user.repeat(f"{WEAVEIPAM} check --all")

        user.run(upgrade)
        assert ("", 0, 2) == (user.run(KUBE_ROUTER_PODS), count_theirs(), count_ours())

    user.run(rollback.replace(" -n ", " 1 -n ", 1))
    wait_until(lambda: (count_theirs(), count_ours()) == (2, 0), timeout_s=PATIENCE_S, pause_s=1)
    user.repeat(f"{WEAVEIPAM} check --all")
    assert_enforced()
    assert connects(client, DENIED, 10)
