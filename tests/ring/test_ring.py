"""Rings and their changes, compared with a table that has an entry for each address."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable
from typing import TypeAlias

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range, union
from ring.changes import coalesce, divide, grant, may_move_name, take_over
from ring.invariants import violations
from ring.merge import TokenConflict, merge
from ring.ring import EMPTY, Peer, Ring, Run, Token

SPACE = 24
WHOLE = Range(0, SPACE)
PEERS = tuple(Peer(name, 1) for name in "abc")
A, B, C = PEERS

Said: TypeAlias = tuple[Token, Peer, Peer]
Double: TypeAlias = dict[int, Said]

saids = st.tuples(
    st.builds(Token, st.integers(0, 2), st.integers(0, 2)), st.sampled_from(PEERS), st.sampled_from(PEERS)
)
doubles = st.dictionaries(st.integers(0, SPACE - 1), saids, max_size=SPACE)
totals = st.lists(saids, min_size=SPACE, max_size=SPACE).map(lambda entries: dict(enumerate(entries)))
ranges = st.tuples(st.integers(0, SPACE - 1), st.integers(1, SPACE)).map(
    lambda pair: Range(pair[0], min(pair[0] + pair[1], SPACE))
)
tiny = st.sampled_from((1, 2, 3, 256))
"""Chunk sizes, so that the edges of chunks are everywhere."""


def double_of(runs: Iterable[Run]) -> Double:
    """The table of some runs."""
    return {at: (run.token, run.owner, run.author) for run in runs for at in range(run.start, run.stop)}


def ring_of(double: Double, chunk_runs_max: int = 256) -> Ring:
    """The ring of a table."""
    runs = (Run(address, address + 1, *entry) for address, entry in double.items())
    return Ring.of(runs, chunk_runs_max=chunk_runs_max)


def joined(one: Double, other: Double) -> Double:
    """The merge of two tables."""
    both = {**one, **other}
    return {at: max(one.get(at, both[at]), other.get(at, both[at])) for at in both}


@given(doubles, tiny)
def test_a_ring_contains_its_runs(double: Double, size: int) -> None:
    """Each address has its statement, and runs are as long as possible."""
    ring = ring_of(double, size)

    assert double == double_of(ring)
    assert violations(ring) == []
    for address in range(-1, SPACE + 1):
        run = ring.at(address)
        assert double.get(address) == (run and (run.token, run.owner, run.author))


@given(doubles, ranges, tiny)
def test_within_is_clipped(double: Double, addresses: Range, size: int) -> None:
    """`within` returns only the addresses of the given range."""
    runs = list(ring_of(double, size).within(addresses))

    assert {at: entry for at, entry in double.items() if at in addresses} == double_of(runs)


@given(doubles, st.sampled_from(PEERS), tiny)
def test_owned_by_finds_all_and_only_those(double: Double, peer: Peer, size: int) -> None:
    """`owned_by` returns exactly the runs of one owner."""
    ring = ring_of(double, size)

    assert [run for run in ring if run.owner == peer] == list(ring.owned_by(peer))


@pytest.mark.slow
@given(doubles, doubles, tiny)
def test_merge_takes_the_greater_at_each_address(one: Double, other: Double, size: int) -> None:
    """A merge takes the greater statement at each address, and makes runs as long as possible."""
    merged = merge(ring_of(one, size), ring_of(other))

    assert joined(one, other) == double_of(merged.ring)
    assert violations(merged.ring) == []


@pytest.mark.slow
@given(doubles, doubles, doubles, tiny)
def test_merge_is_a_join(one: Double, two: Double, three: Double, size: int) -> None:
    """Merging is commutative, associative and idempotent."""
    a, b, c = ring_of(one, size), ring_of(two), ring_of(three, size)

    assert merge(a, b).ring == merge(b, a).ring
    assert merge(merge(a, b).ring, c).ring == merge(a, merge(b, c).ring).ring
    assert merge(a, a).ring is a
    assert hash(merge(a, b).ring) == hash(merge(b, a).ring)


@pytest.mark.slow
@given(st.lists(doubles, max_size=5), st.randoms(use_true_random=False), tiny)
def test_any_order_of_any_repeats_converges(parts: list[Double], rng: object, size: int) -> None:
    """Rings converge in any order of repeated merges, and no statement gets older on the way."""
    shuffled = [*parts, *parts[:2]]
    rng.shuffle(shuffled)  # type: ignore[attr-defined]  # hypothesis gives a Random
    straight, other = ring_of({}, size), EMPTY
    for part in parts:
        straight = merge(straight, ring_of(part)).ring
    for part in shuffled:
        before = double_of(other)
        other = merge(other, ring_of(part)).ring
        after = double_of(other)
        assert all(after[address] >= entry for address, entry in before.items())

    assert straight == other


@pytest.mark.slow
@given(doubles, doubles, tiny)
def test_what_won_is_enough(one: Double, other: Double, size: int) -> None:
    """Merging only the runs that won gives the same ring."""
    mine, theirs = ring_of(one, size), ring_of(other, size)
    beyond = merge(theirs, mine).won

    assert merge(theirs, mine).ring == merge(theirs, Ring.of(beyond)).ring
    assert {at: entry for at, entry in one.items() if at not in other or entry > other[at]} == double_of(
        beyond
    )


@pytest.mark.slow
@given(doubles, doubles, tiny)
def test_merge_reports_exactly_the_runs_that_changed(one: Double, other: Double, size: int) -> None:
    """The old runs without `removed` and with `added` are the new runs."""
    mine = ring_of(one, size)
    merged = merge(mine, ring_of(other))

    assert set(mine) - set(merged.ring) == set(merged.removed)
    assert set(merged.ring) - set(mine) == set(merged.added)
    assert (len(merged.removed), len(merged.added)) == (len(set(merged.removed)), len(set(merged.added)))


@pytest.mark.slow
@given(doubles, doubles)
def test_conflicts_are_one_token_with_two_owners(one: Double, other: Double) -> None:
    """A conflict is reported, with both statements, exactly where one token has two owners."""
    conflicts = merge(ring_of(one), ring_of(other)).conflicts
    named = {at for conflict in conflicts for at in range(conflict.mine.start, conflict.mine.stop)}

    assert {
        at for at in one.keys() & other.keys() if one[at][0] == other[at][0] and one[at][1] != other[at][1]
    } == named
    assert all(
        (conflict.mine[:3], conflict.mine.owner) != (conflict.theirs[:3], conflict.theirs.owner)
        for conflict in conflicts
    )


def test_only_equal_tokens_with_different_owners_conflict() -> None:
    """A merge reports one token with two owners, but neither a newer token nor a different author."""
    mine = Run(0, 4, Token(0, 1), A, A)
    rival, newer, restated = mine._replace(owner=B), Run(0, 4, Token(0, 2), B, A), mine._replace(author=B)

    assert [(TokenConflict(mine, rival),), (), ()] == [
        merge(Ring.of([mine]), Ring.of([theirs])).conflicts for theirs in (rival, newer, restated)
    ]


def test_a_merge_fills_gaps_and_reports_each_changed_run() -> None:
    """A merge of more runs than a chunk holds fills the gaps, and lists the runs to write and to delete."""
    kept, split = Run(0, 2, Token(0, 0), A, A), Run(4, 10, Token(0, 0), B, B)
    theirs = [Run(2, 6, Token(0, 1), C, B), Run(7, 8, Token(0, 1), A, B), Run(9, 12, Token(0, 1), C, B)]
    added = sorted([*theirs, split.clipped(6, 7), split.clipped(8, 9)])

    merged = merge(Ring.of([kept, split], chunk_runs_max=1), Ring.of(theirs))

    assert [kept, *added] == list(merged.ring)
    assert ([split], added) == (list(merged.removed), sorted(merged.added))


def test_rings_with_different_runs_are_unequal() -> None:
    """A ring differs from one with an additional run, and from one with another owner."""
    first, second = Run(0, 4, Token(0, 0), A, A), Run(4, 8, Token(0, 0), B, B)

    assert Ring.of([first]) != Ring.of([first, second])
    assert Ring.of([first]) != Ring.of([first._replace(owner=B)])


@pytest.mark.slow
@given(totals, ranges, st.sampled_from(PEERS), tiny)
def test_grant_moves_exactly_the_range(total: Double, addresses: Range, receiver: Peer, size: int) -> None:
    """A grant moves exactly its range, and all other addresses stay the same."""
    mine = {
        at: (token, A, author) if at in addresses else (token, owner, author)
        for at, (token, owner, author) in total.items()
    }
    ring = ring_of(mine, size)
    merged = merge(ring, grant(ring, addresses, A, receiver))
    after = double_of(merged.ring)

    assert all(
        after[at][1:] == (receiver, A) and after[at][0] > mine[at][0]
        for at in range(addresses.start, addresses.stop)
    )
    assert all(after[at][0][0] == mine[at][0][0] for at in mine), "a grant raises no generation"
    assert {at: entry for at, entry in mine.items() if at not in addresses} == {
        at: entry for at, entry in after.items() if at not in addresses
    }
    assert merged.conflicts == ()


@pytest.mark.parametrize("moves_name", [False, True])
def test_the_token_of_a_grant_shows_whether_it_moves_a_name(*, moves_name: bool) -> None:
    """A receiver that learns of a grant by gossip can tell that a name's addresses are not free."""
    ring = Ring.of([Run(0, 4, Token(0, 3), A, A)])

    (run,) = grant(ring, Range(0, 1), A, B, moves_name=moves_name)

    assert moves_name == may_move_name(run)


