"""The acceptor's state, its disk and the rings change together."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

import pytest

from ring.address import Family, Range, union
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.decisions.acceptor import HEARD_MAX, Acceptor
from weaveipam.core.protocol.decisions import Absence, Ballot, Command, NameRecord, RingRanges
from weaveipam.core.protocol.effects import Durability, Persist, Publish, Report, Step
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.voting import Accept, Prepare
from weaveipam.core.protocol.records import ConfigRecord, Owned, Record, RecordKey, StoredName
from weaveipam.core.protocol.values import NAMES, ClusterGenesis, Pool, PoolRange, RingId, RingRuns
from weaveipam.core.state.audit import audit
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.settings import AllocationSettings

ME, OTHER, DEAD = Peer("me", 1), Peer("other", 1), Peer("dead", 1)
RING = RingId("default", Family.V4)
POOL = Pool("p", "default", (PoolRange(Family.V4, Range(0, 30), 27),))
BIRTH = ClusterGenesis(bytes(16), (DEAD, ME, OTHER), (POOL,))
SETTINGS = AllocationSettings(recently_heard_s=5.0)
BALLOT = Ballot(1, 1, OTHER)


class Member:
    """An acceptor with the state of its daemon, and a disk."""

    def __init__(self, disk: dict[RecordKey, Record] | None = None) -> None:
        self.disk = {} if disk is None else disk
        self.local = LocalState(ME, SETTINGS)
        records = tuple(self.disk.values())
        self.perform(self.local.restore(BIRTH, BIRTH.pools, records, 0.0))
        self.acceptor = Acceptor(ME, SETTINGS, self.local)
        self.acceptor.restore(BIRTH, records)

    def perform(self, steps: Iterable[Step]) -> None:
        """Persists the writes in the steps, and the cooldowns, as a node does."""
        for step in (*steps, *self.local.take_pending_writes()):
            if isinstance(step, Persist):
                for key in step.delete:
                    self.disk.pop(key, None)
                self.disk.update((record.record_key, record) for record in step.put)

    def accept(self, now: float = 0.0, put: tuple[Pool, ...] = ()) -> None:
        """Promises and accepts a proposal with new pools, in which this member inherits the addresses."""
        (dead,) = [run for run in self.local.rings[RING] if run.owner == DEAD]
        said = RingRuns(RING, (Run(dead.start, dead.stop, Token(1, 0), ME, ME),))
        promised, _ = self.acceptor.state.promise(Prepare(1, BALLOT, (DEAD,), 1, (), 0), ())
        self.perform(self.acceptor.save(promised, now))
        command = Command((DEAD,), (said,), (ME,), put)
        accepted, declined = self.acceptor.state.accept(Accept(1, BALLOT, command, ()))
        assert declined is None
        self.perform(self.acceptor.save(accepted, now))

    def complete(self, now: float = 0.0) -> list[Step]:
        """Complete the decision, and return the steps."""
        steps = self.acceptor.complete(now)
        self.perform(steps)
        return steps


def test_statements_of_fenced_members_are_ignored() -> None:
    """After a promise, statements by fenced members are ignored, also after a restart."""
    it = Member()
    it.accept()
    (mine, *_) = it.local.rings[RING]
    said = Ownership(RING, (Run(mine.start, mine.stop, Token(0, 9), OTHER, DEAD),))

    for member in (it, Member(it.disk)):
        assert member.acceptor.state.fenced == {DEAD}
        assert member.local.trust.is_excluded(DEAD)
        theirs = member.local.trusted(said)
        assert theirs is not None
        assert 0 == len(theirs)


def test_a_promise_withholds_addresses_from_allocation() -> None:
    """The addresses that a member promises to withhold leave its free space immediately."""
    it = Member()
    (pool_space,) = it.local.pools.spaces.values()
    assert 10 == pool_space.space.free_count
    vacates = (RingRanges(RING, (Range(10, 14),)),)

    promised, _ = it.acceptor.state.promise(replace(Prepare(1, BALLOT, (), 1, (), 0), vacates=vacates), ())
    it.perform(it.acceptor.save(promised, 0.0))

    assert [Range(14, 20)] == list(pool_space.space.free_ranges())


def test_an_accepted_proposal_has_no_effect_yet() -> None:
    """The vote is on disk, and the rings are unchanged until the decision is complete."""
    it = Member()
    before = it.local.rings[RING]
    it.accept()

    for member in (it, Member(it.disk)):
        assert member.acceptor.state.vote is not None
        assert before == member.local.rings[RING]


def test_a_decision_and_its_effects_are_one_write() -> None:
    """The decision and the runs are written together, on stable storage."""
    it = Member()
    it.accept()
    steps = it.complete()
    first = steps[0]

    assert isinstance(first, Persist)
    assert Durability.HOST is first.durability
    assert {ConfigRecord, Owned} <= {type(record) for record in first.put}
    assert not any(isinstance(step, Publish) for step in steps), "each member that would trust it has it"


def test_addresses_of_removed_members_cool_down() -> None:
    """A removed member's addresses go through a cooldown, because neighbours may have cached them."""
    it = Member()
    before = sum(pool_space.space.free_count for pool_space in it.local.pools.spaces.values())
    it.accept()
    it.complete(7.0)

    assert before == sum(pool_space.space.free_count for pool_space in it.local.pools.spaces.values())
    assert 7.0 + SETTINGS.cooldown_s == it.local.cooldown_ends_at
    again = Member(it.disk)
    assert before == sum(pool_space.space.free_count for pool_space in again.local.pools.spaces.values())


