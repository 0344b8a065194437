"""Pools are created, changed and deleted while a cluster runs."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family
from ring.invariants import violations
from ring.ring import Ring
from support.cluster import Cluster, MakePool
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Send
from weaveipam.core.protocol.messages.transfer import Grant
from weaveipam.core.protocol.messages.voting import Accept
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, GetAllocations, Release, Want
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.membership import Leave, RemovePeers
from weaveipam.core.protocol.requests.pools import ChangePool, GetPools, PoolChanged, PoolList
from weaveipam.core.protocol.values import Pool, RingId

RING = RingId("default", Family.V4)


def pools_at(it: Cluster, name: str) -> tuple[Pool, ...]:
    """The pools that a daemon knows."""
    answer = it.answer(name, GetPools())
    assert isinstance(answer, PoolList)
    return tuple(use.pool for use in answer.pools)


def whole(it: Cluster, name: str) -> list[str]:
    """The errors in a daemon's ring."""
    domain = [addresses.range for pool in pools_at(it, name) for addresses in pool.ranges]
    return violations(Ring.of(it.ring(name, RING).runs), sorted(domain))


def test_a_new_pool_belongs_to_all_members(three: Cluster, make_pool: MakePool) -> None:
    """All members know a new pool, and get addresses from it."""
    it = three
    fresh = make_pool("q", "10.9.0.0/26")
    assert PoolChanged(fresh) == it.answer("a", ChangePool("q", None, fresh))
    it.run(3)
    for name in "abc":
        assert fresh in pools_at(it, name)
        held = it.allocate(name, f"k{name}", Allocate(f"k{name}", wants=(Want(pools=("q",)),)))
        assert "q" == held.addresses[0].pool
        assert [] == whole(it, name)
    assert PoolChanged(fresh) == it.answer("b", ChangePool("q", None, fresh)), "asked again it is done"


def test_one_decision_can_create_several_pools(three: Cluster, make_pool: MakePool) -> None:
    """One decision can create several pools, and all their addresses have owners."""
    it = three
    fresh = [make_pool(name, f"10.9.{at}.0/26") for at, name in enumerate("qrs")]
    assert PoolChanged(fresh[0]) == it.answer("a", ChangePool("q", None, fresh[0], beside=tuple(fresh[1:])))
    it.run(3)
    for name in "abc":
        assert set(fresh) <= set(pools_at(it, name))
        assert [] == whole(it, name)


@pytest.mark.slow
def test_a_pool_grows_and_shrinks(three: Cluster, make_pool: MakePool) -> None:
    """Addresses that are added to a pool can be allocated, and removed addresses have no owner."""
    it = three
    before, more, less = (make_pool("p", f"10.0.0.0/{length}") for length in (24, 23, 25))
    assert PoolChanged(more) == it.answer("b", ChangePool("p", before, more))
    it.run(3)
    assert all([] == whole(it, name) for name in "abc")
    assert PoolChanged(less) == it.answer("c", ChangePool("p", more, less))
    it.run(3)
    assert all([] == whole(it, name) for name in "abc")
    keys = [it.allocate("a", f"k{index}") for index in range(128)]
    assert 128 == len({key.addresses[0].range for key in keys})


def test_a_pool_with_addresses_in_use_is_not_deleted(three: Cluster, make_pool: MakePool) -> None:
    """Deleting a pool with addresses in use is rejected, naming the users, and the pool keeps allocating."""
    it = three
    held = make_pool("p", "10.0.0.0/24")
    it.allocate("b", "web")
    refusal = it.answer("a", ChangePool("p", held, None))
    assert isinstance(refusal, Refusal)
    assert Reason.IN_USE is refusal.reason
    assert "at b by web" in refusal.detail
    it.run(5)
    it.allocate("c", "more")


@pytest.mark.slow
def test_a_new_pool_does_not_allocate_addresses_in_use(three: Cluster, make_pool: MakePool) -> None:
    """A new pool does not allocate addresses that a returned member still uses from an earlier pool."""
    it = three
    red = make_pool("red", "10.9.0.0/26")
    wanted = (Want(pools=("red",)),)
    it.answer("a", ChangePool("red", None, red))
    held = [it.allocate("c", f"c{number}", Allocate(f"c{number}", wants=wanted)) for number in range(5)]
    it.crash("c")
    it.run(5)
    it.ask("a", RemovePeers(("c",)), wait_s=8)
    assert PoolChanged(None) == it.answer("a", ChangePool("red", red, None))
    it.start("c")
    it.run(5)
    assert PoolChanged(red) == it.answer("a", ChangePool("red", None, red))
    given = []
    for number in range(64):
        answer = it.answer("abc"[number % 3], Allocate(f"new{number}", wants=wanted, wait_s=5))
        given += [answer.allocation] if isinstance(answer, Allocated) else []

    assert 64 == len({allocation.addresses[0].range for allocation in held + given}) == len(held) + len(given)
    assert "address-in-use-twice" not in it.events()


