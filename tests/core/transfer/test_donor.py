"""How an owner replies to requests, and what happens to the allocations of grants that end."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from support.members import Member, Members, header
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.effects import Durability, Persist, SendMessage, Step
from weaveipam.core.protocol.messages.transfer import (
    Grant,
    Need,
    PieceAvailability,
    PieceRequest,
    PieceSurvey,
    RefusalReason,
    SpaceRefusal,
    SpaceRequest,
)
from weaveipam.core.protocol.records import Leased, Lent, PendingGrant
from weaveipam.core.protocol.values import (
    Allocation,
    ClusterGenesis,
    Loan,
    NodeBlock,
    Order,
    Pool,
    PoolRange,
    RingId,
)
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.donor import Donor
from weaveipam.core.transfer.leave_plan import RangeBundle

ME, YOU = Peer("me", 1), Peer("you", 1)
V4 = RingId("default", Family.V4)
POOLS = (Pool("blue", "default", (PoolRange(Family.V4, Range(0, 64), 26),)),)
"""This daemon owns the first 32 addresses, and the other member owns the rest."""
HEADER = header(YOU)
REQUEST = PieceRequest(7, "blue", V4, Range(8, 16))


@pytest.fixture
def members() -> Members:
    """One other member is reachable."""
    return Members(YOU)


@pytest.fixture
def local() -> LocalState:
    """The state of a daemon that owns half of a pool."""
    made = LocalState(ME, AllocationSettings())
    made.join_cluster(ClusterGenesis(bytes(16), (ME, YOU), POOLS))
    made.readiness.serving = True
    return made


@pytest.fixture
def donor(members: Members, local: LocalState) -> Donor:
    """This daemon as a donor."""
    return Donor(members, Random(1), local)


def messages(steps: list[Step]) -> list[object]:
    """The messages among some steps."""
    return [step.message for step in steps if isinstance(step, SendMessage)]


def hold(local: LocalState, address: int) -> None:
    """Gives an address to the durable key `k`."""
    assigned = local.pools.assigned(V4, Range(address, address + 1))
    local.receive_allocation(Allocation("k", "default", (assigned,), durable=True))


def test_a_piece_is_granted_as_a_whole(donor: Donor, local: LocalState) -> None:
    """The owner grants exactly the requested range, and only once."""
    (grant,) = messages(donor.handle_piece_request(HEADER, REQUEST, 1.0))

    assert isinstance(grant, Grant)
    assert [(run.start, run.stop, run.owner) for run in grant.runs] == [(8, 16, YOU)]
    assert donor.handle_piece_request(HEADER, REQUEST, 1.0) == []
    assert sum(pool_space.owned for pool_space in local.pools.spaces.values()) == 24


@pytest.mark.parametrize("why", ["removed", "unreachable", "new identity", "not serving"])
def test_unreachable_or_removed_peers_get_nothing(
    donor: Donor, members: Members, local: LocalState, why: str
) -> None:
    """A piece is refused to members that are removed, unreachable or replaced."""
    if why == "removed":
        local.trust.update(frozenset(), (), frozenset([YOU]), 1)
    elif why == "unreachable":
        members.present.clear()
    elif why == "new identity":
        members.present["you"] = Member(Peer("you", 2))
    local.readiness.serving = why != "not serving"
    steps = donor.handle_piece_request(HEADER, REQUEST, 1.0)

    assert messages(steps) == [SpaceRefusal(7, RefusalReason.NOT_READY)]
    assert sum(pool_space.owned for pool_space in local.pools.spaces.values()) == 32


@pytest.mark.parametrize("why", ["removed", "leaving", "unknown pool", "not serving"])
def test_a_request_that_cannot_be_granted_safely_is_refused(
    donor: Donor, local: LocalState, why: str
) -> None:
    """No addresses go to a removed or leaving member, or come from an unknown pool or an unready daemon."""
    if why == "removed":
        local.trust.update(frozenset(), (), frozenset([YOU]), 1)
    elif why == "leaving":
        local.departing[YOU] = 1
    local.readiness.serving = why != "not serving"
    request = SpaceRequest(5, "red" if why == "unknown pool" else "blue", V4, (), 1, Need.FREE)

    assert [SpaceRefusal(5, RefusalReason.NOT_READY)] == messages(donor.handle_request(HEADER, request, 1.0))


def test_a_repeated_request_gets_no_second_grant(donor: Donor, local: LocalState) -> None:
    """A duplicated request for addresses transfers nothing more."""
    request = SpaceRequest(5, "blue", V4, (), 1, Need.FREE)
    donor.handle_request(HEADER, request, 1.0)

    assert [] == donor.handle_request(HEADER, request, 1.0)
    assert 1 == len(local.grants)


def test_a_daemon_that_is_not_serving_offers_no_pieces(donor: Donor, local: LocalState) -> None:
    """A daemon that cannot yet tell which of its addresses are free refuses a survey."""
    local.readiness.serving = False
    steps = donor.survey(HEADER, PieceSurvey(6, "blue", V4, (Range(0, 8),)))

    assert [SpaceRefusal(6, RefusalReason.NOT_READY)] == messages(steps)


def test_withheld_addresses_are_not_granted(donor: Donor, local: LocalState) -> None:
    """Addresses that a decision may remove are not free in surveys, and are not granted."""
    local.set_pools(POOLS, (RingRanges(V4, (Range(12, 14),)),), 1.0)
    survey = PieceSurvey(6, "blue", V4, (Range(0, 8), Range(8, 16)))

    assert messages(donor.survey(HEADER, survey)) == [PieceAvailability(6, (Range(0, 8),))]
    assert messages(donor.handle_piece_request(HEADER, REQUEST, 1.0)) == [
        SpaceRefusal(7, RefusalReason.NONE_FREE)
    ]


def test_a_block_in_which_a_reserved_address_is_in_use_is_not_given(members: Members) -> None:
    """A block is not granted if a reserved address in it is in use, even by a key at another member."""
    pool_range = replace(POOLS[0].ranges[0], reserved=(Range(9, 10), Range(17, 18)))
    pool = replace(POOLS[0], ranges=(pool_range,), per_node=(NodeBlock(Family.V4, 29),))
    made = LocalState(ME, AllocationSettings())
    made.join_cluster(ClusterGenesis(bytes(16), (ME, YOU), (pool,)))
    made.readiness.serving = True
    made.lend([Lent(Loan(V4, Range(9, 10), "k"), Peer("other", 1))], 100.0)
    mine = Donor(members, Random(1), made)
    asked = [replace(REQUEST, request=at, piece=Range(at, at + 8)) for at in (8, 16)]
    answers = [messages(mine.handle_piece_request(HEADER, request, 1.0)) for request in asked]

    assert [SpaceRefusal(8, RefusalReason.NONE_FREE)] == answers[0]
    assert isinstance(answers[1][0], Grant)


BLOCKS = replace(POOLS[0], per_node=(NodeBlock(Family.V4, 29),))
"""A pool in which each node has a block of eight addresses."""


def test_a_pool_of_blocks_grants_no_single_addresses(donor: Donor, local: LocalState) -> None:
    """A `per_node` pool refuses an ordinary request, which could take addresses out of a node's block."""
    local.set_pools((BLOCKS,), (), 1.0)
    request = SpaceRequest(5, "blue", V4, (), 1, Need.FREE)

    assert [SpaceRefusal(5, RefusalReason.NONE_FREE)] == messages(donor.handle_request(HEADER, request, 1.0))