def test_addresses_outside_of_pools_have_no_owner() -> None:
    """A decision can remove a member, and also delete a pool with addresses of that member."""
    it = Member()
    (dead,) = [run for run in it.local.rings[RING] if run.owner == DEAD]
    kept = Range(dead.start + 1, 30)
    it.accept(put=(replace(POOL, ranges=(PoolRange(Family.V4, kept, 27),)),))
    it.complete()

    assert (kept,) == it.local.pools.whole(RING)
    on_disk = [record.run for record in it.disk.values() if isinstance(record, Owned)]
    for known in (it.local.rings[RING], on_disk):
        assert (kept,) == union(Range(run.start, run.stop) for run in known)
    assert [] == audit(it.local)


def test_a_decision_is_reported_once_it_is_complete() -> None:
    """The report names the removed members. From then on they are removed, and not only fenced."""
    it = Member()
    it.accept()
    assert not it.local.trust.is_removed(DEAD)
    steps = it.complete()

    (report,) = [step for step in steps if isinstance(step, Report)]
    assert ("decided", (("number", 1), ("removed", "dead"))) == (report.event, report.fields)
    for member in (it, Member(it.disk)):
        assert 1 == member.acceptor.state.config.number
        assert member.local.trust.is_removed(DEAD)


def test_statements_of_later_decisions_are_ignored() -> None:
    """A member ignores the statements of a later decision until it knows that decision."""
    it = Member()
    (first, *_) = it.local.rings[RING]
    later = Ownership(RING, (Run(first.start, first.stop, Token(1, 0), OTHER, OTHER),))
    theirs = it.local.trusted(later)
    assert theirs is not None
    assert 0 == len(theirs)

    it.accept()
    it.complete()
    theirs = it.local.trusted(later)
    assert theirs is not None
    assert 1 == len(theirs)


@pytest.mark.parametrize("proposer", [ME, OTHER])
def test_only_its_own_ballot_shows_that_a_member_is_up_to_date(proposer: Peer) -> None:
    """A member records the ballots and decisions that it has led, and no others, which may be outdated."""
    it, ballot = Member(), Ballot(0, 7, proposer)
    request = Accept(1, ballot, Command((), (), (ME,)), ())
    promised, _ = it.acceptor.state.promise(Prepare(1, ballot, (), 1, (), 0), ())
    accepted, _ = promised.accept(request)
    it.perform(it.acceptor.save_vote(accepted, request, 0.0))
    it.complete()

    expected = ((1, 7), it.acceptor.state.config) if proposer == ME else ((0, 0), None)
    assert expected == (it.acceptor.led_ballot, it.acceptor.proposed)


def test_a_member_is_settled_only_while_every_address_has_a_remaining_owner() -> None:
    """An address without an owner, or with a removed one, makes the next ballot search for it."""
    unowned, overlooked = Member(), Member()
    unowned.accept(put=(replace(POOL, ranges=(PoolRange(Family.V4, Range(0, 32), 27),)),))
    unowned.complete()
    overlooked.accept()
    overlooked.complete()
    assert overlooked.acceptor.is_settled
    overlooked.local.merge(RING, Ring.of([Run(20, 22, Token(0, 1), DEAD, OTHER)]))

    assert not unowned.acceptor.is_settled
    assert not overlooked.acceptor.is_settled


