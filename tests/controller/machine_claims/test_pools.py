"""Which waiting claims are woken when an address becomes free."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from ring.address import parse_range
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.machine_claims.claim_queue import Age, Claimant
from weaveipam.controller.machine_claims.cluster_api import GROUP, AddressPool, ClusterApiClaims, PrefixPool
from weaveipam.controller.machine_claims.contract import MOVED, PoolKey
from weaveipam.controller.machine_claims.metal3 import Metal3Claims
from weaveipam.controller.machine_claims.pools import ClaimPool, ClaimPools, UsedAddress
from weaveipam.controller.machine_claims.refusals import in_use_failure
from weaveipam.kube.workqueue import Topic

FORM = AddressPool("InClusterIPPool")


class RecordingPools:
    """Pools, and the claims that they have woken."""

    def __init__(self) -> None:
        self.called: list[str] = []
        self.waiting: dict[Topic, str] = {}
        """A claim for each topic. It is called when the topic is woken."""
        self.pools = ClaimPools(
            [FORM], lambda claimant: self.called.append(claimant.key[1]), self._wake, lambda _: None
        )

    def _wake(self, topic: Topic) -> None:
        if topic in self.waiting:
            self.called.append(self.waiting.pop(topic))

    def pool(
        self, name: str, *addresses: str, generation: int = 1, prefix: int = 24, **about: Any
    ) -> ClaimPool:
        """Creates or changes a pool."""
        pool = self.pools.find(PoolKey(GROUP, FORM.kind.name, "default", name))
        assert pool is not None
        about = {"name": name, "uid": name, "generation": generation, **about}
        item = {"metadata": about, "spec": {"addresses": addresses, "prefix": prefix}}
        self.pools.note(pool, item, FORM.read(item))
        return pool

    def use(self, pool: ClaimPool, *names: str) -> None:
        """Gives each claim the next address."""
        for name in names:
            ip = self.pools.next(pool)
            assert ip is not None
            self.pools.use(pool, ("c", ("default", name)), UsedAddress(ip, name))

    def free(self, pool: ClaimPool, name: str) -> None:
        """Deletes the address object of a claim."""
        self.pools.free(pool, ("c", ("default", name)))

    def join(self, pool: ClaimPool, *names: str) -> None:
        """Adds claims to the queue of a pool. Claims that come first in the alphabet are older."""
        for name in names:
            self.pools.join(pool, Age("2026-01-01T00:00:00Z", ord(name), name, claim(name)))

    def wait(self, pool: ClaimPool, *names: str) -> None:
        """Lets claims wait for a free address."""
        self.join(pool, *names)
        for name in names:
            self.pools.sleep(pool, claim(name))

    def turns(self, pool: ClaimPool, *names: str) -> list[str]:
        """Returns which of these claims may take the next address."""
        ip = self.pools.next(pool)
        assert ip is not None
        return [name for name in names if self.pools.has_turn(pool, claim(name), ip)]

    def take_called(self) -> list[str]:
        """Returns the claims that were woken since the last call."""
        called, self.called = self.called, []
        return called


def claim(name: str) -> Claimant:
    """A claim."""
    return Claimant("c", ("default", name))


def test_as_many_claims_are_called_as_addresses_are_free() -> None:
    """One claim is woken per free address, oldest first. A claim that needs no address passes its turn on."""
    recording = RecordingPools()
    pool = recording.pool("p", "10.0.0.5-10.0.0.6")
    recording.use(pool, "a", "b")
    recording.wait(pool, *"fdce")

    assert [] == recording.take_called()
    recording.free(pool, "a")
    assert ["c"] == recording.take_called()
    recording.pools.leave(claim("c"))
    assert ["d"] == recording.take_called()
    recording.use(pool, "d")
    recording.pools.leave(claim("d"))
    assert [] == recording.take_called()
    recording.pool("p", "10.0.0.5-10.0.0.9", generation=2)
    assert ["e", "f"] == recording.take_called()


def test_no_claim_overtakes_an_older_one() -> None:
    """
    No claim overtakes an older one, in whatever order the claims are tried.

    A claim does not wait if there are enough free addresses for it and all older claims.
    """
    recording = RecordingPools()
    pool = recording.pool("p", "10.0.0.5-10.0.0.6")
    recording.join(pool, *"dcba")

    assert ["a", "b"] == recording.turns(pool, *"abcd")
    recording.pools.begin_in_flight(pool, claim("a"), AddressRange.of("10.0.0.5"))
    assert ["b"] == recording.turns(pool, *"bcd")
    recording.pools.leave(claim("b"))
    assert ["c"] == recording.turns(pool, *"cd")


def test_age_counts_across_overlapping_pools() -> None:
    """A claim of another pool comes first only if it can get the address."""
    recording = RecordingPools()
    one, two = recording.pool("one", "10.0.0.5-10.0.0.6"), recording.pool("two", "10.0.0.6")
    recording.join(two, "a")
    recording.join(one, "b", "c")

    assert ["b", "c"] == recording.turns(one, "b", "c")
    recording.use(one, "b")
    recording.pools.leave(claim("b"))
    assert ([], ["a"]) == (recording.turns(one, "c"), recording.turns(two, "a"))


def test_pools_of_other_address_spaces_share_nothing() -> None:
    """A pool can leave a space and return, with addresses in use."""
    recording = RecordingPools()
    one, two = recording.pool("one", "10.0.0.5"), recording.pool("two", "10.0.0.5")
    recording.use(one, "a")
    recording.wait(two, "b")

    assert (0, 1) == (two.counts().used, two.counts().shared)
    recording.pools.move(one, "site")
    assert ["b"] == recording.take_called()
    assert AddressRange.of("10.0.0.5") == recording.pools.next(two)
    assert {"default", "site"} == recording.pools.ranges().keys()
    recording.use(two, "b")
    recording.pools.move(one, "default")
    recording.free(two, "b")
    assert recording.pools.next(two) is None
    recording.free(one, "a")
    assert AddressRange.of("10.0.0.5") == recording.pools.next(two)
    assert not one.used_by_neighbours + two.used_by_neighbours


def test_overlapping_pools_share_addresses() -> None:
    """A pool skips an address that an overlapping pool has assigned, until the address is free again."""
    recording = RecordingPools()
    one, two = recording.pool("one", "10.0.0.5-10.0.0.6"), recording.pool("two", "10.0.0.5-10.0.0.6")
    recording.use(one, "a")
    recording.use(two, "b")

    assert (None, None) == (recording.pools.next(one), recording.pools.next(two))
    recording.wait(two, "c")
    recording.free(one, "a")
    assert ["c"] == recording.take_called()
    assert AddressRange.of("10.0.0.5") == recording.pools.next(two) == recording.pools.next(one)


def test_overlapping_pools_skip_preallocations() -> None:
    """A preallocation also binds earlier and later neighbours, unless they have the same one."""
    recording, ip = RecordingPools(), AddressRange.of("10.0.0.5")
    pools, earlier, own = (
        recording.pools,
        recording.pool("earlier", "10.0.0.5"),
        recording.pool("own", "10.0.0.5"),
    )

    def preallocate(pool: ClaimPool, **addresses: AddressRange) -> None:
        pools.note(pool, pool.item, replace(pool.settings, preallocated=addresses))

    preallocate(own, host=ip)
    later = recording.pool("later", "10.0.0.5")
    assert (None, None, 1) == (pools.next(earlier), pools.next(later), later.counts().shared)
    assert "10.0.0.5 is in the preAllocations of" in in_use_failure(later, ip).message
    preallocate(later, host=ip)
    assert not any(pool.is_held_against(claim("host"), ip) for pool in (own, later))
    pools.withhold(earlier, claim("moved"), ip, is_proven=False)
    assert not earlier.is_held_against(claim("moved"), ip)
    pools.stop_withholding(claim("moved"))

    recording.wait(earlier, "c")
    preallocate(own)
    assert [] == recording.take_called()
    pools.note(later, None)
    assert (["c"], ip, ip) == (recording.take_called(), pools.next(earlier), pools.next(own))


def test_blocked_addresses_are_tried_again() -> None:
    """Blocked addresses are retried, because a pod may have released them. Those of claims stay blocked."""
    recording = RecordingPools()
    pool, other = recording.pool("p", "10.0.0.5-10.0.0.6"), recording.pool("other", "10.0.0.6")
    recording.use(other, "a")
    recording.pools.begin_in_flight(pool, claim("c"), AddressRange.of("10.0.0.5"))
    recording.pools.block(pool, AddressRange.of("10.0.0.5"))
    recording.pools.end_in_flight(pool, claim("c"))

    assert recording.pools.next(pool) is None
    recording.wait(pool, "c")
    recording.pools.unblock()
    assert ["c"] == recording.take_called()
    recording.use(pool, "c")
    assert recording.pools.next(pool) is None


def test_a_changed_pool_keeps_what_is_in_use() -> None:
    """After a pool changes, addresses outside its new ranges are counted, and pending ones are not free."""
    recording = RecordingPools()
    pool = recording.pool("p", "10.0.0.5-10.0.0.9")
    recording.use(pool, "a")
    recording.pools.begin_in_flight(pool, claim("b"), AddressRange.of("10.0.0.6"))
    recording.pool("p", "10.0.0.6-10.0.0.9", generation=2)

    assert (4, 1, 1) == pool.counts()[:3]
    assert {"a": "10.0.0.5"} == pool.counts().holders()
    assert AddressRange.of("10.0.0.7") == recording.pools.next(pool)
    recording.pools.end_in_flight(pool, claim("b"))
    assert AddressRange.of("10.0.0.6") == recording.pools.next(pool)


def test_claims_wait_for_a_pool() -> None:
    """Claims that wait for a pool are woken when its settings change, but not when only its counts do."""
    recording = RecordingPools()
    pool = recording.pool("p", "10.0.0.5")
    recording.waiting[pool.topic] = "a"
    recording.pool("p", "10.0.0.5", resourceVersion="9")

    assert [] == recording.take_called()
    recording.pool("p", "10.0.0.5", deletionTimestamp="now", annotations={MOVED: ""})
    assert ["a"] == recording.take_called()
    recording.wait(pool, "b")
    assert [] == recording.take_called()
    recording.pools.note(pool, None)
    assert ["b"] == recording.take_called()


def test_the_cost_of_a_claim_does_not_grow(steps: Callable[[Callable[[], object]], int]) -> None:
    """Assigning and freeing an address costs the same with 10 and with 5,000 others in use."""
    costs = []
    for held in (10, 5_000):
        recording = RecordingPools()
        pool = recording.pool("p", "10.0.0.0/8", prefix=8)
        recording.use(pool, *map(str, range(held)))
        for number in range(held):
            recording.waiting[Topic("cluster", number)] = f"w{number}"

        def serve(recording: RecordingPools = recording, pool: ClaimPool = pool) -> None:
            ip = recording.pools.next(pool)
            assert ip is not None
            recording.pools.begin_in_flight(pool, claim("new"), ip)
            recording.use(pool, "new")
            recording.pools.end_in_flight(pool, claim("new"))
            recording.free(pool, "new")

        serve()
        costs.append(steps(serve))

    assert costs[0] == costs[1]


def test_claims_are_called_when_settings_come_into_force_late() -> None:
    """Claims are woken when the daemons adopt a pool's new addresses, which can be long after the edit."""
    recording = RecordingPools()
    pool = recording.pool("p", "10.0.0.5")
    recording.pool("p", "10.0.0.5", generation=2)
    recording.waiting[pool.topic] = "a"

    recording.pool("p", "10.0.0.5-10.0.0.6", generation=2)

    assert ["a"] == recording.take_called()


