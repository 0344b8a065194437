"""A host that boots without its peers starts containers, but gives out no address that is in use."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

import pytest

from ring.address import Family, Range
from support.cluster import Cluster, messages, pool
from support.mutation import Mutation
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.messages.identity import WitnessReply
from weaveipam.core.protocol.messages.names import NameRequest
from weaveipam.core.protocol.records import ConfirmedBoot, LastResortRange, RecordKey
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Want
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.membership import Leave, RemovePeers
from weaveipam.core.protocol.requests.settings import ConfirmDisk, SetCordoned
from weaveipam.core.protocol.values import NodeBlock, Order, Pool
from weaveipam.core.requests.supply import Supply
from weaveipam.core.state.last_resort import is_host_bound
from weaveipam.core.transfer.donor import Donor

pytestmark = [pytest.mark.slow, pytest.mark.computes]

PODS = pool("pods", "10.0.0.0/22")
ALONE_S = 3.0
"""Seconds after which a daemon that has started serves without its peers."""


def formed(names: str = "abc", *pools: Pool) -> Cluster:
    """A cluster whose daemons know their boots."""
    it = Cluster()
    it.has_boot_ids = True
    it.form(names, *(pools or [PODS]))
    it.run(3)
    return it


def pod(key: str, **fields: Any) -> Allocate:
    """The request of a container."""
    return replace(Allocate(f"cni/pods/{key}/eth0", boot="boot"), **fields)


def addresses(it: Cluster, at: str, requests: Iterable[Allocate]) -> set[int]:
    """Sends the requests, all of which must succeed, and returns their addresses."""
    return {it.allocate(at, each.key, each).addresses[0].range.start for each in requests}


def pods(it: Cluster, at: str, count: int, prefix: str = "") -> set[int]:
    """Starts containers, and returns their addresses."""
    return addresses(it, at, (pod(f"{prefix}{at}{number}") for number in range(count)))


def machines(it: Cluster, at: str, count: int) -> set[int]:
    """Makes durable allocations, and returns their addresses."""
    return addresses(it, at, (Allocate(f"vm-{at}{number}", durable=True) for number in range(count)))


def stored(it: Cluster, at: str, *, quarantined: bool = False) -> set[int]:
    """The boot reserve, or the quarantined addresses, on a host's disk."""
    records = map(codec.decode_record, it.hosts[at].disk.values())
    return {
        address
        for record in records
        if isinstance(record, LastResortRange) and (record.quarantined_at is not None) == quarantined
        for address in range(record.range.start, record.range.stop)
    }


def boot_alone(it: Cluster, name: str, disk: dict[RecordKey, bytes] | None = None) -> None:
    """Boots a host in a network partition, with its own disk or with a snapshot."""
    it.lose_power(name)
    if disk is not None:
        it.hosts[name].disk, it.hosts[name].synced = dict(disk), dict(disk)
    it.cut = {name}
    it.start(name)
    it.run(ALONE_S)


def remove(it: Cluster, name: str, at: str, **fields: Any) -> None:
    """Powers a host off, removes its daemon, and waits for the cooldown of its addresses."""
    it.lose_power(name)
    for _ in range(20):
        it.run(1)
        if it.answer(at, replace(RemovePeers((name,)), **fields)).removed:
            it.run(6)
            return
    pytest.fail(f"{name} was not removed")


def is_waiting(it: Cluster, at: str, request: Allocate) -> bool:
    """Whether a request is rejected after its wait, with the command that confirms the disk."""
    response = it.answer(at, replace(request, wait_s=0.5))
    return (
        isinstance(response, Refusal)
        and response.reason is Reason.NOT_READY
        and f"`weaveipam confirm-disk` on {at}" in response.detail
    )


def test_a_late_joiner_starts_110_containers_after_a_boot() -> None:
    """With 256 addresses per node, a node replaces all its containers, even though their addresses cool."""
    it = formed()
    it.add("d", join="a")
    it.run(8)
    before = pods(it, "d", 110, "old")
    it.run(1)

    boot_alone(it, "d")
    for number in range(110):
        it.answer("d", Release(pod(f"oldd{number}").key))

    assert len(pods(it, "d", 110)) == len(before) == 110