@pytest.mark.parametrize("why", ["own block", "own pod CIDR", "in use", "withheld", "cooling"])
def test_only_a_free_block_of_no_node_is_granted(donor: Donor, local: LocalState, why: str) -> None:
    """A daemon keeps its own block, and any block with an address that is not free, but grants others."""
    pool = replace(BLOCKS, pod_cidr=why == "own pod CIDR")
    local.set_pools((pool,), (RingRanges(V4, (Range(9, 10),)),) if why == "withheld" else (), 1.0)
    if why == "own block":
        local.merge(V4, Ring.of([Run(8, 16, Token(0, 1), ME, ME)]))
    elif why == "own pod CIDR":
        local.pod_cidrs[Family.V4] = Range(8, 16)
    elif why == "in use":
        hold(local, 9)
    elif why == "cooling":
        local.start_cooldown(V4, Range(9, 10), 1.0)

    refused = messages(donor.handle_piece_request(HEADER, REQUEST, 1.0))
    (granted,) = messages(donor.handle_piece_request(HEADER, PieceRequest(8, "blue", V4, Range(16, 24)), 1.0))

    assert [SpaceRefusal(7, RefusalReason.NONE_FREE)] == refused
    assert isinstance(granted, Grant)


@pytest.mark.parametrize("user", [ME, Peer("other", 1)])
def test_a_block_in_which_an_excluded_address_is_in_use_is_not_granted(
    donor: Donor, local: LocalState, user: Peer
) -> None:
    """A block is not granted while this daemon or a third one uses an excluded address in it."""
    if user == ME:
        hold(local, 9)
    else:
        local.lend([Lent(Loan(V4, Range(9, 10), "k"), user)], 100.0)
    pool_range = replace(BLOCKS.ranges[0], excluded=(Range(9, 10),))
    local.set_pools((replace(BLOCKS, ranges=(pool_range,)),), (), 1.0)

    assert [SpaceRefusal(7, RefusalReason.NONE_FREE)] == messages(
        donor.handle_piece_request(HEADER, REQUEST, 1.0)
    )