def test_a_drained_pool_is_deleted_once_it_is_empty(three: Cluster, make_pool: MakePool) -> None:
    """A draining pool allocates nothing, and is deleted once it is empty."""
    it = three
    held = make_pool("p", "10.0.0.0/24")
    it.allocate("b", "web")
    number = it.ask("a", ChangePool("p", held, None, drain=True, wait_s=60), wait_s=3)
    refused = it.answer("c", Allocate("late", wait_s=1))
    assert isinstance(refused, Refusal)
    assert number not in it.responses
    it.answer("b", Release("web"))
    it.run(5)
    assert PoolChanged(None) == it.responses[number]
    assert () == pools_at(it, "a") == pools_at(it, "c")


@pytest.mark.slow
def test_other_changes_pass_a_drain_at_the_same_daemon(three: Cluster, make_pool: MakePool) -> None:
    """Other changes pass a drain at the same daemon, and of two drains, the first to empty ends first."""
    it, held, other = three, make_pool("p", "10.0.0.0/24"), make_pool("q", "10.9.0.0/24")
    it.allocate("b", "web")
    first = it.ask("a", ChangePool("p", held, None, drain=True, wait_s=600), wait_s=3)
    assert PoolChanged(other) == it.answer("a", ChangePool("q", None, other, wait_s=2))
    it.run(2)
    assert "q" == it.allocate("c", "mail").client_addresses[0].pool

    second = it.ask("a", ChangePool("q", other, None, drain=True, wait_s=600), wait_s=10)
    assert isinstance(it.answer("c", Allocate("late", wait_s=1)), Refusal)
    it.answer("c", Release("mail"))
    it.run(15)
    assert (PoolChanged(None), False) == (it.responses[second], first in it.responses)
    it.answer("b", Release("web"))
    it.run(15)
    assert PoolChanged(None) == it.responses[first]


def test_a_draining_pool_does_not_allocate_released_addresses(three: Cluster, make_pool: MakePool) -> None:
    """A draining pool does not allocate released addresses, even if no other address is free."""
    it = three
    held = make_pool("p", "10.0.0.0/24")
    it.allocate("b", "web")
    it.allocate("c", "mail")
    it.ask("a", ChangePool("p", held, None, drain=True, wait_s=60), wait_s=3)
    it.answer("b", Release("web"))
    assert isinstance(it.answer("b", Allocate("late", wait_s=1), wait_s=7), Refusal)
    it.answer("c", Release("mail"))
    it.run(5)
    assert () == pools_at(it, "a") == pools_at(it, "b")


@pytest.mark.slow
def test_a_cancelled_change_leaves_no_address_taken(three: Cluster, make_pool: MakePool) -> None:
    """A cancelled change leaves no address withheld, even while the daemon assembles another pool's block."""
    it = three
    fresh = make_pool("q", "10.9.0.0/28")
    it.answer("a", ChangePool("q", None, fresh))
    it.allocate("c", "u", Allocate("u", wants=(Want(pools=("q",)),)))
    change = it.ask("b", ChangePool("q", fresh, None, drain=True, wait_s=100), wait_s=2)
    assert [] == accounts(it, "abc"), "what is given out no more is accounted for"
    for number in range(12):
        it.ask("b", Allocate(f"block{number}", wants=(Want(pools=("p",), prefix_length=27),), wait_s=10))
        it.run(0.0005 * number)
        it.cancel("b", change)
        it.run(1)
        it.answer("b", Release(f"block{number}"))
        assert [] == accounts(it, "b")
        change = it.ask("b", ChangePool("q", fresh, None, drain=True, wait_s=100), wait_s=1)


def accounts(it: Cluster, names: str) -> list[str]:
    """The errors in the counts of some daemons."""
    problems = (problem for name in names for problem in it.answer(name, GetCheck()).problems)
    return [problem.detail for problem in problems if problem.kind == "accounts-wrong"]


def test_a_withdrawn_change_keeps_cooldowns(three: Cluster, make_pool: MakePool) -> None:
    """A withdrawn change keeps the cooldowns that began before or during the drain."""
    it = three
    held = make_pool("p", "10.0.0.0/24")
    for key in ("before", "while", "kept"):
        it.allocate("b", key)
    gone = {it.allocate("b", key).addresses[0].range for key in ("before", "while")}
    it.answer("b", Release("before"))
    number = it.ask("a", ChangePool("p", held, None, drain=True, wait_s=2), wait_s=1)
    it.answer("b", Release("while"))
    it.run(2)
    assert isinstance(it.responses[number], Refusal)
    fresh = [it.allocate("b", f"k{index}").addresses[0].range for index in range(8)]
    assert gone.isdisjoint(fresh)


