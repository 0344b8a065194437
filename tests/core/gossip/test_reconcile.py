"""Anti-entropy: any two tables become equal, at a cost that depends on their differences."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import TypeAlias

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range
from ring.merge import merge
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.gossip import reconcile
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.messages.anti_entropy import FINGERPRINT_BYTES, RingShare, TableDigest
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.rings import RingTable

V4 = RingId("default", Family.V4)
A, B = Peer("a", 1), Peer("b", 1)
DIGEST = codec.run_digests(V4, b"key")


class Side:
    """A daemon's ring, which handles digests and shares as a node does."""

    def __init__(self, ring: Ring) -> None:
        self.ring = ring
        self.said: list[TableDigest | reconcile.Share] = []

    @property
    def table(self) -> RingTable:
        """The current table."""
        return RingTable(V4, self.ring, DIGEST)

    def hear(self, told: TableDigest | reconcile.Share) -> list[TableDigest | reconcile.Share]:
        """Returns the replies to one message."""
        answers: list[TableDigest | reconcile.Share] = []
        if isinstance(told, TableDigest):
            answers += reconcile.respond(told, self.table)
        if isinstance(told, RingShare):
            self.ring = merge(self.ring, Ring.of(told.runs)).ring
            said = set(told.runs)
            lacking = [run for run in self.ring.starting(Range(told.low, told.high)) if run not in said]
            if told.asks and lacking:
                answers.append(RingShare(told.low, told.high, False, V4, tuple(lacking)))
        self.said += answers
        return answers


def walk(one: Side, other: Side) -> int:
    """Exchanges messages from the first digest to the last reply, and returns the number of rounds."""
    one.said = [*reconcile.begin([(V4, one.table)])]
    pending: list[TableDigest | reconcile.Share] = list(one.said)
    here, there, rounds = other, one, 0
    while pending:
        pending = [answer for message in pending for answer in here.hear(message)]
        here, there, rounds = there, here, rounds + 1
        assert rounds < 100
    return rounds


def cost(*sides: Side) -> int:
    """The bytes of messages, without packets."""
    return sum(codec.encoded_size(message) for side in sides for message in side.said)


def ring_of(runs: int, rng: Random) -> Ring:
    """A ring in which each run of 16 addresses has another owner than the next one."""
    return Ring.of(
        Run(at * 16, at * 16 + 16, Token(0, at), rng.choice((A, B)), A) for at in range(1, runs + 1)
    )


def changed(ring: Ring, count: int, rng: Random) -> Ring:
    """The ring after some of its runs got other owners."""
    runs = rng.sample(list(ring), count)
    return merge(ring, Ring.of(run._replace(token=Token(1, run.token.epoch)) for run in runs)).ring


Cell: TypeAlias = tuple[int, Peer] | None
cells: st.SearchStrategy[list[Cell]] = st.lists(
    st.tuples(st.integers(0, 2), st.sampled_from((A, B))) | st.none(), min_size=200, max_size=200
)


@pytest.mark.slow
@given(cells, cells)
def test_two_rings_become_equal(mine: list[Cell], theirs: list[Cell]) -> None:
    """After one exchange both daemons know what either knew."""
    one, other = (
        Side(
            Ring.of(
                Run(at, at + 1, Token(0, cell[0]), cell[1], A)
                for at, cell in enumerate(of)
                if cell is not None
            )
        )
        for of in (mine, theirs)
    )
    joined = merge(one.ring, other.ring).ring
    walk(one, other)

    assert one.ring == other.ring == joined
    assert one.table.total(0, one.table.places) == other.table.total(0, other.table.places)


def test_equal_tables_need_no_answer() -> None:
    """If the tables are equal, the exchange ends after the first digest."""
    ring = ring_of(1000, Random(1))

    assert walk(Side(ring), Side(ring)) == 1


@pytest.mark.slow
@pytest.mark.parametrize("runs", [10, 1000, 5000, pytest.param(100_000, marks=pytest.mark.nightly)])
def test_one_lost_run_costs_little(runs: int) -> None:
    """Repairing one lost run takes a few rounds and a few hundred bytes, however large the ring is."""
    for seed in range(4):
        rng = Random(seed)
        ring = ring_of(runs, rng)
        one, other = Side(changed(ring, 1, rng)), Side(ring)
        rounds = walk(one, other)

        assert one.ring == other.ring
        assert rounds <= 8
        assert cost(one, other) < (1024 if runs > 5000 else 720)


