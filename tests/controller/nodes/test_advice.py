"""The advice about daemons that do not respond."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import pytest

from weaveipam.controller.nodes.advice import Advice
from weaveipam.controller.nodes.removal import MemberInfo, RemovalPlan
from weaveipam.controller.nodes.survivors import Survivors
from weaveipam.kube.events import MESSAGE_MAX

EXEC = "kubectl weaveipam peer remove"
TAINT = "kubectl taint node b node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"


def advice(plan: RemovalPlan, *, electors: str = "a#1 b#1 c#1", removed: str = "", **view: Any) -> Advice:
    """The advice of a controller whose daemon hears from a and c."""

    def rows(identities: Iterable[str]) -> list[dict[str, str]]:
        return [dict(zip(("name", "incarnation"), each.split("#"), strict=True)) for each in identities]

    lists = {"electors": rows(electors.split()), "removed": rows(removed.split()), "fenced": []}
    members = [MemberInfo(name, "1", "alive") for name in "ac"]
    roll_call: Any = {"needs_survivors": False, "awaited": [], **lists, **view}
    return Advice(plan, members, roll_call, "kube-system")


B_AWAY = RemovalPlan(
    bindings={"b#1": "u", "d#1": "v"},
    remove=("d#1",),
    unreachable=("b#1", "d#1"),
    on_unresponsive_nodes=("b#1",),
)


def test_a_node_that_is_away_has_each_way_out() -> None:
    """
    The advice for an unreachable node lists every remedy.

    A removal that waits for the node lists the same remedies, and does not claim that addresses are free.
    """
    told = advice(B_AWAY, awaited=["b"])
    (waits,) = told.progress(["d#1"])

    assert ("RemovalWaits", ["b"]) == (waits.reason, list(told.unreachable_node_events()))
    assert "the addresses of d#1 are freed when" in waits.message
    for event in (waits, told.unreachable_node_events()["b"]):
        assert event.message.index("check the console of b") < event.message.index("start it")
        assert "`kubectl delete node b`" in event.message
        assert TAINT in event.message


def test_a_node_that_runs_is_neither_started_nor_deleted() -> None:
    """The advice for a running node is not to start or delete it, because only its daemon needs help."""
    told = advice(replace(B_AWAY, running=frozenset("b")), awaited=["b"])

    for event in (*told.progress(["d#1"]), told.unreachable_node_events()["b"]):
        assert "spec.nodeName=b`" in event.message
        assert not any(
            words in event.message for words in ("start it", "delete node", "taint", "peer remove")
        )


def test_a_node_that_is_gone_is_neither_deleted_nor_tainted() -> None:
    """
    The advice for a Node that no longer exists is neither to delete nor to taint it.

    A daemon outside the cluster may still be bound to its former Node.
    """
    (event,) = advice(replace(B_AWAY, on_unresponsive_nodes=(), outside=("b#1",)), awaited=["b"]).progress(
        ["d#1"]
    )

    assert f"`{EXEC} b#1 d#1`" in event.message
    assert not any(words in event.message for words in ("delete node", "taint"))


@pytest.mark.parametrize("awaited", [[], ["a"], ["e"]])
def test_what_ends_by_itself_is_not_told(awaited: list[str]) -> None:
    """No event reports a wait for a member that is running, has just stopped, or is being removed too."""
    assert [] == advice(B_AWAY, awaited=awaited).progress(["d#1"])


def test_a_daemon_without_a_binding_needs_the_command() -> None:
    """A daemon without a binding needs the command, as deleting its Node would not trigger its removal."""
    told = advice(RemovalPlan(bindings={}, unreachable=("b#1",), on_unresponsive_nodes=("b#1",)))

    assert f"`{EXEC} b#1`" in told.unreachable_node_events()["b"].message
    assert "delete node" not in told.unreachable_node_events()["b"].message


def test_a_removal_that_is_done_is_told() -> None:
    """A completed removal is reported by an event that is not a warning."""
    (event,) = advice(B_AWAY, removed="d#1").progress(["d#1"])

    assert ("NodeRemoved", False) == (event.reason, event.is_warning)


def test_the_survivors_wait_for_each_node() -> None:
    """
    No removal command is suggested until each node has responded.

    Its list of survivors would include a dead node, or omit a member.
    """
    survivors = Survivors(("a", "c"), unresponsive_nodes=("b", "new"), outside=("db-*",))
    told = advice(replace(B_AWAY, running=frozenset(["new"])), needs_survivors=True)
    (event,) = told.progress(["d#1"], survivors)

    assert "RemovalWaits" == event.reason
    assert all(words in event.message for words in ("`kubectl delete node b`", "spec.nodeName=new`"))
    assert "peer remove" not in event.message


def test_only_hosts_outside_kubernetes_need_an_operator() -> None:
    """Only hosts outside Kubernetes need a command, which removes unreachable ones and lists the rest."""
    plan = RemovalPlan(bindings={}, remove=("d#1",), unreachable=("d#1", "db#1"), outside=("db#1",))
    told = advice(plan, needs_survivors=True)
    (event,) = told.progress(["d#1"], Survivors(("a", "c"), unreachable=("db#1",), outside=("db*",)))

    assert "RemovalNeedsOperator" == event.reason
    assert f"`{EXEC} d#1 db#1 --survivors a,c`" in event.message
    assert [] == told.progress(["d#1"], Survivors(("a", "c"), unreachable=("e#1",)))


def test_no_list_of_survivors_is_suggested_while_a_node_is_away() -> None:
    """No list of survivors is suggested while a node is unreachable, because its daemon may be one."""
    plan = RemovalPlan(
        bindings={}, unreachable=("b#1", "x#1", "y#1"), on_unresponsive_nodes=("b#1",), unknown=("x#1", "y#1")
    )
    (event,) = advice(plan, electors="a#1 x#1 y#1").unknown_daemon_events()

    assert event.message.endswith("first see what weaveipam check reports about b")


@pytest.mark.parametrize(("electors", "rest"), [("a#1 c#1 x#1", ""), ("a#1 x#1 y#1", " --survivors a,c")])
def test_nodes_of_an_earlier_cluster_are_removed_by_one_command(electors: str, rest: str) -> None:
    """One command removes an earlier cluster's nodes, and lists the survivors if too few electors remain."""
    lost = ("x#1", "y#1")
    (event,) = advice(
        RemovalPlan(bindings={}, unreachable=lost, unknown=lost), electors=electors
    ).unknown_daemon_events()

    assert f"`{EXEC} x#1 y#1{rest}`" in event.message
    assert bool(rest) == ("No new node can join" in event.message)


def test_no_event_has_half_a_command() -> None:
    """If a command is too long for an event, the event says where to find it instead of truncating it."""
    lost = tuple(f"node-{number}#18a9f0c2d3e40000" for number in range(100))
    told = advice(RemovalPlan(bindings={}, unreachable=lost, unknown=lost))
    message = told.truncate(told.unknown_daemon_events()[0]).message

    assert len(message) <= MESSAGE_MAX
    assert "peer remove" not in message
    assert "get configmap weaveipam-nodes" in message


def test_pods_in_the_way_are_named() -> None:
    """The event names all pods that block a removal, and has the command to delete those of one namespace."""
    event = advice(B_AWAY).blocking_pods_event("b#1", ["shop/a", "shop/b", "web/c"])

    assert "shop/a, shop/b, web/c" in event.message
    assert "`kubectl -n shop delete pod a b`" in event.message