def test_a_lent_block_of_another_owner_is_not_granted(donor: Donor, local: LocalState) -> None:
    """A daemon does not grant a block again that it has transferred, even to the member that uses it."""
    local.set_pools((BLOCKS,), (), 1.0)
    local.lend([Lent(Loan(V4, REQUEST.piece, "k"), YOU)], 100.0)
    local.merge(V4, Ring.of([Run(8, 16, Token(1, 0), YOU, YOU)]))

    assert [SpaceRefusal(7, RefusalReason.NONE_FREE)] == messages(
        donor.handle_piece_request(HEADER, REQUEST, 1.0)
    )


def test_sequential_pools_give_the_lowest_address(donor: Donor, local: LocalState) -> None:
    """A sequential pool's owner grants its lowest address, only as requested, and nothing for `DRY_RUN`."""
    local.set_pools((replace(POOLS[0], order=Order.SEQUENTIAL),), (), 1.0)
    asked = SpaceRequest(5, "blue", V4, (Range(3, 60),), 2, Need.DRY_RUN)
    assert messages(donor.handle_request(HEADER, asked, 1.0)) == [PieceAvailability(5, (Range(4, 6),))]
    assert sum(pool_space.owned for pool_space in local.pools.spaces.values()) == 32

    (grant,) = messages(donor.handle_request(HEADER, replace(asked, need=Need.FREE), 1.0))
    assert isinstance(grant, Grant)
    assert [(run.start, run.stop, run.owner) for run in grant.runs] == [(4, 6, YOU)]
    beyond = replace(asked, request=6, within=(Range(40, 60),))
    assert messages(donor.handle_request(HEADER, beyond, 1.0)) == [SpaceRefusal(6, RefusalReason.NONE_FREE)]


def test_a_deleted_pool_has_no_pieces(donor: Donor, local: LocalState) -> None:
    """Requests for pieces of a deleted pool are refused, even if the requester still knows the pool."""
    local.set_pools((), (), 1.0)
    survey = PieceSurvey(6, "blue", V4, (Range(0, 8),))

    assert messages(donor.survey(HEADER, survey)) == [PieceAvailability(6, ())]
    assert messages(donor.handle_piece_request(HEADER, REQUEST, 1.0)) == [
        SpaceRefusal(7, RefusalReason.NONE_FREE)
    ]


def test_a_returned_key_is_renamed_if_it_is_in_use(donor: Donor, local: LocalState) -> None:
    """A returned allocation gets a new key if the daemon has used the old key since."""
    hold(local, 3)
    donor.transfer(RangeBundle(YOU, ((V4, Range(0, 8)),)), 1.0)
    hold(local, 10)
    local.trust.update(frozenset(), (), frozenset([YOU]), 1)
    local.merge(V4, Ring.of([Run(0, 8, Token(1, 0), ME, ME)]))
    steps = donor.follow_decisions()

    (persist,) = (step for step in steps if isinstance(step, Persist))
    assert [("k of you", 3)] == [
        (record.allocation.key, record.allocation.addresses[0].range.start)
        for record in persist.put
        if isinstance(record, Leased)
    ]
    assert {"k": 10, "k of you": 3} == {
        allocation.key: allocation.addresses[0].range.start for allocation in local.allocations
    }


