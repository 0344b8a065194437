"""Each command of the Kubernetes guides works on a real cluster; test_helm.py runs those for Helm."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.image import NAME
from support.kubernetes_page import (
    CHOSEN,
    HELM_SECTIONS,
    WEAVEIPAM,
    User,
    cluster_is_closed,
    nodes_are_clean,
    pods_reach_each_other,
    sections,
    user_of_new_cluster,
)

REPLACE_CONFIGURATION = "Replace an edited network configuration"
ORDER = (
    *(
        "Settings with kubectl",
        "Verify the installation",
        "Troubleshoot the installation",
        "Upgrade with kubectl",
        REPLACE_CONFIGURATION,
    ),
    *("Add and remove nodes", "Uninstall with kubectl", "Install with kubectl"),
)
"""Sections in an order that works with a single cluster."""


@pytest.fixture
def user(kubernetes_machine: None, tmp_path: Path) -> Iterator[User]:  # noqa: ARG001 - skips elsewhere
    """A user of a cluster with three nodes, which have the image of these sources."""
    with user_of_new_cluster("manual", 3, tmp_path, NAME) as user:
        yield user


def controller_has_seen_all_nodes(user: User) -> None:
    """The controller begins about 20 s after an installation, and removes only daemons that it has seen."""
    bindings = "kubectl -n kube-system get configmap weaveipam-nodes -o jsonpath={.data.bindings}"
    user.repeat(f"test $({bindings} | wc -l) = {len(user.nodes)}")


def addresses_are_back(user: User) -> None:
    """The deleted node was removed, and all its addresses have new owners."""
    removed = "kubectl -n kube-system get events --field-selector reason=NodeRemoved -o name"
    user.repeat(f"{removed} | grep event")
    user.repeat(f"{WEAVEIPAM} pools -o json | grep '\"unreachable\": 0,'")
    user.repeat(f"{WEAVEIPAM} check")


def choose_addresses(user: User) -> None:
    """Edits the preset `own` before the commands of the page copy and apply it."""
    file = user.checkout / "deploy" / "presets" / "own" / "config.toml"
    file.write_text(file.read_text().replace("10.32.0.0/13", f"{CHOSEN}0.0/16"))


BEFORE: dict[str, Callable[[User], object]] = {
    "Settings with kubectl": choose_addresses,
    "Add and remove nodes": controller_has_seen_all_nodes,
    # Uninstalling waits until no pod has an address.
    "Uninstall with kubectl": lambda user: user.run("kubectl delete daemonset pods"),
}
AFTER: dict[str, Callable[[User], object]] = {
    "Settings with kubectl": lambda user: pods_reach_each_other(user, CHOSEN),
    REPLACE_CONFIGURATION: lambda user: pods_reach_each_other(user, CHOSEN),
    "Add and remove nodes": addresses_are_back,
    "Uninstall with kubectl": nodes_are_clean,
    "Install with kubectl": cluster_is_closed,
}


def test_all_sections_are_known() -> None:
    """Each section of the page with commands has a test."""
    assert sections().keys() == {*ORDER, *HELM_SECTIONS}


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.root
@pytest.mark.timeout(1800)
def test_every_command_works(user: User) -> None:
    """A cluster is installed, changed, upgraded and uninstalled."""
    commands = sections()
    # This section refers to a command that the page has shown for Helm.
    commands["Uninstall with kubectl"].insert(1, commands["Uninstall"][1])
    # The page says to apply the same directory as before.
    upgrade = commands["Upgrade with kubectl"]
    upgrade[0] = upgrade[0].replace("deploy/kubernetes", "deploy/presets/mine")
    for section in ORDER:
        BEFORE.get(section, bool)(user)
        for block in commands[section]:
            if "exec" in block or "kubectl weaveipam" in block:
                user.run("kubectl -n kube-system rollout status daemonset/weaveipam --timeout=5m")
            if block.startswith("kubectl delete node"):
                user.cluster.node(int(block.split("-")[-1])).halt()
            (user.repeat if " logs " in block else user.run)(block)
        AFTER.get(section, bool)(user)