def test_of_two_conflicting_changes_one_succeeds(three: Cluster, make_pool: MakePool) -> None:
    """
    Two members create different pools with one name.

    All know the same one, and the other client is refused.
    """
    it = three
    one, other = make_pool("q", "10.8.0.0/24"), make_pool("q", "10.9.0.0/24")
    numbers = [it.ask("a", ChangePool("q", None, one)), it.ask("b", ChangePool("q", None, other))]
    it.run(12)
    answers = [it.responses[number] for number in numbers]
    (won,) = [answer for answer in answers if isinstance(answer, PoolChanged)]
    (lost,) = [answer for answer in answers if isinstance(answer, Refusal)]
    assert Reason.CONFLICT is lost.reason
    for name in "abc":
        assert won.pool in pools_at(it, name)
        assert 2 == len(pools_at(it, name))


@pytest.mark.slow
def test_a_change_needs_all_members_after_0_1(upgraded: Cluster, make_pool: MakePool) -> None:
    """
    After an upgrade from 0.1.0, a pool change waits for a member that is down.

    It is then withdrawn, naming that member.
    """
    it = upgraded
    it.cut = {"c"}
    fresh = make_pool("q", "10.9.0.0/26")
    refusal = it.answer("a", ChangePool("q", None, fresh, wait_s=3))
    assert isinstance(refusal, Refusal)
    assert Reason.NOT_READY is refusal.reason
    assert "waiting for c" in refusal.detail
    it.cut = set()
    it.run(20)
    assert all(fresh not in pools_at(it, name) for name in "abc")
    assert PoolChanged(fresh) == it.answer("a", ChangePool("q", None, fresh))


@pytest.mark.slow
def test_a_change_can_be_finished_by_another_member(three: Cluster, make_pool: MakePool) -> None:
    """A member that finishes another's change does not take addresses that were allocated meanwhile."""
    it = three
    held, fresh = make_pool("p", "10.0.0.0/24"), make_pool("q", "10.9.0.0/26")
    it.lose(Accept)
    it.ask("b", ChangePool("p", held, None, wait_s=60), wait_s=1)
    it.ask("a", ChangePool("q", None, fresh, wait_s=60), wait_s=3)
    given = it.answer("c", Allocate("k", wants=(Want(pools=("p",)),), wait_s=0.1))
    it.drop = lambda _name, _send: False
    it.run(20)
    assert fresh in pools_at(it, "c")
    assert isinstance(given, Allocated) == (held in pools_at(it, "c"))


@pytest.mark.slow
def test_an_accepted_change_is_not_called_withdrawn(three: Cluster, make_pool: MakePool) -> None:
    """An accepted change is not reported as withdrawn, because another ballot may complete it."""
    it = three
    fresh, other = make_pool("q", "10.9.0.0/26"), make_pool("r", "10.8.0.0/26")
    it.drop = lambda name, send: (
        (name, send.target.host) != ("a", "b")
        and any(isinstance(message, Accept) for message in codec.decode_packet(send.packet)[1])
    )
    number = it.ask("a", ChangePool("q", None, fresh, wait_s=2), wait_s=0.5)
    it.ask("c", ChangePool("r", None, other, wait_s=60), wait_s=4)
    it.drop = lambda _name, _send: False
    it.run(20)
    assert fresh in pools_at(it, "a")
    assert PoolChanged(fresh) == it.responses[number]


@pytest.mark.slow
def test_withheld_addresses_are_allocated_again(three: Cluster, make_pool: MakePool) -> None:
    """Withheld addresses are allocated again after the proposer dies, if only one member heard the change."""
    it = three
    held = make_pool("p", "10.0.0.0/24")
    it.drop = lambda name, send: name == "c" and send.target.host == "a"
    number = it.ask("c", ChangePool("p", held, None, wait_s=60))
    while number not in it.responses and not it.status("b").pools[0].withheld:
        it.run(0.001)
    it.crash("c")
    it.drop = lambda _name, _send: False
    it.start("c")
    assert it.status("b").pools[0].withheld
    it.run(60)
    assert all(not it.status(name).pools[0].withheld for name in "abc")
    assert all(held in pools_at(it, name) for name in "abc")


