"""When the controller knows all daemons that remain."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from weaveipam.controller.nodes.removal import MemberInfo, NodeInfo, RemovalPlan
from weaveipam.controller.nodes.survivors import Survivors, select_daemon_nodes, survivors_of

GONE = ("x#1", "y#1")
A, B = MemberInfo("a", "1", "alive"), MemberInfo("b", "1", "alive")


def nodes(names: str) -> list[NodeInfo]:
    """One node for each letter."""
    return [NodeInfo(name, f"uid-{name}", 0.0) for name in names]


def found(
    members: Sequence[MemberInfo], its_nodes: Sequence[NodeInfo], *silent: str, **more: Sequence[str]
) -> Survivors:
    """The survivors of x and y."""
    lost = [MemberInfo(name, "1", "dead") for name in "xy"]
    plan = RemovalPlan(bindings={}, remove=GONE, unreachable=(*silent, *GONE))
    return survivors_of(plan, [*members, *lost], its_nodes, GONE, **more)


def test_a_daemon_that_answers_on_each_node_is_enough() -> None:
    """
    The survivors are known if a daemon responds on each node.

    That includes a new daemon without a binding, and one whose Node was deleted while its host is running.
    """
    for survivors in (found([A, B], nodes("ab"), unbound=["b#1"]), found([A, B], nodes("a"))):
        assert (("a", "b"), True) == (survivors.names, survivors.is_complete)


@pytest.mark.parametrize(
    "others", [[], [B._replace(state="dead")], [B._replace(state="left")], [B._replace(is_removed=True)]]
)
def test_a_node_without_an_answer_may_have_a_member(others: list[MemberInfo]) -> None:
    """A node without a response may have a member, whose latest identity only the lost electors may know."""
    survivors = found([A, *others], nodes("ab"))

    assert (Survivors(("a",), unresponsive_nodes=("b",)), False) == (survivors, survivors.is_complete)


def test_a_node_that_is_out_of_service_has_none() -> None:
    """An out-of-service node has no survivor, because an operator has confirmed that it is powered off."""
    assert found([A], [*nodes("a"), NodeInfo("b", "uid-b", 0.0, is_out_of_service=True)]).is_complete


@pytest.mark.parametrize("identity", ["c#1", "a#0"])
def test_a_silent_identity_must_be_removed_too(identity: str) -> None:
    """
    The list of survivors is incomplete while an unreachable identity is not part of the removal.

    Its Node may have just been deleted, or pods may still have addresses from its lost disk.
    """
    survivors = found([A], nodes("a"), identity)

    assert (Survivors(("a",), unreachable=(identity,)), False) == (survivors, survivors.is_complete)


def test_a_host_outside_kubernetes_may_not_be_the_only_one() -> None:
    """
    The list of survivors is incomplete if any host is outside Kubernetes, because there may be more.

    The option reveals such hosts, and so does a member that any controller has seen without a Node.
    """
    named = found([A], nodes("a"), patterns=["db-*"])
    answering = found([A, B], nodes("a"), unbound=["b#1"])
    remembered = found([A], nodes("a"), unbound=["b#1"])

    assert [("db-*",), ("b",), ("b",)] == [each.outside for each in (named, answering, remembered)]
    assert not any(each.is_complete for each in (named, answering, remembered))


@pytest.mark.parametrize(("wanted", "names"), [(2, "ab"), (3, "abw"), (0, "abw"), (None, "abw")])
def test_only_the_daemon_set_can_leave_a_node_out(wanted: int | None, names: str) -> None:
    """
    Only the DaemonSet's own count can exclude a node, because a node may briefly lack its pod.

    The pod of a deleted node does not make up for a missing one.
    """
    assert nodes(names) == select_daemon_nodes(nodes("abw"), {"a", "b", "x"}, wanted)
