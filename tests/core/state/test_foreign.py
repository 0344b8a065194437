"""Allocations whose addresses other daemons own."""

from __future__ import annotations

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.protocol.values import Allocation, Assigned, Loan, RingId
from weaveipam.core.state.allocation_table import AllocationTable
from weaveipam.core.state.foreign import ForeignAllocations
from weaveipam.core.state.rings import Rings

ME, OTHER, THIRD = Peer("me", 1), Peer("other", 1), Peer("third", 1)
V4 = RingId("default", Family.V4)
BLOCK = Allocation("k", "default", (Assigned("p", Family.V4, Range(4, 12), 24, None),), durable=False)


def rings(*owners: Peer) -> Rings:
    """A ring with two addresses for each owner, in runs that cannot be joined."""
    made = Rings(ME, b"")
    runs = [Run(2 * at, 2 * at + 2, Token(0, at), owner, owner) for at, owner in enumerate(owners)]
    made.merge(V4, Ring.of(runs))
    return made


def test_foreign_addresses_are_listed_by_owner() -> None:
    """Foreign addresses are listed in one entry per owner, however many runs they span."""
    foreign = ForeignAllocations(ME, AllocationTable())
    foreign.add(BLOCK)
    held = rings(ME, ME, ME, OTHER, OTHER, THIRD)

    assert foreign.loans(held) == [
        (Loan(V4, Range(6, 10), "k"), OTHER),
        (Loan(V4, Range(10, 12), "k"), THIRD),
    ]
    assert foreign.within(V4, Range(0, 6)) == [Range(4, 6)]
    assert foreign.changed


def test_allocations_that_are_owned_again_are_dropped() -> None:
    """An allocation stays foreign while another daemon owns a part of it, or until it is released."""
    foreign = ForeignAllocations(ME, AllocationTable())
    foreign.add(BLOCK)
    foreign.drop_owned(rings(*[ME] * 6).owns, V4, (Range(0, 12),))
    assert not foreign

    foreign.add(BLOCK)
    foreign.drop_owned(rings(*[ME] * 5, OTHER).owns, V4, (Range(0, 12),))
    assert foreign
    foreign.remove(BLOCK)
    assert not foreign