def test_only_owned_addresses_can_be_granted() -> None:
    """Granting addresses that the donor does not own is a programming error."""
    ring = Ring.of([Run(0, 4, Token(0, 0), A, A), Run(4, 8, Token(0, 0), B, B)])

    for addresses in (Range(2, 6), Range(7, 9), Range(20, 21)):
        with pytest.raises(AssertionError):
            grant(ring, addresses, A, C)


@pytest.mark.slow
@given(totals, ranges, tiny)
def test_coalesce_joins_all_it_may_and_ends(total: Double, addresses: Range, size: int) -> None:
    """Coalescing joins all that it may without changing an owner, and a second call does nothing."""
    ring = ring_of(total, size)
    merged = merge(ring, coalesce(ring, A, addresses)).ring
    runs = list(merged.within(addresses))

    assert {at: entry[1] for at, entry in total.items()} == {
        at: entry[1] for at, entry in double_of(merged).items()
    }
    for before, after in itertools.pairwise(runs):
        assert not (before.owner == after.owner == A and before.stop == after.start)
    assert len(coalesce(merged, A, addresses)) == 0


def test_coalesce_joins_only_adjacent_runs_of_the_owner() -> None:
    """Coalescing claims neither a gap nor another member's run, and leaves single runs unchanged."""
    owners = {0: A, 1: A, 3: A, 4: A, 5: B, 6: A}
    ring = Ring.of(Run(at, at + 1, Token(0, at), owner, owner) for at, owner in owners.items())

    assert [Run(0, 2, Token(0, 2), A, A), Run(3, 5, Token(0, 5), A, A)] == list(coalesce(ring, A, WHOLE))


