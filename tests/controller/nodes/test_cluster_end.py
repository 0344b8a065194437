"""When the controller considers a cluster finished."""

from __future__ import annotations

import pytest

from weaveipam.controller.nodes.bindings import NodesConfigMap
from weaveipam.controller.nodes.cluster_end import ClusterEndDetector, find_unbound
from weaveipam.controller.nodes.removal import GRACE_S, MemberInfo, NodeInfo

BINDINGS = {"a#1": "uid-a", "b#2": "uid-b"}
STORED = NodesConfigMap("c0ffee", BINDINGS)
NEW = (NodeInfo("a", "uid-a2", 0.0), NodeInfo("c", "uid-c", 0.0))


def test_a_cluster_whose_nodes_were_all_deleted_is_over() -> None:
    """A cluster ends a grace period after all its Nodes are deleted, even if new nodes reuse their names."""
    ending = ClusterEndDetector()

    assert ending.seems_ended("c0ffee", STORED, NEW, 0.0)
    assert not ending.is_due(GRACE_S - 1)
    assert ending.is_due(GRACE_S)


@pytest.mark.parametrize(
    ("cluster", "stored", "nodes"),
    [
        ("c0ffee", STORED, (*NEW, NodeInfo("b", "uid-b", 0.0))),
        ("c0ffee", NodesConfigMap("c0ffee", BINDINGS, unbound=("db-1#3",)), NEW),
        ("c0ffee", NodesConfigMap("c0ffee"), NEW),
        ("c0ffee", NodesConfigMap("decade", BINDINGS), NEW),
        ("", NodesConfigMap("", BINDINGS), NEW),
    ],
    ids=["a node is there", "a host is no node", "no node is known", "another cluster's nodes", "no cluster"],
)
def test_a_cluster_that_may_have_members_is_not_over(
    cluster: str, stored: NodesConfigMap, nodes: tuple[NodeInfo, ...]
) -> None:
    """Any sign of a member keeps a cluster from ending, and restarts the grace period."""
    ending = ClusterEndDetector()
    ending.seems_ended("c0ffee", STORED, NEW, 0.0)

    assert not ending.seems_ended(cluster, stored, nodes, GRACE_S)
    assert not ending.is_due(GRACE_S)
    assert ending.seems_ended("c0ffee", STORED, NEW, GRACE_S)
    assert not ending.is_due(GRACE_S)


def test_members_on_hosts_that_are_no_nodes_are_known() -> None:
    """
    The controller knows the members on hosts outside Kubernetes, including those of the last check.

    Removed, former and earlier identities do not count.
    """
    members = (
        MemberInfo("a", "0", "dead"),
        MemberInfo("a", "1", "alive"),
        MemberInfo("db-1", "3", "dead"),
        MemberInfo("db-2", "4", "left"),
        MemberInfo("db-3", "5", "dead", is_removed=True),
    )

    assert ("db-1#3",) == find_unbound(members, BINDINGS)
    assert ("db-1#3", "db-4#6") == find_unbound(members, BINDINGS, ("a#0", "db-2#4", "db-4#6"))