@pytest.mark.slow
def test_the_cost_depends_on_the_difference() -> None:
    """Fifty different runs of a thousand cost as much as the ring, and all of them a few times as much."""
    rng = Random(2)
    ring = ring_of(1000, rng)
    whole = codec.encoded_size(Side(ring).table.share(0, 1 << 32))
    few, all_of_them = (Side(changed(ring, count, rng)) for count in (50, 1000))
    others = Side(ring), Side(ring)
    walk(few, others[0])
    walk(all_of_them, others[1])

    assert few.ring == others[0].ring
    assert all_of_them.ring == others[1].ring
    assert cost(few, others[0]) < 1.2 * whole
    assert cost(all_of_them, others[1]) < 3 * whole


def test_an_empty_table_is_filled_in_two_rounds() -> None:
    """A daemon with an empty table gets the whole ring in two rounds."""
    full, empty = Side(ring_of(1000, Random(3))), Side(Ring.of(()))
    (outline,) = reconcile.sync([(V4, empty.table)])
    shares = reconcile.shares(outline, full.table)
    for share in shares:
        assert isinstance(share, RingShare)
        assert empty.hear(share) == []

    assert empty.ring == full.ring
    assert len(shares) == 1


@pytest.mark.slow
def test_a_returning_daemon_gets_mostly_changes() -> None:
    """A returning daemon receives little more than the runs that have changed."""
    rng = Random(4)
    ring = ring_of(20_000, rng)
    ahead, behind = Side(changed(ring, 20, rng)), Side(ring)
    (outline,) = reconcile.sync([(V4, behind.table)])
    shares = reconcile.shares(outline, ahead.table)
    for share in shares:
        assert isinstance(share, RingShare)
        behind.hear(share)

    assert behind.ring == ahead.ring
    assert sum(len(share.runs) for share in shares if isinstance(share, RingShare)) <= 20 * 20


@pytest.mark.slow
def test_a_fine_digest_is_answered_quickly(steps: Callable[..., int]) -> None:
    """Replying to a fine-grained digest of a large ring does not scan the ring for each part."""
    table = Side(ring_of(100_000, Random(6))).table
    (outline,) = reconcile.sync([(V4, table)])
    differing, said = replace(outline, fingerprints=bytes(len(outline.fingerprints))), []
    calls = steps(lambda: said.extend(reconcile.respond(differing, table)))

    assert len(said) == len(outline.lengths) == 1024
    assert calls < 10 * 100_000


def test_an_exchange_can_follow_random_parts() -> None:
    """If all parts of a digest differ, only some are followed. Otherwise every differing part is."""
    table, rng = Side(ring_of(2000, Random(7))).table, Random(7)
    (whole,) = reconcile.begin([(V4, table)])
    (finer,) = reconcile.respond(replace(whole, fingerprints=bytes(FINGERPRINT_BYTES)), table)
    assert isinstance(finer, TableDigest)
    wrong = replace(finer, fingerprints=bytes(len(finer.fingerprints)))
    nearly = replace(
        wrong, fingerprints=finer.fingerprints[:FINGERPRINT_BYTES] + wrong.fingerprints[FINGERPRINT_BYTES:]
    )
    chosen = {tuple(reconcile.respond(wrong, table, rng)) for _ in range(10)}

    assert {reconcile.FOLLOWED_PARTS_MAX} == set(map(len, chosen))
    assert len(chosen) > 1
    assert len(reconcile.respond(wrong, table)) == reconcile.PARTS
    assert len(reconcile.respond(nearly, table, rng)) == reconcile.PARTS - 1


@given(st.integers(0, 1 << 33), st.lists(st.integers(1, 1 << 32), min_size=1, max_size=8), st.binary())
def test_invalid_digests_are_harmless(low: int, lengths: list[int], prints: bytes) -> None:
    """A digest with too many parts, or with places that the table does not have, does no harm."""
    side = Side(ring_of(40, Random(5)))
    padded = (prints + bytes(len(lengths) * 6))[: len(lengths) * 6]
    for message in reconcile.respond(TableDigest(V4, low, tuple(lengths), padded), side.table):
        assert isinstance(message, TableDigest | RingShare)
        codec.encode_message(message)
