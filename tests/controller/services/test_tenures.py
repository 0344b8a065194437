"""The condition that says which node announces a Service."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from weaveipam.controller.services.tenures import CHANGES_MAX, Tenures
from weaveipam.kube.service_status import Announced

ADDRESS = "192.0.2.10"


def announced(*nodes: str | None) -> Any:
    """A daemon's response in which each node announces one address, starting with `ADDRESS`."""
    entries = [
        {
            "address": f"192.0.2.{10 + index}",
            "mode": "layer2",
            "services": [f"shop/web-{index}"],
            "announced": node is not None,
            "node": node,
            "owner": None,
            "reason": "" if node else "NoEndpoints",
        }
        for index, node in enumerate(nodes)
    ]
    return {"known": True, "addresses": entries, "unfit": []}


class Leader:
    """A controller that polls, and writes the condition of the first Service."""

    def __init__(self, item: dict[str, Any], **states: str) -> None:
        self.item = item
        self.changed: list[object] = []
        self.nodes: dict[tuple[str, str], Any] = {}
        self.tenures = Tenures(self.changed.append, self.nodes)
        member: Any = {"removed": False, "seconds_in_state": 99}
        self.tenures.note_members([member | {"name": name, "state": it} for name, it in states.items()])

    def poll(self, minute: int, node: str | None, mode: Any = "layer2") -> str:
        """Returns the condition's message after a poll."""
        self.tenures.note(announced(node), f"2027-01-08T10:0{minute}:00Z")
        service: Any = SimpleNamespace(item=self.item)
        source = SimpleNamespace(has_mode=True, announced=lambda _: Announced(ADDRESS, mode))
        plan: Any = SimpleNamespace(addresses={ADDRESS: source}, conditions=[])
        self.tenures.add_to_plan(service, plan)
        self.item["status"] = {
            "conditions": [{"type": it.type, "message": it.message} for it in plan.conditions]
        }
        return "".join(it.message for it in plan.conditions)


def test_a_move_is_recorded_once_it_lasts() -> None:
    """A move that one poll sees causes no write. A lasting move has the time of its first poll."""
    leader = Leader({}, a="dead", b="alive")
    first = f"{ADDRESS} is announced by a since 2027-01-08T10:00:00Z"

    assert ["", first, first, first, first] == [leader.poll(*it) for it in enumerate("aabab")]
    assert 1 == len(leader.changed)
    assert leader.poll(5, "b").endswith(
        "by b since 2027-01-08T10:04:00Z. It last left a, because its daemon stopped responding"
    )


def test_a_move_for_balance_has_its_own_reason() -> None:
    """The old node is healthy, so only the daemon knows why the address has left it."""
    leader, returned = Leader({}, a="alive", b="alive"), announced("b")
    returned["addresses"][0]["has_returned"] = True
    for minute in range(2):
        leader.poll(minute, "a")
    for _ in range(2):
        leader.tenures.note(returned, "2027-01-08T10:02:00Z")

    assert leader.poll(3, "b").endswith("It last left a, because it returned to its home node for balance")


def test_a_drain_is_the_reason_even_if_the_node_then_reboots() -> None:
    """Its daemon is down by the time that the move is recorded."""
    leader = Leader({}, a="dead", b="alive")
    leader.nodes["", "a"] = {"spec": {"unschedulable": True}}

    assert [leader.poll(*it) for it in enumerate("aabb")][-1].endswith("because that node was cordoned")


def test_a_new_leader_continues_the_condition() -> None:
    """It keeps the time while the node is the same, and explains a move that happened without a leader."""
    item: dict[str, Any] = {}
    old, new, newest = Leader(item, a="alive"), Leader(item, a="alive"), Leader(item, a="dead", b="alive")
    *_, written = old.poll(0, "a"), old.poll(1, "a")

    assert [written, written] == [new.poll(2, "a"), new.poll(3, "a")]
    assert written == newest.poll(4, "b")
    assert "It last left a, because its daemon stopped" in newest.poll(5, "b")


def test_the_condition_ends_with_layer_2() -> None:
    """It goes as soon as the pool's mode changes, although the daemon still lists the old announcement."""
    for mode in ("bgp", "none"):
        leader = Leader({}, a="alive")
        assert [False, True] == [bool(leader.poll(minute, "a")) for minute in (0, 1)]
        assert "" == leader.poll(2, "a", mode)


def test_the_writes_of_a_large_failover_are_spread() -> None:
    """Each poll records a limited number of moves, and later polls record the rest."""
    leader, counts = Leader({}), []
    for _ in range(4):
        leader.tenures.note(announced(*["a"] * (CHANGES_MAX + 5)), "2027-01-08T10:00:00Z")
        counts.append(len(leader.changed))

    assert [0, CHANGES_MAX, CHANGES_MAX + 5, CHANGES_MAX + 5] == counts


def test_a_busy_controller_records_moves_but_postpones_new_addresses() -> None:
    """The conditions of many new Services do not compete with the assignment of the remaining ones."""
    leader, counts = Leader({}), []
    for node, is_busy in (("a", True), ("a", True), ("a", False), ("b", True), ("b", True)):
        leader.tenures.note(announced(node), "2027-01-08T10:00:00Z", is_busy=is_busy)
        counts.append(len(leader.changed))

    assert [0, 0, 1, 1, 2] == counts
