"""The new owners of the addresses of removed members."""

from __future__ import annotations

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.decisions.takeover import Takeover, owned_by, with_lost_owners
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.values import Pool, PoolRange, RingId

A, B, DEAD = (Peer(name, 1) for name in ("a", "b", "dead"))
RING = RingId("default", Family.V4)
SPLIT = Ring.of((Run(0, 8, Token(0, 0), A, A), Run(8, 16, Token(0, 3), DEAD, DEAD)))


def takeover(**held: Range) -> Takeover:
    """Decision 2 removes `DEAD`.  Other members have allocations of these addresses."""
    by_member = {Peer(name, 1): (RingRanges(RING, (addresses,)),) for name, addresses in held.items()}
    return Takeover(number=2, removed={DEAD}, remaining={A, B}, foreign_uses=by_member)


def owners(ring: Ring) -> dict[int, str]:
    """The owner of each address."""
    return {address: run.owner.name for run in ring for address in range(run.start, run.stop)}


def test_remaining_members_get_the_addresses() -> None:
    """The remaining members get exactly the removed addresses, with the decision number as the generation."""
    taken = takeover().reassign_removed(RING, SPLIT)

    assert set(range(8, 16)) == set(owners(taken))
    assert set(owners(taken).values()) <= {"a", "b"}
    assert {Token(2, 0)} == {run.token for run in taken}


def test_an_address_in_use_goes_to_the_member_that_uses_it() -> None:
    """
    An address in use goes to the member that uses it, so that no other member can allocate it.

    This includes addresses that are new in a pool.
    """
    taken = takeover(a=Range(9, 10), b=Range(10, 11)).reassign_removed(RING, SPLIT)
    new = takeover(b=Range(21, 22)).new_space(RingRanges(RING, (Range(20, 23),)), [A])

    assert ("a", "b") == (owners(taken)[9], owners(taken)[10])
    assert {20: "a", 21: "b", 22: "a"} == owners(new)


def test_an_address_without_a_known_owner_is_taken_too() -> None:
    """An address without a known owner is taken over, because only removed members can have owned it."""
    pool = Pool("p", "default", (PoolRange(Family.V4, Range(0, 20), 22),))
    rings = with_lost_owners({RING: SPLIT}, [pool], {DEAD})

    assert (RingRanges(RING, (Range(8, 20),)),) == owned_by({DEAD}, rings)
    assert {RING: SPLIT} == with_lost_owners({RING: SPLIT}, [pool], ())
