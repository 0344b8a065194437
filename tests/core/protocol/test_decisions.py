"""The configuration of a cluster after decisions."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Run, Token
from weaveipam.core.protocol.decisions import (
    ELECTORS_MAX,
    REMOVED_MAX,
    Ballot,
    ClusterConfig,
    Command,
    Removal,
    first_config,
)
from weaveipam.core.protocol.values import ClusterGenesis, Pool, PoolRange, RingId, RingRuns

A, B, C = (Peer(name, 1) for name in "abc")


def command(*removed: Peer, put: tuple[Pool, ...] = (), drop: tuple[str, ...] = ()) -> Command:
    """A decision after which A is the elector."""
    return Command(removed, (), (A,), put, drop)


def test_the_order_of_ballots() -> None:
    """Ballots are ordered by the number of fenced members, then by round, then by proposer."""
    assert Ballot(1, 9, C) < Ballot(2, 1, A) < Ballot(2, 2, A) < Ballot(2, 2, B)


def test_the_first_seeds_are_the_first_electors() -> None:
    """The first seeds, up to the limit, are the first electors."""
    seeds = tuple(Peer(f"n{number}", 1) for number in range(ELECTORS_MAX + 2))
    config = first_config(ClusterGenesis(bytes(16), seeds, (Pool("p", "default", ()),)))

    assert ClusterConfig(0, seeds[:ELECTORS_MAX], (Pool("p", "default", ()),)) == config


def test_a_decision_changes_the_configuration() -> None:
    """After a decision, the configuration has the next number, the new electors and the removed members."""
    config = ClusterConfig(4, (A, B), (), (Removal(2, C),)).after(command(B))

    assert ClusterConfig(5, (A,), (), (Removal(2, C), Removal(5, B))) == config


def test_pools_are_replaced_by_name() -> None:
    """A command replaces and deletes pools by name, and the pools stay sorted."""
    p, q, r = (Pool(name, "default", ()) for name in "pqr")
    other = Pool("q", "blue", ())
    config = ClusterConfig(0, (A,), (q, r)).after(command(put=(other, p), drop=("r",)))

    assert (p, other) == config.pools


@pytest.mark.slow
def test_the_list_of_removals_is_limited() -> None:
    """The list of removals is limited, and the oldest are dropped."""
    config = ClusterConfig(0, (A,), ())
    for number in range(REMOVED_MAX + 1):
        config = config.after(command(Peer("x", number)))

    assert REMOVED_MAX == len(config.removed)
    assert Removal(2, Peer("x", 1)) == config.removed[0]


def test_networks_are_created_and_deleted() -> None:
    """
    Networks can be created and deleted.

    The networks of the first pools exist from the start, and the default network always exists.
    """
    config = first_config(ClusterGenesis(bytes(16), (A,), (Pool("p", "default", ()), Pool("r", "red", ()))))
    assert (("red",), ("default", "red")) == (config.networks, config.all_networks)
    after = config.after(Command((), (), (A,), open=("blue",), close=("red",)))
    assert ("blue",) == after.networks


# Decisions of a majority

POOL = Pool("p", "default", (PoolRange(Family.V4, Range(0, 16), 28),))
EMPTY_COMMAND = Command((), (), (A,), by_majority=True)


def stated(*runs: tuple[int, int, int, Peer]) -> tuple[RingRuns, ...]:
    """Statements of decisions, each with its start, stop, number and owner."""
    found = tuple(Run(start, stop, Token(number, 0), owner, owner) for start, stop, number, owner in runs)
    return (RingRuns(RingId("default", Family.V4), found),)


def test_a_member_is_closed_until_it_is_removed() -> None:
    """A member is closed until it is removed, and is a former member in both states."""
    closed = ClusterConfig(1, (A,), ()).after(replace(EMPTY_COMMAND, closes=(B, C))).after(EMPTY_COMMAND)
    assert [(B, C), set(), {B, C}] == [closed.closed, closed.removed_peers, closed.former_peers]
    removed = closed.after(replace(EMPTY_COMMAND, removes=(B,)))

    assert [(C,), {B}, {B, C}] == [removed.closed, removed.removed_peers, removed.former_peers]


def test_the_configuration_keeps_the_newest_owners_within_its_pools() -> None:
    """The configuration keeps the newest owners within its pools, for members that missed the decisions."""
    config = ClusterConfig(1, (A,), (POOL,)).after(replace(EMPTY_COMMAND, statements=stated((0, 16, 2, A))))
    config = config.after(replace(EMPTY_COMMAND, statements=stated((4, 12, 3, B))))
    assert stated((0, 4, 2, A), (4, 12, 3, B), (12, 16, 2, A)) == config.statements

    half = replace(POOL, ranges=(PoolRange(Family.V4, Range(0, 8), 28),))
    assert stated((0, 4, 2, A), (4, 8, 3, B)) == config.after(replace(EMPTY_COMMAND, put=(half,))).statements
    assert () == config.after(replace(EMPTY_COMMAND, drop=("p",))).statements


def test_owners_that_all_members_know_are_dropped() -> None:
    """
    Owners that all members know are dropped from the configuration.

    Those of the decision itself stay, because a member may miss the decision after its promise.
    """
    config = ClusterConfig(1, (A,), (POOL,), by_majority=True, statements=stated((0, 8, 1, A)))
    new = stated((8, 16, 2, B))

    assert new == config.after(replace(EMPTY_COMMAND, statements=new, all_promised=True)).statements
    assert ClusterConfig(2, (A,), (POOL,)) == config.after(Command((), new, (A,)))


def test_survivors_skip_numbers() -> None:
    """Survivors skip decision numbers, and their removals have the number of their decision."""
    config = ClusterConfig(4, (A, B), ()).after(replace(EMPTY_COMMAND, removes=(B,), skips=100))

    assert (105, (Removal(105, B),)) == (config.number, config.removed)


def test_a_full_list_may_lack_removals_before_its_first_one() -> None:
    """A full list of removals may have dropped earlier ones, including that of a member that is behind."""
    removed = tuple(Removal(10 + number, Peer("x", number)) for number in range(REMOVED_MAX))

    assert ClusterConfig(20_000, (A,), (), removed).has_forgotten_since(8)
    assert not ClusterConfig(20_000, (A,), (), removed).has_forgotten_since(10)
    assert not ClusterConfig(20_000, (A,), (), removed[1:]).has_forgotten_since(0)