def test_take_over_of_nothing_needs_no_receiver() -> None:
    """Members that own nothing can be removed even if no member could receive addresses."""
    assert EMPTY == take_over(Ring.of([Run(0, 4, Token(0, 0), A, A)]), [B], [], 1)


def test_take_over_needs_a_higher_generation() -> None:
    """A takeover in the generation of the taken addresses is an error, because it would lose the merge."""
    ring = Ring.of([Run(0, 4, Token(1, 5), A, A)])

    with pytest.raises(AssertionError, match="later generation"):
        take_over(ring, [A], [B], 1)


@pytest.mark.slow
@given(totals, st.sets(st.sampled_from(PEERS), max_size=2), tiny)
def test_take_over_moves_everything_of_removed_members(total: Double, removed: set[Peer], size: int) -> None:
    """A takeover moves all addresses of removed members, and other members keep theirs."""
    ring = ring_of(total, size)
    receivers = [peer for peer in PEERS if peer not in removed]
    delta = take_over(ring, removed, receivers, 3)
    after = double_of(merge(ring, delta).ring)

    for address, (token, owner, _) in total.items():
        if owner in removed:
            assert after[address][0] == Token(3, 0)
            assert after[address][1] in receivers
        else:
            assert (token, owner) == after[address][:2]


def test_take_over_leaves_few_runs_of_one_removed_member() -> None:
    """A small range goes to the owner of a neighbouring one, undivided."""
    peers = [Peer(f"n{number:03}", 1) for number in range(100)]
    ring = Ring.of(Run(8 * at, 8 * at + 8, Token(0, 0), peer, peer) for at, peer in enumerate(peers))
    delta = take_over(ring, peers[50:51], peers[:50] + peers[51:], 1)

    (run,) = delta
    assert (400, 408) == (run.start, run.stop)
    assert run.owner in (peers[49], peers[51])


