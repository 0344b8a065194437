"""The guides docs/migration/live.md and calico.md work on real kubelets, from the real Calico."""

from __future__ import annotations

import re
from ipaddress import ip_network
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes import disruption_check, observe, workload
from support import live_migration
from support.calico import Calico
from support.chart import needs_helm
from support.kubernetes_page import (
    ROOT,
    WEAVEIPAM,
    User,
    nodes_are_clean,
    sections,
    shell,
    user_of_new_cluster,
)
from support.live_migration import OLD, assert_traffic

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.nightly,
    pytest.mark.root,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]

GUIDE = ROOT / "docs" / "migration" / "calico.md"
LOOSEN, CORDON, EXPORT, IMPORT, CLEAN, UNCORDON = sections(GUIDE)["Import the pod network"]


def test_traffic_and_policies_survive_live_migration(tmp_path: Path) -> None:
    """Allowed traffic passes and a denied port stays closed at every step, including a node's rollback."""
    old = Calico()
    with user_of_new_cluster("calico", 2, tmp_path) as user:
        live_migration.prepare(user, old)
        live_migration.add_temporary_rule(user)
        live_migration.migrate(user, old, enforced=True)
        live_migration.remove_temporary_rule(user)
        live_migration.assert_only_selected_clients(user)
        user.repeat(f"{WEAVEIPAM} check --all")


def test_import_and_rollback(tmp_path: Path) -> None:
    """Imported pods keep their addresses and reach new pods, and a rollback returns all pods to Calico."""
    old = Calico()
    with user_of_new_cluster("calico", 2, tmp_path) as user:
        live_migration.prepare(user, old)
        import_addresses(user)
        replace_calico(user, old)
        roll_back(user, old)


def import_addresses(user: User) -> None:
    """Follows steps 1 to 4, which disturb no traffic, and after which Calico's routes are still needed."""
    (config,) = re.findall(r"```toml\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    (user.checkout / "config.toml").write_text(config)
    assert_traffic(user, [OLD], [OLD], enforced=False, old_enforced=True, as_node=True)
    for node in user.nodes:
        shell(node, LOOSEN)
    with disruption_check.pinging(user.cluster, observe.pods(user.cluster), print):
        user.run(
            "helm install weaveipam deploy/helm/weaveipam -n kube-system "
            "--set image.repository=registry.example.org/weaveipam --set-file podNetwork.config=config.toml "
            + re.findall(r"`(--set podNetwork\..*?)`", GUIDE.read_text())[0]
        )
        for node in user.nodes:
            user.repeat(f"kubectl weaveipam --node {node.name} status | grep -w ready")
        user.run(CORDON + EXPORT + IMPORT)
        user.run("kubectl -n kube-system rollout status daemonset/weaveipam --timeout=5m")
        assert "route-overridden" not in user.run(f"{WEAVEIPAM} check --all || test $? = 4")


def replace_calico(user: User, old: Calico) -> None:
    """Follows steps 5 and 6, and starts a pod in the former block of the other node."""
    (first, second), before = user.nodes, user.pods()
    old.uninstall(user)
    for node in user.nodes:
        shell(node, f"set +e\n{CLEAN}")
        assert "proto 80" not in shell(node, "ip route")
    user.run(EXPORT + IMPORT + UNCORDON)
    for node in user.nodes:
        old.boot(node)  # restores the strict filter
    address = str(ip_network(f"{before[second.name]}/26", strict=False)[40])
    pod = workload.idle_pod("new", first.name)
    pod["metadata"]["annotations"] = {"weaveipam.io/addresses": address}
    workload.apply(user.cluster, [pod])
    user.run("kubectl wait --for=condition=Ready pod/new --timeout=4m")
    assert address == user.run("kubectl get pod new -o jsonpath={.status.podIP}")
    assert before == user.pods()
    assert_traffic(user, [OLD, OLD], [OLD], enforced=False, as_node=True)
    user.run("kubectl delete networkpolicy pods")
    user.repeat(f"{WEAVEIPAM} check --all")


def roll_back(user: User, old: Calico) -> None:
    """Follows the rollback, in which only the pod that started on weaveipam must be deleted."""
    before = user.pods()
    clean, show_log, finish = sections()["Uninstall"]
    user.run(clean)
    user.repeat(f"{show_log.strip()} | grep default/new")
    user.run("kubectl delete pod new")
    user.run(finish)
    nodes_are_clean(user)
    user.apply(live_migration.POLICY)
    old.start(user)
    live_migration.add_pod(user, "rolled-back", user.nodes[0])
    assert before == user.pods()
    assert_traffic(user, [OLD, OLD], [OLD], enforced=False, old_enforced=True, as_node=True)