def test_a_reserve_that_grows_late_has_no_gaps() -> None:
    """When the even share grows, the reserve includes the running containers, so no peer splits its range."""
    it = formed("abcdef")
    pods(it, "a", 40, "old")
    release(it, "a", (pod(f"olda{number}") for number in range(20)))
    running = pods(it, "a", 20)
    assert not running <= stored(it, "a")

    remove(it, "f", "a")

    reserve = stored(it, "a")
    assert running <= reserve
    assert len(reserve) == 128


KINDS = {
    "small": pool("pods", "10.0.0.0/26"),
    "large": PODS,
    "manual": replace(PODS, manual=True),
    "sequential": replace(PODS, order=Order.SEQUENTIAL),
    "per-node": replace(PODS, per_node=(NodeBlock(Family.V4, 24),)),
}
FIRST = PODS.ranges[0].range.start
ANY = Want(pools=("pods",))
RANGE = Want(Family.V4, ("pods",), (Range(FIRST + 8, FIRST + 40),), ranged=True, shared=True)


def exactly(address: int) -> tuple[Want, ...]:
    """The wants of a request for a static IP."""
    return (Want(Family.V4, ("pods",), (Range(address, address + 1),)),)


def release(it: Cluster, at: str, requests: Iterable[Allocate]) -> None:
    """Releases the keys of some requests."""
    for request in requests:
        assert it.answer(at, Release(request.key)).allocations


@pytest.mark.parametrize("is_clean", [True, False], ids=["shutdown", "power-cut"])
@pytest.mark.parametrize(("kind", "want"), [*((kind, ANY) for kind in KINDS), ("manual", RANGE)])
def test_a_host_restarts_its_containers_in_any_pool(kind: str, want: Want, is_clean: bool) -> None:
    """All start again, and the one with a static IP gets it although it starts last."""
    it = formed("abc", KINDS[kind])
    dynamic = [pod(f"old{number}", wants=(want,)) for number in range(6)]
    address = max(addresses(it, "b", dynamic)) + 2
    static = pod("dns", wants=exactly(address))
    addresses(it, "b", [static])
    if is_clean:
        release(it, "b", [*dynamic, static])
    it.run(2)

    boot_alone(it, "b", dict(it.hosts["b"].disk) if is_clean else None)
    if not is_clean:
        release(it, "b", [*dynamic, static])

    started = addresses(it, "b", (pod(f"new{number}", wants=(want,)) for number in range(6)))
    assert addresses(it, "b", [pod("dns-again", wants=exactly(address))]) == {address}
    assert len(started - {address}) == 6


@pytest.mark.parametrize("kind", KINDS)
def test_a_snapshot_duplicates_no_address_in_any_pool(kind: str) -> None:
    """Neither machines nor the containers of other hosts get the addresses that containers have released."""
    it = formed("abc", KINDS[kind])
    containers = [pod(f"old{number}", wants=(ANY,)) for number in range(4)]
    addresses(it, "a", containers)
    release(it, "a", containers)
    it.run(40)
    snapshot = dict(it.hosts["a"].disk)
    live = addresses(it, "a", (Allocate(f"vm{number}", wants=(ANY,), durable=True) for number in range(20)))
    live |= addresses(it, "b", (pod(f"other{number}", wants=(ANY,)) for number in range(20)))

    boot_alone(it, "a", snapshot)

    assert not live & addresses(it, "a", containers)


@pytest.mark.parametrize(
    ("kind", "size_max"), [("small", 20), ("manual", 128), ("sequential", 2), ("per-node", 18)]
)
def test_short_lived_containers_do_not_enlarge_the_reserve(kind: str, size_max: int) -> None:
    """A host that runs one container at a time reuses a few addresses."""
    it = formed("abc", KINDS[kind])
    for number in range(size_max + 10):
        container = pod(f"job{number}", wants=(ANY,))
        addresses(it, "a", [container])
        release(it, "a", [container])
        it.run(it.hosts["a"].settings.allocation.cooldown_s + 0.1)

    assert 0 < len(stored(it, "a")) <= size_max


