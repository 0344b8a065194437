"""Which evidence makes a daemon keep its state, wait, or set the state aside."""

from __future__ import annotations

from dataclasses import replace

import pytest

from weaveipam.daemon.kubernetes.leftover_rules import Action, Evidence, judge
from weaveipam.kube.discovery import Entry

RESTART = Evidence(name="n1", cluster="ours", entry=None, is_restart=True, is_same_kubernetes=True)
NEW_NODE = replace(RESTART, is_restart=False)
UNKNOWN = replace(NEW_NODE, is_same_kubernetes=False)
MOVED = replace(UNKNOWN, has_moved=True)
KEEP, ADOPT, SET_ASIDE, WAIT, ASK_OPERATOR = Action


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        (Entry("1", cluster="ours"), [KEEP, KEEP, KEEP, KEEP]),
        (Entry("1", cluster="other"), [KEEP, ASK_OPERATOR, SET_ASIDE, SET_ASIDE]),
        (Entry("1", cluster="other", ended="ours"), [SET_ASIDE, SET_ASIDE, SET_ASIDE, SET_ASIDE]),
        (Entry("1", cluster="ours", ended="ours"), [KEEP, KEEP, KEEP, KEEP]),
        (Entry("1", founder="n2#01", ended="ours"), [KEEP, WAIT, WAIT, SET_ASIDE]),
        (Entry("1", ended="ours"), [KEEP, ADOPT, ADOPT, SET_ASIDE]),
        (Entry("1", founder="n2#01"), [KEEP, KEEP, WAIT, SET_ASIDE]),
        (Entry("1", founder="n2"), [KEEP, KEEP, ADOPT, SET_ASIDE]),
        (Entry("1"), [KEEP, KEEP, ADOPT, SET_ASIDE]),
        (None, [KEEP, KEEP, WAIT, WAIT]),
    ],
)
def test_only_proof_sets_state_aside(entry: Entry | None, expected: list[Action]) -> None:
    """Within one Kubernetes cluster, nothing that an etcd restore can bring back discards the state."""
    hosts = (RESTART, NEW_NODE, UNKNOWN, MOVED)

    assert expected == [judge(replace(host, entry=entry)).action for host in hosts]


def test_an_emptied_configmap_is_left_to_running_daemons() -> None:
    """A reused host must not write its old cluster to a ConfigMap that `helm upgrade --force` has emptied."""
    assert WAIT is judge(replace(UNKNOWN, entry=Entry("1"), ready_daemons=2)).action
    assert WAIT is judge(replace(MOVED, entry=Entry("1"), ready_daemons=2)).action


def test_a_cluster_of_hosts_outside_kubernetes_survives_a_rebuild() -> None:
    """A daemon that is configured to join hosts outside Kubernetes stays in their cluster after a rebuild."""
    assert ADOPT is judge(replace(MOVED, entry=Entry("1"), joins_outside=True)).action


def test_a_former_member_forgets_its_peers_in_another_kubernetes_cluster() -> None:
    """
    In another Kubernetes cluster, a former member discards its stored key and peer endpoints.

    Otherwise it would rejoin its previous cluster.
    """
    hosts = (replace(host, cluster="", entry=Entry("1", cluster="other")) for host in (NEW_NODE, MOVED))

    assert [KEEP, SET_ASIDE] == [judge(host).action for host in hosts]
