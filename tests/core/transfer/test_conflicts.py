"""Messages about conflicts, for operators."""

from __future__ import annotations

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.protocol.requests.conflicts import Conflicts, DuplicateUse, ForeignRange, KeyHolder
from weaveipam.core.protocol.values import RingId
from weaveipam.core.protocol.wording import NAMED_MAX
from weaveipam.core.transfer.conflicts import conflict_problems

V4 = RingId("default", Family.V4)
ME, OTHER = Peer("me", 1), Peer("other", 1)


def test_a_conflict_names_both_keys_and_daemons() -> None:
    """A duplicate IP is reported as one problem, which names both keys and both daemons."""
    twice = DuplicateUse(V4, Range(5, 6), KeyHolder("web", ME), KeyHolder("db", OTHER))
    foreign = ForeignRange(V4, Range(5, 6), "web", OTHER, adopted=True)
    found = conflict_problems(Conflicts((foreign,), (), (twice,)))

    assert ["in-use-twice"] == [problem.kind for problem in found]
    assert all(name in found[0].detail for name in ("web", "db", str(ME), str(OTHER), "0.0.0.5"))


def test_foreign_addresses_are_counted_by_owner() -> None:
    """Each owner gets one message for the foreign addresses that it reserves, and one for the others."""
    foreign = tuple(ForeignRange(V4, Range(at, at + 1), f"k{at}", OTHER, adopted=at != 3) for at in range(20))
    late, kept = conflict_problems(Conflicts(foreign, (), ()))

    assert (late.kind, kept.kind) == ("foreign-unadopted", "foreign")
    assert late.detail.startswith("1 addresses")
    assert kept.detail.startswith("19 addresses")
    assert f"and {19 - NAMED_MAX} more" in kept.detail