def test_a_full_pool_takes_a_static_address_last() -> None:
    """Machines use up the rest of a reserve before they get the address of a stopped container."""
    it = formed("ab", KINDS["small"])
    containers = [pod("dns", wants=exactly(FIRST + 20)), pod("web", wants=(ANY,))]
    addresses(it, "a", containers)
    release(it, "a", containers)
    it.run(40)

    assert FIRST + 20 not in machines(it, "b", 63)
    assert FIRST + 20 in machines(it, "b", 64)


def test_a_sticky_name_gets_no_address_of_the_reserve() -> None:
    """The name outlives the boot, although its request comes from a container."""
    it = formed()
    reserve = stored(it, "a")

    assert not reserve & addresses(it, "a", [pod("one", name="db", sticky=True)])
    assert stored(it, "a") == reserve


def test_an_unconfirmed_disk_does_not_use_its_quarantine() -> None:
    """The removed host may be running containers with those addresses."""
    it = formed()
    remove(it, "c", "a")
    heir = next(name for name in "ab" if stored(it, name, quarantined=True))
    reserve = stored(it, heir)
    boot_alone(it, heir)

    assert pods(it, heir, len(reserve)) == reserve
    assert is_waiting(it, heir, pod("one-too-many"))


def test_an_unconfirmed_disk_grants_nothing() -> None:
    """It may have granted the same addresses since its snapshot."""
    it = formed("ab")
    machines(it, "a", 1)
    it.run(2)
    it.lose_power("a")
    it.lose(WitnessReply)
    it.start("a")
    it.run(8)
    assert not it.status("a").disk_confirmed
    owned = it.status("a").pools[0].owned

    it.ask("b", Allocate("static", wants=exactly(FIRST + 100)), 3)
    it.ask("b", Allocate("other", wants=exactly(FIRST + 900)), 3)

    assert it.status("a").pools[0].owned == owned


@pytest.mark.parametrize(
    ("request_", "cause"),
    [
        (pod("second"), "its 1 matching addresses in pool pods are in use"),
        (pod("static", wants=exactly(FIRST + 9)), "no container here has had the requested address"),
        (pod("other", wants=(Want(pools=("unused",)),)), "no matching address in pool unused"),
        (Allocate("vm", durable=True), "it serves only containers"),
    ],
    ids=["used-up", "static", "unused-pool", "machine"],
)
def test_the_error_says_why_the_reserve_does_not_help(request_: Allocate, cause: str) -> None:
    """It does not claim to serve containers while it rejects one."""
    it = formed("ab", KINDS["small"], replace(pool("unused", "10.1.0.0/26"), manual=True))
    pods(it, "a", 1)
    it.run(2)
    boot_alone(it, "a")

    assert cause in it.answer("a", replace(request_, wait_s=0.5)).detail


def test_docker_and_the_node_itself_use_the_reserve() -> None:
    """These clients send no boot ID, but end with the boot too."""
    it = formed()
    boot_alone(it, "a")

    requests = [Allocate("docker/auto/0a1b2c3d", packed=False), Allocate("routes/a/ipv4", durable=True)]
    assert addresses(it, "a", requests) < stored(it, "a")


def test_keys_and_names_on_the_disk_keep_their_addresses() -> None:
    """An unconfirmed daemon repeats its durable allocations, and gives a sticky name to its next pod."""
    it = formed()
    durable, sticky = machines(it, "a", 1), addresses(it, "a", [pod("one", name="db", sticky=True)])
    it.answer("a", Release(pod("one").key))
    it.run(1)

    boot_alone(it, "a")

    assert machines(it, "a", 1) == durable
    assert addresses(it, "a", [pod("two", name="db", sticky=True)]) == sticky


def test_only_containers_are_released_until_the_disk_is_confirmed() -> None:
    """A release must not succeed if an heir or an elector may still have the key."""
    it = formed()
    machines(it, "a", 1)
    boot_alone(it, "a")
    pods(it, "a", 1)

    for key in ("vm-a0", "allocated-after-a-snapshot"):
        assert "confirm-disk" in it.answer("a", Release(key)).detail
    assert it.answer("a", Release(pod("a0").key)).allocations