def test_a_member_that_is_marked_as_absent_receives_nothing() -> None:
    """A decision that marks a member as absent stops transfers to it, also after a restart."""
    it = Member()
    config = replace(it.acceptor.state.config, number=1, by_majority=True, absent=(Absence(OTHER, 1),))
    it.perform(it.acceptor.adopt(config, 0.0))

    for member in (it, Member(it.disk)):
        assert [True, False] == [member.local.trust.may_receive(peer) for peer in (DEAD, OTHER)]


def stored_addresses(member: Member) -> list[int]:
    """Returns the sorted addresses of the name records on a member's disk."""
    records = (record for record in member.disk.values() if isinstance(record, StoredName))
    return sorted(record.name.address.start for record in records)


def elector_with_records(*addresses: int) -> Member:
    """Returns an elector that stores a name record for each address."""
    it = Member()
    it.perform(it.acceptor.save(it.acceptor.state.as_founded(), 0.0))
    records = [NameRecord(RING, Range(at, at + 1), Token(0, 0)) for at in addresses]
    it.perform(it.local.names.store(records, 2))
    assert list(addresses) == stored_addresses(it)
    return it


def test_a_decision_deletes_the_records_of_addresses_that_it_reassigns() -> None:
    """An elector forgets a record that a decision did not preserve, so that no later decision revives it."""
    it = elector_with_records(3, 25)
    taken = RingRuns(RING, (Run(0, 10, Token(2, 0), OTHER, OTHER),))

    it.perform(it.acceptor.adopt(replace(it.acceptor.state.config, number=2, statements=(taken,)), 0.0))

    assert [25] == stored_addresses(it)


def test_a_former_elector_deletes_its_records() -> None:
    """A member that stops being an elector deletes its records, because it will miss their releases."""
    it = elector_with_records(3, 25)

    it.perform(it.acceptor.adopt(replace(it.acceptor.state.config, number=2, electors=(DEAD, OTHER)), 0.0))

    assert [] == stored_addresses(it)


@pytest.mark.parametrize("cause", ["pool deleted", "names reassigned"])
def test_a_large_store_loses_its_obsolete_records_too(cause: str) -> None:
    """An elector with more than a page of records scans them when a decision takes name addresses."""
    it = elector_with_records(25)
    ring, names = RingId("default", Family.V6), Pool("names", "default", (PoolRange(Family.V6, NAMES, 64),))
    config = replace(it.acceptor.state.config, number=2, pools=(names, POOL))
    it.perform(it.acceptor.adopt(config, 0.0))
    places = range(NAMES.start, NAMES.start + SETTINGS.names_per_page + 1)
    it.perform(it.local.names.store([NameRecord(ring, Range(at, at + 1), Token(2, 0)) for at in places], 3))
    if cause == "pool deleted":
        config = replace(config, number=3, pools=(POOL,))
    else:
        taken = RingRuns(ring, (Run(NAMES.start, NAMES.stop, Token(3, 0), OTHER, OTHER),))
        config = replace(config, number=3, statements=(taken,))

    it.perform(it.acceptor.adopt(config, 0.0))

    assert [25] == stored_addresses(it)


def test_members_count_as_heard_for_a_while() -> None:
    """A member counts as recently heard only for the suspicion timeout after its last packet."""
    it = Member()
    it.acceptor.hear(DEAD, 1.0)
    it.acceptor.hear(OTHER, 4.0)

    assert [DEAD, OTHER] == it.acceptor.heard_recently([OTHER, DEAD], 5.0)
    assert [OTHER] == it.acceptor.heard_recently([OTHER, DEAD], 7.0)


def test_the_list_of_heard_members_is_limited() -> None:
    """The list of recently heard members drops its first entry when it has too many identities."""
    it = Member()
    for number in range(HEARD_MAX + 1):
        it.acceptor.hear(Peer("x", number), 1.0)

    assert [] == it.acceptor.heard_recently([Peer("x", 0)], 1.0)
    assert 1 == len(it.acceptor.heard_recently([Peer("x", HEARD_MAX)], 1.0))
