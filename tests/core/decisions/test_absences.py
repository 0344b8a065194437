"""The marks of absent members, and the removals that they allow."""

from __future__ import annotations

import math
from dataclasses import replace
from random import Random

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.decisions.absences import (
    CHECKS_MAX,
    AbsenceWatch,
    next_absences,
    owners_sharing_with_unreachable,
    reclaimable_members,
)
from weaveipam.core.protocol.decisions import REMOVED_MAX, Absence, ClusterConfig, Command, Removal
from weaveipam.core.protocol.values import Allocation, Assigned, Pool, PoolRange, RingId, RingRuns
from weaveipam.core.state.settings import AllocationSettings

A, P, Q, X, Y = (Peer(name, 1) for name in "apqxy")
V4 = RingId("default", Family.V4)
POOL = Pool("pods", "default", (PoolRange(Family.V4, Range(0, 256), 24),))
CONFIG = ClusterConfig(9, (A,), (POOL,), by_majority=True, absent=(Absence(P, 3), Absence(Q, 7)))


def run(address: int, owner: Peer, generation: int) -> Run:
    """The statement of a decision about one address."""
    return Run(address, address + 1, Token(generation, 0), owner, owner)


def durable(*addresses: int) -> Allocation:
    """An allocation without a name."""
    assigned = (Assigned("pods", Family.V4, Range(address, address + 1), 24, None) for address in addresses)
    return Allocation(f"key-{addresses[0]}", "default", tuple(assigned), durable=True)


def test_a_mark_keeps_its_number_until_the_member_promises() -> None:
    """A mark keeps its number until the member promises. An unresponsive member is marked only if overdue."""
    assert (Absence(P, 3), Absence(X, 10)) == next_absences(CONFIG, 10, {P, X, Y}, overdue={P, Q, X})


@pytest.mark.parametrize(
    ("silent", "freed"), [({P}, {X, Y}), ({P, Q}, {Y}), ({P, A}, set())], ids=["old", "latest", "unmarked"]
)
def test_the_latest_mark_of_the_silent_members_counts(silent: set[Peer], freed: set[Peer]) -> None:
    """A closed member is freed only if all its tokens are newer than the marks of unresponsive members."""
    rings = {V4: Ring.of([run(0, X, 3), run(1, X, 8), run(2, Y, 7), run(3, A, 0)])}

    assert freed == reclaimable_members({X, Y}, silent, CONFIG, rings)


def test_an_allocation_that_is_partly_at_an_absent_member_delays_the_removal() -> None:
    """A removal waits if an absent member owns part of an allocation, because no heir could adopt it."""
    rings = {V4: Ring.of([run(0, X, 8), run(1, P, 0), run(2, Y, 8), run(3, A, 0)])}

    assert {X, P} == owners_sharing_with_unreachable(
        [durable(0, 1), durable(2, 3)], rings, reachable={A, X, Y}
    )


def test_the_configuration_forgets_what_is_older_than_its_removals() -> None:
    """
    The configuration drops entries that are older than its oldest removal.

    It therefore does not keep growing while a member is down, and such a member takes a new identity.
    """
    removed = tuple(Removal(10 + number, Peer("x", number)) for number in range(REMOVED_MAX))
    number = removed[-1].number
    statements = (RingRuns(V4, (run(0, A, 10), run(1, A, 12), run(2, A, 13))),)
    kept = tuple(map(durable, range(3)))
    config = replace(CONFIG, number=number, removed=removed, statements=statements, kept=kept)
    taken = (RingRuns(V4, (run(2, A, number + 1),)),)

    after = config.after(Command((Y,), taken, (A,), by_majority=True, absent=CONFIG.absent))

    assert after.has_forgotten_since(10)
    assert [1, 2] == [stated.start for stated in after.statement_rings[V4]]
    assert (kept[1],) == after.still_kept


@pytest.mark.parametrize(("members", "looks"), [(4, 2), (100, 14), (1000, CHECKS_MAX)])
def test_a_larger_cluster_waits_longer_before_it_marks_a_member(members: int, looks: int) -> None:
    """A larger cluster waits longer before it marks a member. The count restarts when the member responds."""
    watch = AbsenceWatch(AllocationSettings(), Random(1))
    for unreachable in ({P, Q}, *[{P}] * (looks - 2)):
        watch.count(unreachable, members)
    assert not watch.overdue

    watch.count({P, Q} if looks > 2 else {P}, members)

    assert {P} == watch.overdue


def test_only_a_marked_member_schedules_a_ballot() -> None:
    """Only a member that is marked as absent schedules a ballot for its return, within a second."""
    watch = AbsenceWatch(AllocationSettings(), Random(1))
    watch.schedule_mark_clearing(P, CONFIG, 100.0)
    assert 100 < watch.clear_mark_at < 101
    watch.schedule_mark_clearing(A, CONFIG, 100.0)
    assert math.inf == watch.clear_mark_at
