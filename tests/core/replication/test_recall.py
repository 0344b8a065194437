"""Between a disk and the electors' records, the newer statement wins."""

from __future__ import annotations

import pytest

from support.cluster import Cluster, MakeCluster, MakePool, messages, pool
from weaveipam.core.protocol.effects import TakeNewIdentity
from weaveipam.core.protocol.messages.anti_entropy import Ownership, RingShare
from weaveipam.core.protocol.messages.names import NameReply, NameRequest
from weaveipam.core.protocol.messages.transfer import Grant, SpaceRequest
from weaveipam.core.protocol.messages.voting import Prepare
from weaveipam.core.protocol.records import RecordKey
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, GetAllocations, Release, Released, Want
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.membership import Leave, RemovePeers
from weaveipam.core.protocol.requests.pools import ChangePool
from weaveipam.core.protocol.values import KEPT_FROM_LABEL, Assigned
from weaveipam.core.state.name_store import TOMBSTONES_MAX


@pytest.fixture
def three(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Daemons a, b and c, which are all electors."""
    made = cluster()
    made.form("abc", make_pool("p", "10.0.0.0/21"))
    made.run(5)
    return made


@pytest.fixture
def two(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Daemon a, which is the only elector, and its standby b."""
    made = cluster()
    made.form("a", make_pool("p", "10.0.0.0/21"))
    made.add("b", join="a")
    made.run(10)
    return made


def give(made: Cluster, name: str, key: str, *, cluster_wide: bool = False) -> tuple[Assigned, ...]:
    """The addresses of a durable key."""
    return made.allocate(name, key, Allocate(key, durable=True, cluster_wide=cluster_wide)).client_addresses


def free(made: Cluster, name: str, key: str) -> None:
    """Release a key."""
    assert isinstance(made.answer(name, Release(key=key)), Released)


def held(made: Cluster, names: str) -> dict[str, tuple[Assigned, ...]]:
    """The addresses of each key at some daemons. No key is at two of them."""
    found = [each for name in names for each in made.answer(name, GetAllocations()).allocations]
    assert len({each.key for each in found}) == len(found)
    return {each.key: each.client_addresses for each in found}


def restore(made: Cluster, name: str, disk: dict[RecordKey, bytes]) -> None:
    """Start a daemon on a snapshot, as after `weaveipam restored`."""
    made.hosts[name].disk = dict(disk)
    made.start(name)
    made._perform(name, made.running(name).end_identity(TakeNewIdentity("restored", keeps_names=True)))


def remove(made: Cluster, name: str, at: str, survivors: tuple[str, ...] | None = None) -> None:
    """Remove the lost identity of a node."""
    made.run(10)
    made.answer(at, RemovePeers((name,), survivors=survivors))
    made.run(20)


@pytest.mark.slow
def test_keys_keep_their_addresses_on_a_replaced_disk_before_the_removal(three: Cluster) -> None:
    """
    Keys keep their addresses on a replaced disk before the old identity is removed.

    The keys fill several pages, and one is released before the removal.
    """
    had = {f"vm{number}": give(three, "c", f"vm{number}") for number in range(300)}
    three.run(2)
    three.lose_disk("c")
    three.start("c")
    three.run(5)

    assert {key: give(three, "c", key) for key in had} == had
    free(three, "c", "vm7")
    del had["vm7"]
    three.crash("c")
    three.start("c")
    remove(three, "c", "a")
    assert held(three, "abc") == had


@pytest.mark.slow
def test_a_snapshot_loses_to_newer_records_and_to_releases(three: Cluster) -> None:
    """Newer records and releases win against a snapshot, before and after the earlier identity's removal."""
    had = {"stays": give(three, "c", "stays")}
    for key in ("released", "moved"):
        give(three, "c", key)
    give(three, "c", "vip", cluster_wide=True)
    three.run(2)
    snapshot = dict(three.hosts["c"].disk)
    for key in ("released", "moved", "vip"):
        free(three, "c", key)
    had |= {key: give(three, "c", key) for key in ("moved", "new")}
    three.run(2)
    restore(three, "c", snapshot)
    three.run(5)

    assert held(three, "c") == had
    assert "allocation-outdated" in three.events("c")
    remove(three, "c", "a")
    assert held(three, "abc") == had


@pytest.mark.slow
@pytest.mark.parametrize("is_removed_first", [False, True])
@pytest.mark.parametrize(
    ("before", "after"),
    [
        (Allocate("vm", durable=True, ttl_s=20), Allocate("vm", durable=True, ttl_s=86_400)),
        (Allocate("vm", durable=True), Allocate("vm", durable=True, ttl_s=3600)),
        (Allocate("vm"), Allocate("vm", durable=True)),
    ],
    ids=["longer", "shorter", "durable"],
)
def test_a_snapshot_loses_to_the_later_state_of_its_allocation(
    three: Cluster, before: Allocate, after: Allocate, *, is_removed_first: bool
) -> None:
    """The record's fields win, whether the daemon fetches the record or gets it with the removal."""
    three.allocate("c", "", before)
    three.run(2)
    snapshot = dict(three.hosts["c"].disk)
    latest = three.allocate("c", "", after)
    three.run(2)
    if is_removed_first:
        three.lose(NameRequest, of="c")
    restore(three, "c", snapshot)
    remove(three, "c", "a")
    three.lose()
    three.run(30)

    assert three.answer("c", GetAllocations()).allocations == (latest,)


@pytest.mark.slow
@pytest.mark.parametrize("is_removed_first", [False, True])
def test_a_sticky_pod_in_a_snapshot_loses_to_a_later_key(three: Cluster, *, is_removed_first: bool) -> None:
    """The pod's name was released after the snapshot, so it does not keep the address as an idle name."""
    (address,) = three.allocate("c", "", Allocate("pod", sticky=True, name="db", at=1)).client_addresses
    three.run(2)
    snapshot = dict(three.hosts["c"].disk)
    for key in ("pod", "name/db"):
        free(three, "c", key)
    want = Want(family=address.family, within=(address.range,))
    three.allocate("c", "", Allocate("vm", durable=True, wants=(want,), at=100))
    three.run(2)
    if is_removed_first:
        three.lose(NameRequest, of="c")
    restore(three, "c", snapshot)
    remove(three, "c", "a")
    three.lose()
    three.run(5)

    assert held(three, "abc") == {"vm": (address,)}


@pytest.mark.slow
def test_an_unreplicated_ttl_wins_against_its_record(three: Cluster) -> None:
    """A daemon that takes a new identity with an intact disk keeps a TTL that the electors have missed."""
    three.allocate("c", "", Allocate("vm", durable=True, ttl_s=86_400))
    three.run(2)
    three.lose(NameRequest)
    latest = three.allocate("c", "", Allocate("vm", durable=True, ttl_s=3600))
    restore(three, "c", three.hosts["c"].disk)
    three.lose()
    remove(three, "c", "a")

    assert three.answer("c", GetAllocations()).allocations == (latest,)


@pytest.mark.slow
def test_a_name_on_a_lost_disk_can_be_released_before_the_removal(three: Cluster) -> None:
    """The new identity ends the record of a sticky name that it does not list, and keeps the other name."""
    for name in ("released", "kept"):
        three.allocate("c", "", Allocate("pod", sticky=True, name=name))
        free(three, "c", "pod")
    three.run(2)
    three.lose_disk("c")
    three.start("c")
    three.run(5)

    free(three, "c", "name/released")
    remove(three, "c", "a")

    assert [*held(three, "abc")] == ["name/kept"]


@pytest.mark.slow
def test_an_allocation_that_never_reached_the_electors_is_not_taken_for_released(three: Cluster) -> None:
    """An allocation that never reached the electors is kept, because it has no record but also no receipt."""
    three.lose(NameRequest)
    had = give(three, "c", "vm")
    restore(three, "c", three.hosts["c"].disk)
    three.lose()
    remove(three, "c", "a")

    assert held(three, "abc") == {"vm": had}


@pytest.mark.slow
def test_a_new_identity_serves_pods_while_durable_keys_wait_for_the_electors(three: Cluster) -> None:
    """A new identity serves pods, but rejects durable keys and names the electors that have not responded."""
    had = give(three, "c", "vm")
    three.run(2)
    three.lose_disk("c")
    three.lose(NameRequest)
    three.start("c")
    three.run(5)

    three.allocate("c", "cni/pod")
    free(three, "c", "cni/gone")
    for request in (Allocate("vm", durable=True, wait_s=1.0), Release(key="vm")):
        refusal = three.answer("c", request)
        assert isinstance(refusal, Refusal)
        assert refusal.reason is Reason.NOT_READY
        assert "a and b" in refusal.detail or "a, b" in refusal.detail
    three.lose()
    assert give(three, "c", "vm") == had


def test_the_electors_are_asked_only_once_for_an_identity(three: Cluster) -> None:
    """The electors are asked once per identity, so a later restart serves durable keys without them."""
    three.lose_disk("c")
    three.start("c")
    three.run(5)
    give(three, "c", "first")
    three.lose(NameRequest)
    three.crash("c")
    three.start("c")

    assert give(three, "c", "second")


@pytest.mark.slow
def test_a_reinstalled_node_gets_its_keys_back_from_their_heir(three: Cluster) -> None:
    """
    A reinstalled node gets its keys back from their heir, and rejects their release until then.

    A key that was claimed at the heir stays there.
    """
    had = {key: give(three, "c", key) for key in ("vm", "claimed")}
    three.run(2)
    three.lose_disk("c")
    remove(three, "c", "a")
    heir = next(name for name in "ab" if held(three, name))
    assert give(three, heir, "claimed") == had["claimed"]
    three.lose(SpaceRequest)
    three.start("c")
    three.run(10)

    refusal = three.answer("c", Release(key="vm"))
    assert isinstance(refusal, Refusal)
    assert f"{heir} has inherited key vm" in refusal.detail
    three.lose()
    assert give(three, "c", "vm") == had["vm"]
    assert held(three, "abc") == had
    assert [*held(three, "c")] == ["vm"]


@pytest.mark.slow
def test_a_removed_node_does_not_bring_back_a_key_that_was_released_at_its_heir(three: Cluster) -> None:
    """A removed node does not revive a key from its disk that was released at its heir."""
    give(three, "c", "vm")
    three.run(2)
    three.crash("c")
    remove(three, "c", "a")
    free(three, next(name for name in "ab" if held(three, name)), "vm")
    three.run(2)
    three.start("c")
    three.run(15)

    assert held(three, "abc") == {}


@pytest.mark.slow
def test_an_outdated_ring_does_not_make_another_nodes_key_ours(three: Cluster) -> None:
    """A reinstalled node ignores a key whose address its removed identity had transferred to another node."""
    (address,) = give(three, "c", "old")
    free(three, "c", "old")
    three.crash("b")
    want = Want(family=address.family, within=(address.range,))
    three.allocate("a", "vm", Allocate("vm", wants=(want,), durable=True))
    three.run(2)
    three.lose_disk("c")
    three.run(10)
    three.answer("a", RemovePeers(("b", "c"), survivors=("a",)))
    three.run(20)
    # c gets its ring from b, which has missed the transfer.
    three.crash("a")
    three.start("b")
    three.start("c")
    three.run(10)
    three.lose(Ownership, RingShare)
    three.start("a")
    three.run(60)
    assert "records-recalled" in three.events("c")
    assert held(three, "c") == {}

    three.lose()
    free(three, "a", "vm")
    three.run(10)
    assert held(three, "abc") == {}


@pytest.mark.slow
def test_the_standby_learns_the_releases_that_it_has_missed(two: Cluster) -> None:
    """The standby learns missed releases within seconds, even if they fill more than a page."""
    keys = [f"vm{number}" for number in range(200)]
    for key in keys:
        give(two, "a", key)
    two.run(2)
    two.crash("b")
    two.run(10)
    for key in keys:
        free(two, "a", key)
    two.run(10)
    two.start("b")
    two.run(10)
    two.crash("a")
    remove(two, "a", "b", ("b",))

    assert held(two, "b") == {}


@pytest.mark.slow
def test_a_list_replaces_the_ends_at_the_standby(two: Cluster) -> None:
    """A list replaces the standby's end records, so that they do not accumulate. Other records stay."""
    had = give(two, "a", "stays")
    keys = [f"vm{number}" for number in range(TOMBSTONES_MAX + 10)]
    for key in keys:
        give(two, "a", key)
    two.run(2)
    for key in keys:
        free(two, "a", key)
    two.run(120)

    assert not [key for key in two.hosts["b"].disk if key.kind == "EndedName"]
    two.crash("a")
    remove(two, "a", "b", ("b",))
    assert held(two, "b") == {"stays": had}


@pytest.mark.slow
def test_a_restored_only_elector_drops_what_its_standby_has_ended(two: Cluster) -> None:
    """
    A sole elector that was restored drops the records that its standby has ended.

    The removal needs the survivors, but loses no record.
    """
    had = give(two, "a", "stays")
    give(two, "a", "released")
    two.run(2)
    snapshot = dict(two.hosts["a"].disk)
    free(two, "a", "released")
    two.run(2)
    restore(two, "a", snapshot)
    remove(two, "a", "b", ("a", "b"))

    assert held(two, "ab") == {"stays": had}


@pytest.mark.slow
def test_a_new_standby_overrules_the_replicas_in_the_snapshot_of_the_only_elector(two: Cluster) -> None:
    """The new standby never got the tombstones. Only the elector's key returns, and is reported."""
    had = {key: give(two, "a", key) for key in ("stays", "released")}
    give(two, "b", "of-standby")
    two.run(2)
    snapshot = dict(two.hosts["a"].disk)
    free(two, "a", "released")
    free(two, "b", "of-standby")
    two.ask("b", Leave(), 30)
    two.run(30)
    two.add("c", join="a")
    two.run(10)
    restore(two, "a", snapshot)
    remove(two, "a", "c", ("a", "c"))

    assert held(two, "ac") == had
    assert ": released." in unconfirmed(two, "a")


@pytest.mark.slow
def test_a_replica_in_the_snapshot_of_the_only_elector_confirms_nothing(two: Cluster) -> None:
    """The standby was down for the key's whole life, so only the snapshot has its record."""
    two.crash("b")
    two.run(10)
    give(two, "a", "released")
    two.run(2)
    snapshot = dict(two.hosts["a"].disk)
    free(two, "a", "released")
    two.run(60)
    two.start("a")
    two.start("b")
    two.run(30)
    restore(two, "a", snapshot)
    remove(two, "a", "b", ("a", "b"))

    assert ": released." in unconfirmed(two, "a")


@pytest.mark.slow
def test_a_standby_ends_its_copy_of_its_own_record(two: Cluster) -> None:
    """
    A standby that releases a key also ends its copy of the record, which it got from a list.

    The address goes to the elector, which is then lost.
    """
    (address,) = give(two, "b", "vm")
    keys = [f"vm{number}" for number in range(TOMBSTONES_MAX + 10)]
    for key in keys:
        give(two, "a", key)
    two.run(2)
    for key in keys:
        free(two, "a", key)
    two.run(120)
    assert [key for key in two.hosts["b"].disk if key.kind == "StoredName"]
    free(two, "b", "vm")
    two.run(1)
    two.allocate("a", "pod", Allocate("pod", wants=(Want(family=address.family, within=(address.range,)),)))
    two.crash("a")
    remove(two, "a", "b", ("b",))

    assert held(two, "b") == {}


@pytest.mark.slow
def test_an_inherited_key_does_not_replace_an_equal_key_of_the_heir(three: Cluster) -> None:
    """
    An inherited key does not replace an equal key of the heir.

    The heir loses its disk before it has replicated the inherited allocation's new key.
    """
    three.add("d", join="a")
    three.run(10)
    own = {name: give(three, name, "vm") for name in "abcd"}
    three.run(2)
    three.crash("d")
    three.lose(NameRequest)
    remove(three, "d", "a")
    heir = next(name for name in "abc" if len(held(three, name)) == 2)
    three.lose_disk(heir)
    three.lose()
    three.start(heir)
    remove(three, heir, next(name for name in "abc" if name != heir))

    assert held(three, heir) == {"vm": own[heir], "vm of d": own["d"]}


@pytest.mark.slow
def test_an_unreplicated_key_wins_against_its_record_of_the_same_second(three: Cluster) -> None:
    """
    A key that was released and allocated again wins against its old record of the same second.

    The electors have heard of neither change.
    """
    give(three, "c", "vm")
    three.run(2)
    three.lose(NameRequest)
    free(three, "c", "vm")
    had = give(three, "c", "vm")
    restore(three, "c", three.hosts["c"].disk)
    three.lose()
    three.run(5)
    remove(three, "c", "a")

    assert held(three, "abc") == {"vm": had}


def test_a_name_that_is_being_transferred_is_not_reported_as_released(three: Cluster) -> None:
    """
    A name that is being transferred is not reported as released.

    Neither daemon lists it, but it would come back with the grant.
    """
    pod = Allocate("pod", sticky=True, name="web-0")
    three.allocate("a", "pod", pod)
    free(three, "a", "pod")
    three.run(1)
    three.lose(Grant)
    three.ask("b", pod, 1.0)

    assert three.answer("a", Release(key="name/web-0")).reason is Reason.NOT_READY


def test_a_starting_daemon_confirms_no_release_of_a_key_that_its_disk_lacks(three: Cluster) -> None:
    """
    A starting daemon does not confirm the release of a key that its disk lacks.

    The disk may be a snapshot that nobody has marked as restored. Pods are not affected.
    """
    snapshot = dict(three.hosts["c"].disk)
    give(three, "c", "later")
    three.run(2)
    three.crash("c")
    three.hosts["c"].disk = snapshot
    three.start("c")

    refusal = three.responses[three.submit("c", Release(key="later"))]

    assert isinstance(refusal, Refusal)
    assert refusal.reason is Reason.NOT_READY
    assert isinstance(three.responses[three.submit("c", Release(key="cni/gone"))], Released)


@pytest.mark.slow
def test_a_delayed_record_of_an_earlier_identity_gives_no_key_a_second_address(three: Cluster) -> None:
    """The electors ignore a record that arrives after its node's next identity has read their records."""
    three.delay = lambda _name, send: 8.0 * any(isinstance(each, NameRequest) for each in messages(send))
    give(three, "c", "vm")
    three.run(0.05)
    three.delay = lambda _name, _send: 0.0
    # Without ballots, the decision number in the delayed packets stays valid.
    three.lose(Prepare)
    three.lose_disk("c")
    three.start("c")
    three.run(5)
    latest = give(three, "c", "vm")
    three.run(5)
    three.lose()
    remove(three, "c", "a")

    assert held(three, "abc") == {"vm": latest}


@pytest.mark.slow
def test_an_unsent_release_survives_a_decision_before_the_removal(three: Cluster) -> None:
    """A new identity that is not an elector keeps its tombstone until the earlier identity is removed."""
    give(three, "c", "vm")
    three.run(2)
    restore(three, "c", three.hosts["c"].disk)
    three.run(1)
    three.lose(NameRequest, of="c")
    free(three, "c", "vm")
    three.answer("a", ChangePool("other", None, pool("other", "10.1.0.0/24")))
    three.run(0.2)
    three.start("c")
    remove(three, "c", "a")
    three.lose()
    three.run(5)

    assert held(three, "abc") == {}


@pytest.mark.slow
@pytest.mark.parametrize("is_replicated", [True, False])
@pytest.mark.parametrize("is_removed_first", [True, False])
def test_a_reclaimed_allocation_of_a_snapshot_loses_to_its_successor(
    three: Cluster, *, is_replicated: bool, is_removed_first: bool
) -> None:
    """The new identity has got the old address back from another node before it can read the records."""
    (old,) = three.allocate("c", "", Allocate("vm", durable=True, at=1)).client_addresses
    three.run(2 if is_replicated else 0)
    snapshot = dict(three.hosts["c"].disk)
    free(three, "c", "vm")
    three.allocate("a", "", Allocate("pod", wants=(Want(family=old.family, within=(old.range,)),)))
    free(three, "a", "pod")
    new = three.allocate("c", "", Allocate("vm", durable=True, at=100)).client_addresses
    three.run(2)
    three.lose(NameRequest, of="c")
    restore(three, "c", snapshot)
    three.run(2)
    if is_removed_first:
        remove(three, "c", "a")
    three.lose()
    three.run(5)

    assert held(three, "abc") == {"vm": new}


def unconfirmed(made: Cluster, name: str) -> str:
    """What `check` says about the keys of a daemon that may have been released."""
    problems = made.answer(name, GetCheck()).problems
    return "".join(problem.detail for problem in problems if problem.kind == "allocation-unconfirmed")


@pytest.mark.slow
def test_keys_keep_their_origin_through_the_removal_of_their_heir() -> None:
    """`--release-durable` selects by this label, and the node needs it to get a renamed key back."""
    made, members = Cluster(), "abc"
    made.form("abcd", pool("p", "10.0.0.0/21"))
    made.run(5)
    had = {key: give(made, "d", key, cluster_wide=key == "vip") for key in ("vm", "vip")}
    made.run(2)
    made.crash("d")
    remove(made, "d", "a")
    (heir,) = (name for name in members if held(made, name))
    members = members.replace(heir, "")
    for name in members:
        give(made, name, "vm")
    made.crash(heir)
    remove(made, heir, members[0])

    kept = [each for name in members for each in made.answer(name, GetAllocations()).allocations]
    labels = ((KEPT_FROM_LABEL, "d"),)
    assert {each.key: each.labels for each in kept if each.labels} == {"vm of d": labels, "vip": labels}
    made.start("d")
    made.run(10)
    assert give(made, "d", "vm") == had["vm"]


@pytest.mark.slow
def test_a_key_without_proof_is_reported_until_its_client_repeats_it(three: Cluster) -> None:
    """A snapshot from a partition cannot show which of its keys were released. Both keep their addresses."""
    three.cut = {"c"}
    had = {key: give(three, "c", key) for key in ("released", "running")}
    snapshot = dict(three.hosts["c"].disk)
    free(three, "c", "released")
    three.cut = set()
    restore(three, "c", snapshot)
    remove(three, "c", "a")
    three.start("c")
    three.run(5)

    assert held(three, "abc") == had
    assert ": released, running." in unconfirmed(three, "c")
    give(three, "c", "running")
    assert ": released." in unconfirmed(three, "c")
    free(three, "c", "released")
    assert not unconfirmed(three, "c")


@pytest.mark.slow
def test_a_record_that_only_the_removal_finds_is_kept_and_reported() -> None:
    """The record has reached one of five electors, which the recall misses. Its machine may still run."""
    made = Cluster()
    made.form("abcde", pool("p", "10.0.0.0/21"))
    made.run(5)
    made.cut = {"a", "e"}
    first = give(made, "e", "vm")
    made.run(0.05)
    made.lose_disk("e")
    made.cut = set()
    made.lose(NameReply, of="a")
    made.start("e")
    second = give(made, "e", "vm")
    made.lose()
    remove(made, "e", "a")

    assert held(made, "abcde") == {"vm": second, "vm of e": first}
    assert ": vm of e." in unconfirmed(made, "e")


@pytest.mark.slow
def test_a_key_that_is_reclaimed_before_the_recall_gets_its_later_ttl(three: Cluster) -> None:
    """The heir returns only the address, so the daemon must still compare the key with its record."""
    three.allocate("c", "", Allocate("vm", durable=True, ttl_s=600))
    three.run(2)
    snapshot = dict(three.hosts["c"].disk)
    three.allocate("c", "", Allocate("vm", durable=True, ttl_s=86_400))
    three.run(2)
    three.crash("c")
    remove(three, "c", "a")
    three.lose(NameRequest, of="c")
    restore(three, "c", snapshot)
    three.run(2)
    three.lose()
    three.run(5)

    assert [each.ttl_s for each in three.answer("c", GetAllocations()).allocations] == [86_400]


@pytest.mark.slow
def test_a_name_that_arrives_before_the_recall_keeps_its_address(three: Cluster) -> None:
    """The snapshot lists the name's address for a key that was released."""
    (old,) = give(three, "c", "vm")
    three.run(2)
    snapshot = dict(three.hosts["c"].disk)
    free(three, "c", "vm")
    want = Want(family=old.family, within=(old.range,))
    three.allocate("a", "", Allocate("pod", wants=(want,), name="db", sticky=True))
    free(three, "a", "pod")
    three.drop = lambda name, send: (
        name == "c"
        and any(
            isinstance(it, NameRequest) or (isinstance(it, SpaceRequest) and it.key) for it in messages(send)
        )
    )
    restore(three, "c", snapshot)
    request = three.ask("c", Allocate("pod", name="db", sticky=True, wait_s=20), 4)
    three.lose()
    three.run(10)

    assert three.responses[request].allocation.client_addresses == (old,)