def test_a_snapshot_gives_out_nothing_that_was_allocated_since() -> None:
    """Neither machines on the host nor a peer that borrows almost the whole pool get its boot reserve."""
    it = formed()
    snapshot = dict(it.hosts["a"].disk)
    live = machines(it, "a", 20) | pods(it, "b", 740)

    boot_alone(it, "a", snapshot)

    assert not live & pods(it, "a", 128)
    assert is_waiting(it, "a", pod("one-too-many"))


def test_a_removed_node_gives_out_nothing_that_its_heirs_use() -> None:
    """An heir borrows from the other members before it uses an inherited address."""
    it = formed()
    remove(it, "a", "b")
    live = pods(it, "b", 500) | machines(it, "c", 20)

    boot_alone(it, "a")

    assert not live & pods(it, "a", 110)


def test_the_quarantine_survives_a_restart_of_the_heirs() -> None:
    """Heirs that restart still use inherited addresses last."""
    it = formed()
    reserve = stored(it, "a")
    remove(it, "a", "b")
    for name in "bc":
        it.crash(name)
        it.start(name)
    it.run(7)

    assert not reserve & (pods(it, "b", 300) | pods(it, "c", 300))


@pytest.mark.parametrize("request_", [Leave(), SetCordoned(cordoned=True)], ids=["leave", "drain"])
def test_a_reserve_that_is_handed_over_is_quarantined(request_: Leave | SetCordoned) -> None:
    """A snapshot from before a leave or a drain is as safe as the disk of a removed node."""
    it = formed()
    snapshot, reserve = dict(it.hosts["a"].disk), stored(it, "a")
    it.ask("a", request_, 10)
    assert stored(it, "b", quarantined=True) | stored(it, "c", quarantined=True) == reserve
    live = pods(it, "b", 700)

    boot_alone(it, "a", snapshot)

    assert not live & pods(it, "a", 110)


def test_a_cordoned_node_that_may_stay_keeps_its_reserve() -> None:
    """A node that is drained for a reboot can start its containers afterwards."""
    it = formed()
    reserve = stored(it, "a")
    it.ask("a", SetCordoned(cordoned=True, may_stay=True), 10)

    assert stored(it, "a") == reserve
    assert it.status("a").pools[0].owned == len(reserve)


@pytest.mark.parametrize(
    "request_",
    [
        Allocate("vm", durable=True),
        Allocate("lease", ttl_s=60),
        pod("durable", durable=True),
        pod(
            "static",
            wants=(
                Want(
                    Family.V4, within=(Range(PODS.ranges[0].range.start + 5, PODS.ranges[0].range.start + 6),)
                ),
            ),
        ),
        pod("small", wants=(Want(pools=("small",)),)),
    ],
    ids=lambda request: request.key,
)
def test_other_requests_wait_for_the_operator(request_: Allocate) -> None:
    """A request that the boot reserve cannot serve waits, and succeeds as soon as the disk is confirmed."""
    it = formed("abc", PODS, pool("small", "10.1.0.0/26"))
    boot_alone(it, "a")
    assert is_waiting(it, "a", request_)
    assert "disk-unconfirmed" in [problem.kind for problem in it.answer("a", GetCheck()).problems]

    waiting = it.ask("a", request_, 0.1)
    assert it.answer("a", ConfirmDisk()).disk_confirmed

    assert isinstance(it.responses[waiting], Allocated)
    assert "disk-unconfirmed" not in [problem.kind for problem in it.answer("a", GetCheck()).problems]


def test_a_member_confirms_the_disk_when_the_partition_heals() -> None:
    """A waiting request is served once the daemon has reached its peers."""
    it = formed()
    boot_alone(it, "a")
    waiting = it.ask("a", Allocate("vm", durable=True), 1)

    it.cut = set()
    it.run(6)

    assert isinstance(it.responses[waiting], Allocated)
    assert "disk-confirmed" in it.events("a")


def test_members_confirm_a_disk_whose_last_counter_they_have_not_received() -> None:
    """Once all members have responded, nobody is left who could know more, so the daemon does not wait."""
    it = formed()
    it.cut = {"a"}
    machines(it, "a", 1)
    it.run(1)
    boot_alone(it, "a")

    it.cut = set()
    it.run(6)

    assert "disk-confirmed" in it.events("a")