def test_a_disabled_pool_allocates_nothing(three: Cluster, make_pool: MakePool) -> None:
    """A disabled pool allocates nothing, but its users keep their addresses."""
    it = three
    held = make_pool("p", "10.0.0.0/24")
    before = it.allocate("a", "web")
    off = replace(held, disabled=True)
    it.answer("b", ChangePool("p", held, off))
    it.run(2)
    assert before == it.allocate("a", "web")
    refusal = it.answer("c", Allocate("k"))
    assert isinstance(refusal, Refusal)
    assert "pool p is disabled" in refusal.detail
    it.answer("b", ChangePool("p", off, held))
    it.run(2)
    it.allocate("c", "k")


def test_pools_survive_restarts(three: Cluster, make_pool: MakePool) -> None:
    """All daemons restart together, and have the same pools and allocations."""
    it = three
    fresh = make_pool("q", "10.9.0.0/26")
    it.answer("a", ChangePool("q", None, fresh))
    held = it.allocate("c", "k", Allocate("k", wants=(Want(pools=("q",)),)))
    for name in "abc":
        it.crash(name)
    for name in "abc":
        it.start(name)
    it.run(10)
    assert all(fresh in pools_at(it, name) and [] == whole(it, name) for name in "abc")
    assert held == it.allocate("c", "k", Allocate("k", wants=(Want(pools=("q",)),)))


def test_newcomers_know_the_current_pools(three: Cluster, make_pool: MakePool) -> None:
    """Newcomers know the current pools, and not those of the genesis."""
    it = three
    fresh = make_pool("q", "10.9.0.0/26")
    it.answer("a", ChangePool("q", None, fresh))
    it.answer("a", ChangePool("p", make_pool("p", "10.0.0.0/24"), None))
    it.add("d", join="a")
    it.run(8)
    assert (fresh,) == pools_at(it, "d")
    it.allocate("d", "k")
    assert [] == whole(it, "d")


def test_pools_that_overlap_are_refused(three: Cluster, make_pool: MakePool) -> None:
    """Overlapping pools are rejected, naming the common addresses."""
    refusal = three.answer("a", ChangePool("q", None, make_pool("q", "10.0.0.128/25")))
    assert isinstance(refusal, Refusal)
    assert "10.0.0.128/25" in refusal.detail


def test_a_change_that_may_be_accepted_is_not_withdrawn(three: Cluster, make_pool: MakePool) -> None:
    """A change that may have been accepted continues, however late it is, and causes no busy loop."""
    it = three
    fresh = make_pool("q", "10.9.0.0/26")
    it.lose(Accept)
    number = it.ask("a", ChangePool("q", None, fresh, wait_s=1), wait_s=3)
    assert number not in it.responses
    it.drop = lambda _name, _send: False
    it.run(5)
    assert PoolChanged(fresh) == it.responses[number]


def test_allocations_in_open_grants_are_in_use(three: Cluster, make_pool: MakePool) -> None:
    """Allocations in a leaving daemon's open grants count as in use, and block the pool's deletion."""
    it = three
    held = make_pool("p", "10.0.0.0/24")
    it.allocate("c", "disk", Allocate("disk", durable=True))
    it.drop = lambda name, send: name == "c" and says(send, Grant)
    it.answer("c", Leave())
    it.run(2)
    refusal = it.answer("a", ChangePool("p", held, None))

    assert isinstance(refusal, Refusal), refusal
    assert "at c by disk" in refusal.detail
    it.drop = lambda _name, _send: False
    it.run(10)
    refusal = it.answer("a", ChangePool("p", held, None))
    assert isinstance(refusal, Refusal)
    assert "by disk" in refusal.detail, "a receiver has it"


@pytest.mark.slow
def test_allocations_do_not_arrive_while_a_pool_is_deleted(three: Cluster, make_pool: MakePool) -> None:
    """
    Transferred allocations count at the donor until a deletion is decided.

    The receiver has already reported what is in use, so they must not arrive earlier.
    """
    it = three
    held = make_pool("p", "10.0.0.0/24")
    it.allocate("c", "disk", Allocate("disk", durable=True))
    it.drop = lambda name, send: name == "c" and says(send, Grant)
    it.answer("c", Leave())
    it.run(2)
    number = it.ask("a", ChangePool("p", held, None, drain=True, wait_s=5), wait_s=1)
    it.drop = lambda _name, _send: False
    it.run(3)
    assert [] == [
        allocation.key for name in "ab" for allocation in it.answer(name, GetAllocations()).allocations
    ]
    it.run(10)

    refusal = it.responses[number]
    assert isinstance(refusal, Refusal)
    assert "at c by disk" in refusal.detail
    assert ["disk"] == [
        allocation.key for name in "ab" for allocation in it.answer(name, GetAllocations()).allocations
    ]


def says(send: Send, kind: type) -> bool:
    """Whether a packet contains a message of a kind."""
    return any(isinstance(message, kind) for message in codec.decode_packet(send.packet)[1])