@pytest.mark.parametrize(("gone", "heir"), [((2,), 3), ((5,), 4), ((0, 1), 2), ((4, 5), 6)])
def test_take_over_prefers_the_longest_common_prefix(gone: tuple[int, ...], heir: int) -> None:
    """A range goes to the neighbour with which it can form a larger CIDR, even if that one owns more."""
    peers = [Peer(f"n{number}", 1) for number in range(8)]
    shares = [Run(8 * at, 8 * at + 8, Token(0, 0), peer, peer) for at, peer in enumerate(peers)]
    ring = Ring.of([*shares, Run(64, 256, Token(0, 0), peers[heir], peers[heir])])
    removed = [peers[at] for at in gone]

    (run,) = take_over(ring, removed, [peer for peer in peers if peer not in removed], 1)
    assert run.owner == peers[heir]


def test_take_over_shares_what_most_owned() -> None:
    """If most members are removed, no other member ends up with more than twice the average."""
    peers = [Peer(f"n{number:03}", 1) for number in range(100)]
    ring = Ring.of(Run(8 * at, 8 * at + 8, Token(0, 0), peer, peer) for at, peer in enumerate(peers))
    receivers = peers[::10]
    after = merge(ring, take_over(ring, set(peers).difference(receivers), receivers, 1)).ring
    sizes = {
        receiver: sum(run.stop - run.start for run in after if run.owner == receiver)
        for receiver in receivers
    }

    assert 800 == sum(sizes.values())
    assert max(sizes.values()) <= 160


@given(
    st.sampled_from([1, 2, 3, 7, 8, 100, 256, 1000, 1 << 32, 1 << 128]),
    st.integers(0, 9),
    st.integers(1, 7),
)
def test_divide_covers_once_and_fairly(size: int, start: int, count: int) -> None:
    """Shares are in the order of the seeds, and nearly equal."""
    addresses = Range(start, start + size)
    seeds = [Peer(f"n{index}", 1) for index in range(count)]
    runs = divide(addresses, seeds)
    shares = [run.stop - run.start for run in runs]

    assert violations(Ring.of(runs), [addresses]) == []
    assert sorted(run.owner for run in runs) == [run.owner for run in runs]
    if size >= 16 * count:
        assert max(shares) - min(shares) <= size / count / 8 + 1


def test_divide_cuts_at_round_addresses() -> None:
    """Shares meet at multiples of a power of two, wherever the range begins."""
    runs = divide(Range(10, 251), PEERS)

    assert [(10, 88), (88, 168), (168, 251)] == [(run.start, run.stop) for run in runs]


@pytest.mark.parametrize("bits", [0, 1, 32, 128])
def test_boundaries_of_a_range(bits: int) -> None:
    """The first and the last address of any range can be granted."""
    stop = 1 << bits
    ring = Ring.of([Run(0, stop, Token(0, 0), A, A)])
    for at in {0, stop - 1}:
        ring = merge(ring, grant(ring, Range(at, at + 1), A, B)).ring

    assert (B, B, None) == (ring.at(0).owner, ring.at(stop - 1).owner, ring.at(stop))  # type: ignore[union-attr]
    assert violations(ring, [Range(0, stop)]) == []
    assert Family.V6.size == 1 << 128


@pytest.mark.parametrize("runs", [[(0, 4), (3, 5)], [(0, 0)], [(5, 2)]])
def test_invalid_runs_are_refused(runs: list[tuple[int, int]]) -> None:
    """Overlapping, empty or reversed runs are refused."""
    with pytest.raises(ValueError, match="run"):
        Ring.of(Run(start, stop, Token(0, 0), A, A) for start, stop in runs)


def test_an_empty_run_is_inconsistent() -> None:
    """The check that the decoder applies to each run rejects empty and reversed runs."""
    assert [True, False, False] == [Run(4, stop, Token(0, 0), A, A).is_consistent() for stop in (5, 4, 3)]