def test_an_unconfirmed_disk_replicates_no_record() -> None:
    """Its keys may have been released since, and electors that have forgotten that would store them again."""
    it = formed()
    machines(it, "a", 1)
    addresses(it, "a", (Allocate(f"claim-{number}", cluster_wide=True, durable=True) for number in range(6)))
    it.lose_power("a")
    it.lose(WitnessReply)
    it.sent.clear()

    it.start("a")
    it.run(8)

    assert "disk-confirmed" not in it.events("a")
    sent = [message for name, send in it.sent if name == "a" for message in messages(send)]
    assert [] == [message for message in sent if isinstance(message, NameRequest) and message.entries]


def test_a_member_exposes_a_snapshot_when_the_partition_heals() -> None:
    """The daemon takes a new identity instead, and its containers keep their addresses."""
    it = formed()
    snapshot = dict(it.hosts["a"].disk)
    machines(it, "a", 1)
    it.run(1)
    boot_alone(it, "a", snapshot)
    started = pods(it, "a", 3)

    it.cut = set()
    it.run(8)

    assert "next-life" in it.events("a")
    assert "disk-confirmed" not in it.events("a")
    assert pods(it, "a", 3) == started


def test_peers_that_have_all_booted_confirm_each_other() -> None:
    """Two of three hosts suffice after a power failure, even if the first has already served alone."""
    it = formed()
    for name in "abc":
        it.lose_power(name)
    it.start("a")
    it.run(ALONE_S)
    it.start("b")
    it.run(12)

    assert it.status("a").disk_confirmed
    assert it.status("b").disk_confirmed


def test_a_restart_neither_needs_nor_gives_a_confirmation() -> None:
    """Only a boot makes a daemon distrust its disk, and only a confirmation ends that."""
    it = formed()
    it.cut = {"a"}
    it.crash("a")
    it.start("a")
    it.run(ALONE_S)
    assert machines(it, "a", 1)

    boot_alone(it, "a")
    it.crash("a")
    it.start("a")
    it.run(ALONE_S)
    assert is_waiting(it, "a", Allocate("other", durable=True))


def test_a_single_node_trusts_its_disk() -> None:
    """A cluster of one has no reserve, and needs no confirmation."""
    it = formed("a")
    boot_alone(it, "a")

    assert machines(it, "a", 1) == {PODS.ranges[0].range.start}
    assert not stored(it, "a")


def test_removing_the_only_peer_confirms_the_disk() -> None:
    """The survivor of two nodes serves all clients again once the other is removed."""
    it = formed("ab")
    it.lose_power("b")
    boot_alone(it, "a")
    assert is_waiting(it, "a", Allocate("vm", durable=True))

    remove(it, "b", "a", survivors=("a",))

    assert machines(it, "a", 1)


@pytest.mark.parametrize("kind", ["small", "large"])
def test_a_store_of_an_earlier_release_gets_a_reserve(kind: str) -> None:
    """The first start after an upgrade serves as before, and builds the reserve around the containers."""
    it = Cluster()
    it.form("abc", KINDS[kind])
    it.run(3)
    running = pods(it, "b", 20)
    it.has_boot_ids = True

    it.crash("b")
    it.start("b")
    it.run(1)

    assert running <= stored(it, "b")
    assert ConfirmedBoot("1").record_key in it.hosts["b"].disk


def test_the_whole_pool_can_be_used() -> None:
    """Machines get the reserves and the quarantined addresses last, and `exhausted` means none is left."""
    it = formed("abc", pool("pods", "10.0.0.0/24"))
    remove(it, "c", "a")
    last = stored(it, "a", quarantined=True) | stored(it, "b", quarantined=True)
    last |= stored(it, "a") | stored(it, "b")

    assert not last & machines(it, "a", 256 - len(last))
    assert len(machines(it, "a", 256)) == 256
    assert it.answer("a", Allocate("one-too-many")).reason is Reason.EXHAUSTED