def test_a_delivered_allocation_does_not_return(donor: Donor, local: LocalState) -> None:
    """If the receiver of an acknowledged grant is removed, the donor does not revive the allocations."""
    hold(local, 3)
    donor.transfer(RangeBundle(YOU, ((V4, Range(0, 8)),)), 1.0)
    (pending,) = local.grants.records()
    local.grants.acknowledged(pending.grant, YOU)
    local.trust.update(frozenset(), (), frozenset([YOU]), 1)

    assert [Persist((), (pending.record_key,), Durability.PROCESS)] == donor.follow_decisions()
    assert [] == list(local.allocations)


def test_an_idle_name_does_not_return(donor: Donor, local: LocalState) -> None:
    """A cancelled grant does not restore an idle sticky name, because the decision gives it to an heir."""
    assigned = local.pools.assigned(V4, Range(3, 4))
    local.receive_allocation(Allocation("k", "default", (assigned,), durable=True, name="db").as_idle())
    donor.transfer(RangeBundle(YOU, ((V4, Range(0, 8)),)), 1.0)
    (pending,) = local.grants.records()
    assert pending.allocations
    local.trust.update(frozenset(), (), frozenset([YOU]), 1)

    assert [Persist((), (pending.record_key,), Durability.PROCESS)] == donor.follow_decisions()
    assert [] == list(local.allocations)


@pytest.mark.parametrize("cause", ["receiver removed", "pool deleted"])
def test_a_cancelled_grant_is_deleted_from_disk(donor: Donor, local: LocalState, cause: str) -> None:
    """A grant that a decision cancels is deleted, so that it is not sent again after a restart."""
    donor.handle_piece_request(HEADER, REQUEST, 1.0)
    (pending,) = local.grants.records()
    if cause == "receiver removed":
        local.trust.update(frozenset(), (), frozenset([YOU]), 1)
    else:
        local.set_pools((), (), 1.0)

    assert [Persist((), (pending.record_key,), Durability.PROCESS)] == donor.follow_decisions()
    assert () == local.grants.records()


def test_a_grant_shrinks_on_disk_with_its_pool(donor: Donor, local: LocalState) -> None:
    """If a pool loses a part of a pending grant, only the rest of the grant stays on disk."""
    donor.handle_piece_request(HEADER, REQUEST, 1.0)
    local.set_pools((replace(POOLS[0], ranges=(PoolRange(Family.V4, Range(12, 64), 26),)),), (), 1.0)

    (persist,) = donor.follow_decisions()

    assert isinstance(persist, Persist)
    (stored,) = persist.put
    assert isinstance(stored, PendingGrant)
    assert [Range(12, 16)] == [run.range for run in stored.runs]


def test_a_range_is_not_reported_as_in_use_because_of_one_address(donor: Donor, local: LocalState) -> None:
    """Only single addresses are refused as taken, so the requester keeps searching a larger range."""
    hold(local, 3)
    local.start_cooldown(V4, Range(4, 5), 1.0)
    request = SpaceRequest(5, "blue", V4, (Range(3, 5),), 1, Need.FREE)

    assert [SpaceRefusal(5, RefusalReason.NONE_FREE)] == messages(donor.handle_request(HEADER, request, 1.0))


def test_an_address_that_was_transferred_is_not_reported_as_in_use(donor: Donor, local: LocalState) -> None:
    """
    A transferred address is not reported as in use.

    The requester may not know its new owner yet, and then continues its search.
    """
    request = SpaceRequest(5, "blue", V4, (Range(3, 4),), 1, Need.FREE)
    local.lend([Lent(Loan(V4, Range(3, 4), "k"), YOU)], 100.0)
    assert messages(donor.handle_request(HEADER, request, 1.0)) == [SpaceRefusal(5, RefusalReason.TAKEN)]
    donor.transfer(RangeBundle(YOU, ((V4, Range(3, 4)),)), 1.0)

    assert messages(donor.handle_request(HEADER, request, 1.0)) == [SpaceRefusal(5, RefusalReason.NONE_FREE)]