def test_violations_names_each_kind() -> None:
    """`violations` returns a message for each violated invariant."""
    run = Run(0, 4, Token(0, 0), A, A)

    assert "overlap" in violations([run, run._replace(start=3, stop=6)])[0]
    assert "should be joined" in violations([run, run._replace(start=4, stop=6)])[0]
    assert "negative" in violations([run._replace(token=Token(0, -1))])[0]
    assert "empty" in violations([run._replace(stop=0)])[0]
    assert ["4 to 8 has no owner"] == violations([run], [Range(0, 8)])
    assert ["2 to 4 is outside every pool"] == violations([run], [Range(0, 2)])


def test_merging_a_small_change_shares_the_rest() -> None:
    """After a small merge, nearly all chunks of a large ring are still the same objects."""
    ring = Ring.of(Run(i, i + 1, Token(0, i % 2), A, A) for i in range(10_000))
    after = merge(ring, grant(ring, Range(5000, 5003), A, B)).ring
    same = {id(chunk) for chunk in ring.chunks} & {id(chunk) for chunk in after.chunks}

    assert len(ring.chunks) - 2 <= len(same)


def test_shrinking_rings_do_not_keep_tiny_chunks() -> None:
    """If runs are joined, small chunks are joined too."""
    ring = Ring.of((Run(i, i + 1, Token(0, i % 2), A, A) for i in range(4_000)), chunk_runs_max=64)
    for start in range(0, 4_000, 100):
        ring = merge(ring, coalesce(ring, A, Range(start, start + 100))).ring

    assert len(ring) <= 40
    assert len(ring.chunks) <= 4


@pytest.mark.slow
@given(doubles, doubles)
def test_laying_many_runs_at_once_is_laying_one_after_the_other(double: Double, other: Double) -> None:
    """Overlaying many runs together gives the same ring and changes as overlaying them one by one."""
    won = merge(ring_of(double), ring_of(other)).won
    at_once = ring_of(double, 1).overlaid(won)
    in_turn = ring_of(double).overlaid(won)

    assert at_once.ring == in_turn.ring
    assert (set(at_once.removed), set(at_once.added)) == (set(in_turn.removed), set(in_turn.added))


def test_learning_a_large_ring_costs_little_more_than_making_it(steps: Callable[..., int]) -> None:
    """Many runs are not merged one by one, which takes 14 times as many calls."""
    runs = [Run(at, at + 1, Token(0, at % 2), A, A) for at in range(10_000)]
    before = Ring.of([Run(0, 10_000, Token(0, 0), B, B)])

    assert before.overlaid(runs).ring == Ring.of(runs)
    assert steps(lambda: before.overlaid(runs)) < 4 * steps(lambda: Ring.of(runs))


def weight(run: Run) -> int:
    """A different number for each run here."""
    return (1 << 63) + run.start * 1000 + run.stop


@pytest.mark.slow
@given(doubles, tiny, ranges, st.integers(0, SPACE))
def test_runs_are_counted_and_weighed_by_where_they_start(
    double: Double, size: int, addresses: Range, address: int
) -> None:
    """Counts, look-ups by rank and sums agree with the list of all runs."""
    ring = ring_of(double, size)
    runs = list(ring)
    inside = [run for run in runs if addresses.start <= run.start < addresses.stop]

    assert list(ring.starting(addresses)) == inside
    assert ring.rank(address) == sum(run.start < address for run in runs)
    assert [ring.nth(rank) for rank in range(len(ring))] == runs
    assert [ring.total(addresses, weight)] * 2 == [sum(map(weight, inside)) % 2**64 for _ in range(2)]
    assert ring.total(addresses, lambda _: 1) == len(inside)


def test_there_is_no_run_beyond_the_last() -> None:
    """Asking for a rank beyond the last run is an error."""
    with pytest.raises(IndexError):
        EMPTY.nth(0)


@pytest.mark.slow
@given(doubles, st.lists(ranges), tiny)
def test_without_leaves_gaps_and_all_else(double: Double, gaps: list[Range], size: int) -> None:
    """`without` leaves gaps and keeps the rest, and reports exactly the runs that were removed and added."""
    before = ring_of(double, size)
    after, removed, added = before.without(union(gaps))

    assert ring_of({at: said for at, said in double.items() if not any(at in gap for gap in gaps)}) == after
    assert (set(before) - set(after), set(after) - set(before)) == (set(removed), set(added))
    assert len(after) == len(list(after))