@pytest.mark.parametrize("others", [0, 200], ids=["ordinary", "last-resort"])
def test_a_new_node_gets_its_headroom_from_a_quarantine_last(others: int) -> None:
    """Heirs grant the addresses of a removed node only if machines have used up their other blocks."""
    it = formed()
    reserve = stored(it, "a")
    remove(it, "a", "b")
    quarantined = stored(it, "b", quarantined=True) | stored(it, "c", quarantined=True)
    for name in "bc":
        machines(it, name, others)

    it.add("d", join="b")
    it.run(8)

    assert len(stored(it, "d")) >= 110
    assert reserve <= quarantined
    assert bool(stored(it, "d") & quarantined) == bool(others)


def test_a_static_address_is_taken_out_of_the_reserve() -> None:
    """An explicit request gets a reserve address from any daemon, which leaves the rest in place."""
    it = formed()
    reserve = stored(it, "a")
    first, second = sorted(reserve)[:2]

    for at, address in (("a", first), ("b", second)):
        want = Want(Family.V4, within=(Range(address, address + 1),))
        assert addresses(it, at, [Allocate(f"static-{at}", wants=(want,), durable=True)]) == {address}

    assert stored(it, "a") == reserve - {first, second}


def test_a_refill_spares_the_quarantine_until_the_pool_runs_out() -> None:
    """A daemon that is below its watermark, but has addresses left, does not prefetch quarantined ones."""
    it = formed()
    reserve = stored(it, "c")
    remove(it, "c", at="a")
    quarantined = stored(it, "a", quarantined=True) | stored(it, "b", quarantined=True)

    pods(it, "a", 1021 - len(quarantined) - len(stored(it, "b")) - 40)
    it.run(20)

    assert reserve <= stored(it, "a", quarantined=True) | stored(it, "b", quarantined=True)


@pytest.mark.parametrize(("count", "reconnects"), [(1, False), (40, True)])
def test_machines_in_a_partition_leave_room_for_110_containers(count: int, reconnects: bool) -> None:
    """A node that owns only its reserve gives up little of it for other clients, and replaces the rest."""
    it = formed("a", pool("pods", "10.0.0.0/23"))
    it.add("b", join="a")
    it.run(8)
    it.cut = {"b"}
    it.run(10)
    machines(it, "b", count)
    assert len(stored(it, "b")) < 128
    if reconnects:
        it.cut = set()
        it.run(20)

    boot_alone(it, "b")

    assert len(pods(it, "b", 110)) == 110


def test_a_snapshot_does_not_take_back_what_it_has_granted_since() -> None:
    """The only elector marks its peer as absent, but does not renew its outdated tokens."""
    it = formed("a", pool("pods", "10.0.0.0/23"))
    it.add("b", join="a")
    it.run(8)
    addresses(it, "b", [Allocate("db", sticky=True)])  # its decision puts b on the roster
    it.run(2)
    snapshot = dict(it.hosts["a"].disk)
    pods(it, "b", 300)
    boot_alone(it, "a", snapshot)
    it.run(60)

    it.cut = set()
    it.run(8)

    assert "next-life" in it.events("a")
    assert "ownership-lost" not in it.events("b")


DEFECTS = {
    "sticky-is-host-bound": (
        Mutation(is_host_bound, "request.sticky", "False"),
        test_a_sticky_name_gets_no_address_of_the_reserve,
    ),
    "old-disk-uses-its-quarantine": (
        Mutation(
            Supply._take_from_reserve,
            "subtract(ranges.reserve, ranges.static)",
            "subtract(ranges.both, ranges.static)",
        ),
        test_an_unconfirmed_disk_does_not_use_its_quarantine,
    ),
    "old-disk-grants": (
        Mutation(Donor.can_receive, "self._local.readiness.trusts_disk", "True"),
        test_an_unconfirmed_disk_grants_nothing,
    ),
}


@pytest.mark.parametrize(("defect", "test"), DEFECTS.values(), ids=DEFECTS)
def test_a_planted_defect_is_found(defect: Mutation, test: Callable[[], None]) -> None:
    """The tests above fail if the code that they protect is wrong."""
    with defect.applied(), pytest.raises(AssertionError):
        test()
