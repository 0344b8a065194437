"""The guide docs/migration/live.md works on real kubelets, from Flannel or from an imitation of it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes import disruption_check, observe
from simulations.testbeds.waiting import wait_until
from support.chart import ROOT, needs_helm
from support.flannel import Flannel, ImitatedFlannel
from support.kubernetes_page import WEAVEIPAM, User, sections, shell, user_of_new_cluster
from support.live_migration import (
    add_temporary_rule,
    assert_only_selected_clients,
    finding_kinds,
    migrate,
    prepare,
    reboot,
    remove_temporary_rule,
)
from support.product_images import flannel_binaries

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A user of two nodes without a pod network."""
    with user_of_new_cluster("migration", 2, tmp_path) as user:
        yield user


@pytest.fixture
def products() -> None:
    """Skips the test before its cluster starts, if a binary for Flannel is missing."""
    flannel_binaries()


@pytest.mark.slow
def test_old_and_new_pods_reach_each_other_at_every_step(user: User) -> None:
    """Old and new pods reach each other at every step of a migration from an imitation of Flannel."""
    old = ImitatedFlannel()
    prepare(user, old)
    migrate(user, old, enforced=False)
    wait_until(lambda: finding_kinds(user.nodes[0]) == ["policies-not-enforced"])
    user.run("kubectl delete networkpolicy pods")
    user.repeat(f"{WEAVEIPAM} check --all")


@pytest.mark.nightly
@pytest.mark.usefixtures("products")
def test_policy_is_enforced_after_migration_from_flannel(user: User) -> None:
    """After a migration from the real Flannel, the policy is enforced on request, also after a reboot."""
    old, (first, second) = Flannel(), user.nodes
    prepare(user, old)
    migrate(user, old, enforced=False)
    wait_until(lambda: finding_kinds(first) == ["policies-not-enforced"])
    with disruption_check.pinging(user.cluster, observe.pods(user.cluster), print):
        user.run(sections(ROOT / "docs" / "network-policy.md")["Enable or disable enforcement"][0])
        assert_only_selected_clients(user)
    reboot(user, second, old)
    assert "flannel" not in shell(second, "ip link; iptables-save")
    assert_only_selected_clients(user)
    user.repeat(f"{WEAVEIPAM} check --all")


@pytest.mark.nightly
def test_policy_is_enforced_on_switched_nodes_during_migration(user: User) -> None:
    """With the guide's steps for Canal, switched pods are protected, and no allowed traffic is cut."""
    old = ImitatedFlannel()
    prepare(user, old)
    add_temporary_rule(user)
    migrate(user, old, enforced=True)
    remove_temporary_rule(user)
    assert_only_selected_clients(user)
    user.repeat(f"{WEAVEIPAM} check --all")
