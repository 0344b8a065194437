"""The rings of a daemon."""

from __future__ import annotations

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.records import Owned
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.rings import Rings, combine

V4 = RingId("default", Family.V4)
ME, OTHER = Peer("me", 1), Peer("other", 1)


def run(start: int, stop: int, owner: Peer, epoch: int = 0) -> Run:
    """A run that its owner stated."""
    return Run(start, stop, Token(0, epoch), owner, owner)


def kept(rings: Rings, *changes: Ring) -> dict[str, Owned]:
    """Merge changes one after the other. Returns the records on disk."""
    disk: dict[str, Owned] = {}
    for change in changes:
        persist = rings.merge(V4, change).persist
        if persist is not None:
            for key in persist.delete:
                del disk[key.key]
            for record in persist.put:
                assert isinstance(record, Owned)
                disk[record.record_key.key] = record
    return disk


def test_the_disk_holds_exactly_the_ring() -> None:
    """A restart gives the same ring and the same fingerprint."""
    rings = Rings(ME, b"key")
    disk = kept(
        rings,
        Ring.of([run(0, 100, ME)]),
        Ring.of([run(20, 30, OTHER, 1), run(60, 100, OTHER, 1)]),
        Ring.of([run(25, 80, ME, 2)]),
        Ring.of([run(0, 100, OTHER, 3)]),
        Ring.of([run(99, 100, ME, 4)]),
    )
    again = Rings(ME, b"key")
    again.restore(disk.values())

    assert rings[V4] == again[V4]
    assert rings.fingerprint == again.fingerprint


def test_gains_and_losses_are_exact() -> None:
    """A change names exactly the addresses that this daemon gains and loses."""
    rings = Rings(ME, b"")
    first = rings.merge(V4, Ring.of([run(0, 10, ME), run(10, 20, OTHER)]))
    second = rings.merge(V4, Ring.of([Run(5, 15, Token(0, 1), OTHER, ME), run(18, 20, ME, 1)]))

    assert (Range(0, 10),) == first.gained
    assert (Range(18, 20),) == second.gained
    assert (Range(5, 10),) == second.lost


def test_what_moves_this_nodes_addresses_survives_the_host() -> None:
    """Changes to this node's addresses survive a power failure, and others only a process crash."""
    rings = Rings(ME, b"")
    mine = rings.merge(V4, Ring.of([run(0, 10, ME)])).persist
    theirs = rings.merge(V4, Ring.of([run(10, 20, OTHER)])).persist

    assert mine is not None
    assert theirs is not None
    assert (Durability.HOST, Durability.PROCESS) == (mine.durability, theirs.durability)


def test_fingerprints_agree_whatever_the_order_and_differ_with_the_content() -> None:
    """Fingerprints do not depend on the order of statements, but differ if a statement is missing."""
    statements = [Ring.of([run(i, i + 40, Peer(f"p{i}", 1), i)]) for i in range(0, 100, 10)]
    first, other, less = Rings(ME, b"k"), Rings(OTHER, b"k"), Rings(ME, b"k")
    for statement in statements:
        first.merge(V4, statement)
    for statement in reversed(statements):
        other.merge(V4, statement)
    for statement in statements[1:]:
        less.merge(V4, statement)

    assert first.fingerprint == other.fingerprint
    assert first.fingerprint != less.fingerprint


def test_an_old_statement_changes_nothing() -> None:
    """An old statement changes nothing, and needs no write."""
    rings = Rings(ME, b"")
    rings.merge(V4, Ring.of([run(0, 10, ME, 5)]))
    change = rings.merge(V4, Ring.of([run(0, 10, OTHER, 4)]))

    assert change.persist is None
    assert ((), ()) == (change.won, change.lost)
    assert {V4: 1} == rings.merge_counts


def test_telling_what_is_lacking_brings_both_to_the_same_state() -> None:
    """Two daemons converge by sending only the runs that the other lacks."""
    rings, other = Rings(ME, b""), Rings(OTHER, b"")
    for daemon in (rings, other):
        daemon.merge(V4, Ring.of([run(0, 10, ME), run(10, 20, OTHER)]))
    rings.merge(V4, Ring.of([Run(4, 12, Token(0, 1), OTHER, ME), run(30, 40, ME)]))
    other.merge(V4, Ring.of([run(14, 16, OTHER, 2)]))
    share = other.table(V4).share(0, 100)
    rings.merge(V4, Ring.of(share.runs))
    lacking = rings.missing_from(share)
    assert lacking is not None
    other.merge(V4, Ring.of(lacking.runs))

    assert rings[V4] == other[V4]
    assert not set(lacking.runs) & set(share.runs)
    assert rings.missing_from(other.table(V4).share(0, 100)) is None
    assert rings.fingerprint == other.fingerprint == rings.table(V4).total(0, 100)


def test_rings_that_nobody_has_are_empty_tables_and_leave_nothing_behind() -> None:
    """Queries about unknown rings get empty tables, and use no memory."""
    rings = Rings(ME, b"some key")
    rings.merge(V4, Ring.of([run(0, 10, ME)]))
    before = codec.run_digests.cache_info().currsize
    tables = [rings.table(RingId(f"nobody's {number}", Family.V6)) for number in range(10)]

    assert {(0, 0)} == {(table.count(0, table.places), table.total(0, table.places)) for table in tables}
    assert codec.run_digests.cache_info().currsize == before


@pytest.mark.parametrize(
    ("told", "known"),
    [
        ([run(0, 10, ME, 2), run(10, 20, OTHER, 1)], True),
        ([run(3, 7, ME, 2)], True),
        ([run(12, 15, OTHER)], True),
        ([run(12, 15, ME)], True),
        ([], True),
        ([run(3, 7, ME, 3)], False),
        ([run(3, 7, OTHER, 2)], False),
        ([run(20, 30, OTHER)], False),
        ([run(5, 15, OTHER)], False),
    ],
)
def test_known_statements_need_no_merge(told: list[Run], known: bool) -> None:
    """Known statements need no merge, because it would change nothing. Conflicts are always merged."""
    rings = Rings(ME, b"key")
    rings.merge(V4, Ring.of([run(0, 10, ME, 2), run(10, 20, OTHER, 1)]))
    assert known is rings.knows(Ownership(V4, tuple(told)))

    change = rings.merge(V4, Ring.of(told))
    assert not known or (change.won, change.conflicts) == ((), ())


def test_a_message_matches_the_whole_ring_or_not() -> None:
    """A message matches a ring only if it contains exactly the runs of that ring."""
    rings = Rings(ME, b"key")
    mine = (run(0, 10, ME, 2), run(10, 20, OTHER, 1))
    rings.merge(V4, Ring.of(mine))

    assert rings.matches(Ownership(V4, mine))
    assert not rings.matches(Ownership(V4, mine[:1]))
    assert not rings.matches(Ownership(V4, (mine[0], run(10, 20, OTHER, 0))))


def test_writes_in_one_have_the_last_word_on_each_record() -> None:
    """Several writes together have the same result as one after the other."""
    first, second = (Owned(V4, run(at, at + 1, ME)) for at in (1, 2))
    put = Persist((first, second), (), Durability.PROCESS)
    deleted = Persist((), (first.record_key,), Durability.HOST)
    again = Persist((first,), (), Durability.PROCESS)

    assert combine(put, None, deleted).put == (second,)
    assert set(combine(put, deleted, again).put) == {first, second}
    assert combine(put, deleted).durability is Durability.HOST