def test_a_claim_without_a_spec_has_no_pool() -> None:
    """A claim without a spec has no pool, rather than causing an error that would stop all other claims."""
    item = {"metadata": {"namespace": "default", "name": "empty"}}

    assert ["", ""] == [form.pool_of(item).name for form in (ClusterApiClaims(), Metal3Claims())]


def test_a_claim_withholds_only_an_address_of_its_own_pool() -> None:
    """Overlapping pools skip a recorded address for exactly as long as the claim's own pool offers it."""
    state = RecordingPools()
    own, other = state.pool("own", "10.0.0.2"), state.pool("other", "10.0.0.1-10.0.0.2")
    state.pools.withhold(own, claim("a"), AddressRange.of("10.0.0.1"), is_proven=False)
    for addresses, free in (("10.0.0.2", 2), ("10.0.0.0/24", 1), ("10.0.0.2", 2), ("10.0.0.1", 1)):
        state.pool("own", addresses)
        assert free == other.free_list.free
    state.pools.stop_withholding(claim("a"))
    assert (1, 2) == (own.free_list.free, other.free_list.free)


def test_a_claim_withholds_at_most_one_block() -> None:
    """A recorded range is ignored unless it is exactly one block of the pool."""
    form = PrefixPool("InClusterPrefixPool")
    pools, pool = RecordingPools().pools, ClaimPool(form, form.key_of(("default", "blocks")))
    spec = {"prefixes": ["fd00::/122"], "allocationPrefixLength": 124}
    item = {"metadata": {"uid": "1", "generation": 1}, "spec": spec}
    pools.note(pool, item, form.read(item))
    for text, free in (("fd00::10/124", 3), ("fd00::/122", 4), ("fd00::8-fd00::17", 4), ("fd00::1", 4)):
        pools.withhold(pool, claim("a"), AddressRange(*parse_range(text)), is_proven=False)
        assert free == pool.free_list.free


def test_a_served_claim_outranks_a_forged_record() -> None:
    """A served claim whose address object was deleted gets its address again, whoever else records it."""
    state, ip = RecordingPools(), AddressRange.of("10.0.0.1")
    pool = state.pool("lan", "10.0.0.0/24")
    for name in "abc":
        state.pools.withhold(pool, claim(name), ip, is_proven=name == "b")
    assert [True, False, True] == [pool.is_held_against(claim(name), ip) for name in "abc"]
