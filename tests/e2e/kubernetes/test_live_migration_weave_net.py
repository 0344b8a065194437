"""The guide docs/migration/live.md works on real kubelets, from the real Weave Net."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.layout import Variant
from support import live_migration
from support.chart import needs_helm
from support.kubernetes_page import WEAVEIPAM, User, shell, user_of_new_cluster
from support.weave_net import WeaveNet, weave_net_binaries

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.nightly,
    pytest.mark.root,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A user of two nodes with their own root directories. Skips the test first if a binary is missing."""
    weave_net_binaries()
    with user_of_new_cluster("weave-net", 2, tmp_path, variant=Variant(has_own_root=True)) as user:
        yield user


def test_traffic_and_policies_survive_migration_from_weave_net(user: User) -> None:
    """Allowed traffic passes and a denied port stays closed at every step, including a node's rollback."""
    old, (_, second) = WeaveNet(), user.nodes
    live_migration.prepare(user, old)
    live_migration.add_temporary_rule(user)
    live_migration.migrate(user, old, enforced=True)
    live_migration.remove_temporary_rule(user)
    live_migration.reboot(user, second, old)
    assert "WEAVE-" not in shell(second, "iptables-save")
    live_migration.assert_only_selected_clients(user)
    user.repeat(f"{WEAVEIPAM} check --all")
