"""The latest changes of allocations and of pools."""

import pytest

from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.notifications import DecisionsApplied, Notification, Ready
from weaveipam.core.protocol.records import Leased, Receipt
from weaveipam.core.protocol.values import Allocation
from weaveipam.daemon.changes import Change, RecentChanges, RecentPools

A, B = (Allocation(key, "default", (), durable=False) for key in ("a/1", "b"))
GIVE_A = Persist((Leased(A),), (), Durability.PROCESS)
MOVE_TO_B = Persist((Leased(B),), (Leased(A).record_key,), Durability.PROCESS)


def test_changes_come_in_order_and_in_pages() -> None:
    """Changes are returned in order and in pages. As in the store, a write's releases come first."""
    recent = RecentChanges()
    start = recent.position()
    recent.note([GIVE_A, MOVE_TO_B])

    first = recent.after(start, 2)
    assert first is not None
    assert first[0] == [Change("default", "a/1", A), Change("default", "a/1", None)]
    assert recent.after(first[1], 2) == ([Change("default", "b", B)], recent.position())


def test_a_gap_is_never_hidden() -> None:
    """A position that is too old, invalid, or from before a reset returns None instead of hiding a gap."""
    recent = RecentChanges(retained_max=2)
    start = recent.position()
    recent.note([GIVE_A, MOVE_TO_B])
    latest = recent.position()

    assert [recent.after(text, 9) for text in (start, f"{latest}0", "x", "-0")] == [None] * 4
    recent.reset()
    assert recent.position() != latest
    assert recent.after(latest, 9) is None


@pytest.mark.parametrize(
    "notification",
    [Ready(), DecisionsApplied(pending_removals=("x",)), DecisionsApplied(removed_members=("x",))],
)
def test_all_pools_may_change_at_once(notification: Notification) -> None:
    """Decisions list the pools that they change, but a start or a removal invalidates every position."""
    recent = RecentPools()
    start = recent.position()
    recent.note(DecisionsApplied(created_pools=("a",), changed_pools=("b",), deleted_pools=("c",)))
    assert recent.after(start, 9) == (["a", "b", "c"], recent.position())

    recent.note(notification)
    assert recent.after(start, 9) is None


def test_a_change_of_a_replicated_allocation_is_reported_but_not_its_receipt() -> None:
    """A new TTL of a replicated allocation appears once. A write that only adds the receipt does not."""
    recent, receipt = RecentChanges(), Receipt(incarnation=1, number=1)
    stored = Leased(A._replace(durable=True), replicated=receipt)
    renewed = Leased(A._replace(durable=True, ttl_s=60), replicated=receipt)
    start = recent.position()

    recent.note(
        [Persist((stored,), (), Durability.PROCESS), Persist((renewed, renewed), (), Durability.HOST)]
    )

    assert recent.after(start, 9) == ([Change("default", "a/1", renewed.allocation)], recent.position())
