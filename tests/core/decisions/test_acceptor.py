"""The acceptor's state, its disk and the rings change together."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from ring.address import Family, Range, union
from ring.ring import Peer, Run, Token
from weaveipam.core.decisions.acceptor import HEARD_MAX, Acceptor
from weaveipam.core.protocol.decisions import Ballot, Command
from weaveipam.core.protocol.effects import Durability, Persist, Publish, Report, Step
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.voting import Accept, Prepare
from weaveipam.core.protocol.records import ConfigRecord, Owned, Record, RecordKey
from weaveipam.core.protocol.values import ClusterGenesis, Pool, PoolRange, RingId, RingRuns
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
        for step in (*steps, self.local.record_cooldowns()):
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
