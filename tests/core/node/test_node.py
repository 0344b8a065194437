"""Several nodes in virtual time: forming, allocating, transfers, partitions, crashes."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.forming.other_clusters import REPORT_INTERVAL_S
from weaveipam.core.node.startup import REJOIN_S
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import (
    DATAGRAM_BYTES_MAX,
    Channel,
    Effect,
    Level,
    Persist,
    Report,
    Send,
    SendMessage,
)
from weaveipam.core.protocol.messages import Header, Message
from weaveipam.core.protocol.messages.anti_entropy import MemberShare, RingShare, Sync, Synced, TableDigest
from weaveipam.core.protocol.messages.forming import Inquiry, InquiryReply
from weaveipam.core.protocol.messages.membership import Ack, Ping, Rumour
from weaveipam.core.protocol.messages.transfer import (
    Grant,
    GrantAck,
    Need,
    RefusalReason,
    SpaceRefusal,
    SpaceRequest,
)
from weaveipam.core.protocol.records import PendingGrant
from weaveipam.core.protocol.requests import Reason, Refusal, Request
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocated,
    Collect,
    GetAllocations,
    Lookup,
    LookupResult,
    Release,
    Released,
    Want,
)
from weaveipam.core.protocol.values import Allocation, ClusterGenesis, Endpoint, MemberState, RingId

V4 = RingId("default", Family.V4)


def starts(*allocations: Allocation) -> list[int]:
    """The first address of each allocation."""
    return [address.range.start for allocation in allocations for address in allocation.addresses]


def owners(cluster: Cluster, name: str, ring: RingId = V4) -> dict[str, int]:
    """The number of addresses of each peer, as one daemon knows it."""
    sizes: dict[str, int] = {}
    for run in cluster.ring(name, ring).runs:
        sizes[run.owner.name] = sizes.get(run.owner.name, 0) + run.stop - run.start
    return sizes


def test_forms_alone(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A daemon that is the only seed listens for a moment, forms a cluster, and owns all addresses."""
    one = cluster()
    one.add("a", seeds="a", pools=(make_pool("p", "10.0.0.0/24"),))
    one.run(0.1)
    assert "an existing cluster" in one.status("a").why_not_ready
    one.run(0.3)

    assert one.status("a").ready
    assert owners(one, "a") == {"a": 256}


def test_three_seeds_form_one_cluster_and_share_it(three: Cluster) -> None:
    """Seeds with the same list have one ring, and nearly equal shares."""
    assert len({three.status(name).cluster_id for name in "abc"}) == 1
    assert three.ring("a", V4) == three.ring("b", V4) == three.ring("c", V4)
    sizes = owners(three, "a")
    assert sum(sizes.values()) == 256
    assert min(sizes.values()) >= 256 // 3 - 16


@pytest.mark.slow
@pytest.mark.parametrize("loss", [0.1, 0.4])
@pytest.mark.parametrize("seed", range(5))
def test_forms_under_loss(cluster: MakeCluster, make_pool: MakePool, seed: int, loss: float) -> None:
    """Lost and repeated packets delay the forming of a cluster, and never cause two clusters."""
    lossy = cluster(seed, loss=loss)
    lossy.form("abc", make_pool("p", "10.0.0.0/24"))
    lossy.run(20)

    assert [lossy.status(name).ready for name in "abc"] == [True, True, True]
    assert len({lossy.status(name).cluster_id for name in "abc"}) == 1


def test_waits_for_every_seed(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A missing seed keeps the cluster from forming, and the status names it."""
    two = cluster()
    for name in ("a", "b"):
        two.add(name, seeds="a,b,c", join="a,b,c", pools=(make_pool("p", "10.0.0.0/24"),))
    number = two.ask("a", Allocate("k", wait_s=1.0), wait_s=5)

    assert not two.status("a").ready
    assert "seed c has not responded" in two.status("a").why_not_ready
    assert isinstance(two.responses[number], Refusal)
    assert two.responses[number].reason is Reason.NOT_READY


def test_seeds_with_different_lists_do_not_form(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Seeds with different seed lists form no cluster, and both sides report the difference."""
    odd = cluster()
    pools = (make_pool("p", "10.0.0.0/24"),)
    odd.add("a", seeds="a,b", join="b", pools=pools)
    odd.add("b", seeds="b,a,c", join="a", pools=pools)
    odd.run(5)

    assert not odd.status("a").ready
    assert not odd.status("b").ready
    assert {"seeds-differ"} <= odd.events("a") & odd.events("b")


def test_a_seed_that_lost_its_disk_never_forms_a_second_cluster(
    cluster: MakeCluster, make_pool: MakePool
) -> None:
    """A seed that crashes just after storing the genesis, and loses its disk, forms no second cluster."""
    one = cluster()
    pools = (make_pool("p", "10.0.0.0/24"),)
    one.form("ab", *pools)
    one.drop = lambda name, send: name == "a" and codec.decode_packet(send.packet)[0].cluster_id != bytes(8)
    one.run(2)
    assert one.status("a").ready
    assert not one.status("b").ready
    one.lose_disk("a")
    one.drop = lambda _name, _send: False
    one.start("a")
    one.run(5)

    assert not one.status("a").ready
    assert "earlier identity" in one.status("a").why_not_ready


@pytest.mark.slow
def test_a_late_daemon_joins_and_gets_addresses(three: Cluster) -> None:
    """A daemon that joins late gets addresses before any client asks."""
    three.add("d", join="b")
    three.run(5)

    assert three.status("d").ready
    assert owners(three, "a")["d"] > 0
    assert len(starts(three.allocate("d", "k"))) == 1


def test_repeating_a_key_gives_the_same(three: Cluster) -> None:
    """A repeated request gets the same allocation, and takes no more addresses."""
    first = three.allocate("a", "k")

    assert first == three.allocate("a", "k")
    assert sum(use.used for use in three.status("a").pools) == 1


def test_addresses_are_unique_across_daemons(three: Cluster) -> None:
    """Keys at different daemons get different addresses."""
    given = [three.allocate(name, f"{name}{i}") for i in range(60) for name in "abc"]

    assert len(set(starts(*given))) == 180


def test_local_allocation_sends_nothing(three: Cluster) -> None:
    """With enough free local addresses, an allocation succeeds immediately, without a packet."""
    before = len(three.sent)
    number = three.ask("a", Allocate("k"))

    assert isinstance(three.responses[number], Allocated)
    assert before == len(three.sent)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("loss", [0.0, 0.15])
def test_exact_exhaustion(cluster: MakeCluster, make_pool: MakePool, seed: int, loss: float) -> None:
    """Any daemon can allocate every address of a pool. Then the refusal is `exhausted`."""
    small = cluster(seed, loss=loss)
    small.form("abc", make_pool("p", "10.0.0.0/26"))
    small.run(10)
    numbers = [small.ask("abc"[i % 3 if seed % 2 else 0], Allocate(f"k{i}", wait_s=30)) for i in range(64)]
    small.run(30)
    answers = [small.responses[number] for number in numbers]

    assert [answer for answer in answers if not isinstance(answer, Allocated)] == []
    assert len(set(starts(*(answer.allocation for answer in answers)))) == 64
    refusal = small.answer("b", Allocate("one too many", wait_s=10))
    assert isinstance(refusal, Refusal)
    assert refusal.reason is Reason.EXHAUSTED
    assert "pool p is full (64 of 64 in use). Add a range" in refusal.detail


def test_exhausted_names_unreachable_members(three: Cluster) -> None:
    """The refusal for an exhausted pool gives the number of free addresses at each dead member."""
    three.crash("c")
    three.run(5)
    lost = owners(three, "a")["c"]
    for i in range(256 - lost):
        three.allocate("ab"[i % 2], f"k{i}")
    refusal = three.answer("a", Allocate("one too many"))

    assert isinstance(refusal, Refusal)
    assert f"{lost} addresses belong to c, which is unreachable" in refusal.detail


@pytest.mark.slow
def test_both_sides_of_a_partition_allocate(three: Cluster) -> None:
    """An isolated daemon uses its own addresses. Afterwards all agree, and none was allocated twice."""
    three.cut = {"c"}
    three.run(3)
    given = [three.allocate(name, f"{name}{i}") for i in range(40) for name in "abc"]
    assert three.states("a")["c"] is MemberState.DEAD
    assert three.states("c")["a"] is MemberState.DEAD
    three.cut = set()
    three.run(10)

    assert len(set(starts(*given))) == 120
    assert set(three.states("a").values()) == set(three.states("c").values()) == {MemberState.ALIVE}
    assert three.ring("a", V4) == three.ring("b", V4) == three.ring("c", V4)


@pytest.mark.parametrize("which", [Grant, GrantAck])
def test_a_grant_survives_the_loss_of_its_first_message(three: Cluster, which: type) -> None:
    """A lost grant is repeated, also if only its acknowledgement is lost."""
    lost: list[Send] = []

    def drop(_name: str, send: Send) -> bool:
        told = codec.decode_packet(send.packet)[1]
        hit = not lost and any(isinstance(message, which) for message in told)
        if hit:
            lost.append(send)
        return hit

    three.drop = drop
    for i in range(120):
        three.allocate("a", f"k{i}")
    three.run(5)

    assert len(lost) == 1
    assert [three.status(name).outgoing for name in "abc"] == [0, 0, 0]
    assert sum(owners(three, "a").values()) == 256


@pytest.mark.slow
def test_a_grant_survives_a_crash_of_its_sender(three: Cluster) -> None:
    """A donor that crashes after it has stored a grant repeats it after its restart."""
    three.lose(Grant)
    numbers = [three.ask("a", Allocate(f"k{i}", wait_s=60)) for i in range(120)]
    three.run(1)
    donors = [name for name in "bc" if three.status(name).outgoing]
    assert donors
    for name in donors:
        three.crash(name)
        three.start(name)
    three.drop = lambda _name, _send: False
    three.run(10)

    assert all(isinstance(three.responses[number], Allocated) for number in numbers)
    assert [three.status(name).outgoing for name in "abc"] == [0, 0, 0]


def test_a_restart_keeps_every_answered_allocation(three: Cluster) -> None:
    """Every confirmed allocation survives a restart, and no other key gets its address."""
    before = [three.allocate("a", f"k{i}") for i in range(30)]
    three.answer("a", Release(key="k3"))
    three.crash("a")
    three.start("a")
    three.run(3)
    again = [three.allocate("a", f"k{i}") for i in range(30) if i != 3]
    more = [three.allocate("a", f"new{i}") for i in range(30)]

    assert [allocation for allocation in before if allocation.key != "k3"] == again
    assert not set(starts(*before)) & set(starts(*more))


@pytest.mark.slow
def test_a_lost_disk_means_a_new_identity(three: Cluster) -> None:
    """A daemon without its store owns nothing of its earlier identity."""
    given = [three.allocate("c", f"k{i}") for i in range(10)]
    three.lose_disk("c")
    three.start("c")
    three.run(5)
    new = [three.allocate("c", f"n{i}") for i in range(10)]

    assert three.status("c").peer == Peer("c", 2)
    assert not set(starts(*given)) & set(starts(*new))
    assert three.states("a")["c"] is MemberState.ALIVE


def test_an_isolated_daemon_serves_alone_after_a_wait(three: Cluster) -> None:
    """An isolated daemon first waits, as its status shows, and then serves from its own addresses."""
    three.crash("a")
    three.cut = {"a"}
    three.start("a")
    three.run(0.5)
    assert three.status("a").state == "syncing"
    three.run(4)

    assert three.status("a").ready
    assert "serving-alone" in three.events("a")


def test_a_claim_moves_one_address(three: Cluster) -> None:
    """A claim transfers one free address from another daemon. If it is in use, the refusal names its node."""
    theirs = next(run for run in three.ring("a", V4).runs if run.owner.name == "b")
    wanted = Want(Family.V4, within=(Range(theirs.stop - 1, theirs.stop),))
    held = three.allocate("b", "theirs")
    taken = Want(Family.V4, within=(held.addresses[0].range,))

    claimed = three.allocate("a", "mine", Allocate("mine", wants=(wanted,)))
    assert starts(claimed) == [theirs.stop - 1]
    refusal = three.answer("a", Allocate("other", wants=(taken,)))
    assert isinstance(refusal, Refusal)
    assert refusal.reason is Reason.IN_USE
    assert "in use at b" in refusal.detail


def test_dual_stack_is_all_or_nothing(cluster: MakeCluster, make_pool: MakePool) -> None:
    """If one family is exhausted, no address of the other one stays taken."""
    dual = cluster()
    dual.add("a", seeds="a", pools=(make_pool("four", "10.0.0.0/31"), make_pool("six", "fd00::/64")))
    both = (Want(Family.V4), Want(Family.V6))
    given = [dual.allocate("a", f"k{i}", Allocate(f"k{i}", wants=both)) for i in range(2)]
    refusal = dual.answer("a", Allocate("k2", wants=both))

    assert [[address.family for address in each.addresses] for each in given] == [[Family.V4, Family.V6]] * 2
    assert isinstance(refusal, Refusal)
    assert refusal.reason is Reason.EXHAUSTED
    assert sum(use.used for use in dual.status("a").pools) == 4


def test_a_release_starts_a_cooldown_and_is_idempotent(three: Cluster) -> None:
    """A release starts a cooldown, and releasing twice is not an error."""
    first = three.allocate("a", "k")
    released = three.answer("a", Release(key="k"))
    again = three.answer("a", Release(key="k"))
    second = three.allocate("a", "k2")

    assert released == Released((first,))
    assert again == Released(())
    assert starts(first) != starts(second)


def test_release_by_address_names_the_owner(three: Cluster) -> None:
    """The refusal for an address of another daemon names that daemon."""
    theirs = next(run for run in three.ring("a", V4).runs if run.owner.name == "b")
    refusal = three.answer("a", Release(address=(Family.V4, theirs.start)))

    assert isinstance(refusal, Refusal)
    assert refusal.reason is Reason.NOT_OWNER
    assert "b" in refusal.detail


def test_release_while_waiting_leaves_nothing(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A release that arrives before the response to an allocation cancels the allocation."""
    lone = cluster()
    lone.add("a", seeds="a,b", join="b", pools=(make_pool("p", "10.0.0.0/24"),))
    number = lone.ask("a", Allocate("k", wait_s=60))
    lone.answer("a", Release(key="k"))
    lone.add("b", seeds="a,b", join="a", pools=(make_pool("p", "10.0.0.0/24"),))
    lone.run(5)

    assert isinstance(lone.responses[number], Refusal)
    assert lone.answer("a", GetAllocations()).allocations == ()


def test_collect_keeps_only_listed_keys(three: Cluster) -> None:
    """A collection keeps the listed keys, and releases all other keys with the prefix."""
    for key in ("cni/x/1", "cni/x/2", "cni/y/1"):
        three.allocate("a", key)
    answer = three.answer("a", Collect("cni/x/", ("cni/x/2",)))

    assert isinstance(answer, Released)
    assert ["cni/x/1"] == [allocation.key for allocation in answer.allocations]


def test_lookup_finds_key_address_and_owner(three: Cluster) -> None:
    """A look-up finds allocations here, and the owners of all other addresses."""
    held = three.allocate("b", "k")
    start = starts(held)[0]

    assert LookupResult(held, Peer("b", 1), "p") == three.answer("b", Lookup(key="k"))
    assert LookupResult(None, Peer("b", 1), "p") == three.answer("a", Lookup(address=(Family.V4, start)))
    assert three.answer("a", Lookup(key="k")).reason is Reason.NOT_FOUND
    assert three.answer("a", Lookup(address=(Family.V4, 1))).reason is Reason.NOT_FOUND


def test_an_allocation_can_become_durable(three: Cluster) -> None:
    """An allocation becomes durable when its key repeats the request and asks for durability."""
    first = three.allocate("a", "k")
    durable = three.allocate("a", "k", Allocate("k", durable=True))
    three.crash("a")
    three.start("a")
    three.run(3)

    assert starts(first) == starts(durable)
    assert durable.durable
    assert durable == three.allocate("a", "k")


def test_an_answer_to_an_earlier_identity_does_not_count(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A daemon that lost its disk does not form a cluster again on a late reply to its earlier identity."""
    two = cluster()
    pools = (make_pool("p", "10.0.0.0/24"),)
    two.add("a", seeds="a,b", join="b", pools=pools)
    two.add("b", seeds="a,b", join="a", pools=pools)
    two.run(0.001)
    two.lose_disk("a")
    two.start("a")
    node = two.running("a")
    late = InquiryReply(Peer("a", 1), None, ("a", "b"), None)
    packet = codec.encode_packet(Header(bytes(8), Peer("b", 1), Endpoint("b", 1)), (late,))

    assert () == node.receive(packet, Endpoint("b", 1), two.now)
    assert not two.status("a").ready


def test_an_identity_that_seems_earlier_becomes_a_later_one(three: Cluster) -> None:
    """If the clock went back before a store was lost, the daemon still ends up with a later identity."""
    host = three.hosts["c"]
    three.lose_disk("c")
    host.peer = Peer("c", 0)
    three.start("c")
    three.run(5)

    assert three.status("c").ready
    assert three.hosts["c"].peer > Peer("c", 1)


def test_a_key_with_other_addresses_is_a_conflict(three: Cluster) -> None:
    """A request for another address with the same key is refused."""
    held = three.allocate("a", "k")
    other = Want(Family.V4, within=(Range(starts(held)[0] + 1, starts(held)[0] + 2),))
    refusal = three.answer("a", Allocate("k", wants=(other,)))

    assert isinstance(refusal, Refusal)
    assert refusal.reason is Reason.CONFLICT


@pytest.mark.parametrize(
    ("request_", "reason"),
    [
        (Allocate(""), Reason.INVALID),
        (Allocate("k" * 513), Reason.INVALID),
        (Allocate("\ud800"), Reason.INVALID),
        (Allocate("k", labels=(("pod", "\udfff"),)), Reason.INVALID),
        (Allocate("k", labels=(("pod", "x" * 513),)), Reason.INVALID),
        (Allocate("k", labels=tuple((str(i), "") for i in range(65))), Reason.INVALID),
        (Allocate("k", network="other"), Reason.NO_SUCH_POOL),
        (Allocate("k", wants=(Want(pools=("green",)),)), Reason.NO_SUCH_POOL),
        (Allocate("k", wants=(Want(Family.V6),)), Reason.INVALID),
        (Allocate("k", wants=(Want(Family.V4, within=(Range(1, 2),)),)), Reason.NOT_FOUND),
        (Allocate("k", wants=(Want(Family.V4, prefix_length=33),)), Reason.INVALID),
        (Allocate("k", wants=(Want(),) * 17), Reason.INVALID),
        (Allocate("k", wants=(Want(Family.V4, within=(Range(1 << 32, 1 << 33),)),)), Reason.INVALID),
        (Lookup(), Reason.INVALID),
        (Lookup(address=(Family.V4, 1 << 32)), Reason.INVALID),
        (Lookup(address=(Family.V6, -1)), Reason.INVALID),
    ],
)
def test_impossible_requests_are_refused_at_once(three: Cluster, request_: Request, reason: Reason) -> None:
    """
    An impossible request is rejected immediately, with the reason.

    If the reason depends on the pools, that takes one round trip to the electors.
    """
    number = three.ask("a", request_, 0.01)

    refusal = three.responses[number]
    assert isinstance(refusal, Refusal)
    assert refusal.reason is reason


def test_an_invalid_wait_ends_at_once(cluster: MakeCluster) -> None:
    """A wait time that is negative or not a number ends immediately."""
    lone = cluster()
    lone.add("a", join="b")
    numbers = [lone.ask("a", Allocate("k", wait_s=wait_s)) for wait_s in (math.nan, -math.inf, -1.0)]
    lone.run(0.1)

    assert [Reason.NOT_READY] * 3 == [lone.responses[number].reason for number in numbers]


def test_a_block_is_aligned_and_belongs_to_its_key(three: Cluster) -> None:
    """A block is aligned, and each of its addresses belongs to its key."""
    block = three.allocate("a", "net", Allocate("net", wants=(Want(Family.V4, prefix_length=28),)))
    what = block.addresses[0].range

    assert (16, 0) == (what.size, what.start % 16)
    assert three.answer("a", Lookup(address=(Family.V4, what.start + 7))).allocation == block


@pytest.mark.parametrize("asked", ["a", "b", "a,b,c"])
def test_a_name_in_use_is_refused(three: Cluster, asked: str) -> None:
    """A second daemon with a running member's name never joins, and reports that member once."""
    impostor = Endpoint("elsewhere", 1)
    three.add("elsewhere", join=asked)
    host = three.hosts["elsewhere"]
    host.peer = Peer("b", 9)
    three.start("elsewhere")
    three.run(3)

    assert impostor == host.settings.endpoint
    assert not three.status("elsewhere").ready
    assert f"in use by {Peer('b', 1)}" in three.status("elsewhere").why_not_ready
    assert [who for who, report in three.reports if report.event == "name-in-use"].count("elsewhere") == 1
    assert three.status("b").ready


def test_an_earlier_identity_gets_no_grant(three: Cluster) -> None:
    """A late request from an earlier identity gets no grant, because the addresses would have no owner."""
    three.lose_disk("c")
    three.start("c")
    three.run(5)
    before = owners(three, "a")
    old = Header(codec_id(three, "a"), Peer("c", 1), Endpoint("c", 1))
    request = SpaceRequest(7, "p", V4, (), 1, Need.FREE)
    node = three.running("a")
    effects = node.receive(codec.encode_packet(old, (request,)), Endpoint("c", 1), three.now)
    told = [
        m for effect in effects if isinstance(effect, Send) for m in codec.decode_packet(effect.packet)[1]
    ]

    assert SpaceRefusal(7, RefusalReason.NOT_READY) in told
    assert before == owners(three, "a")


def test_a_waiting_request_gets_a_released_address(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A waiting request gets a released address if the node has no other free address."""
    full = cluster()
    full.add("a", seeds="a,b", join="a,b", pools=(make_pool("p", "10.0.0.0/30"),))
    full.add("b", seeds="a,b", join="a,b", pools=(make_pool("p", "10.0.0.0/30"),))
    full.run(2)
    for i in range(4):
        full.allocate("ab"[i % 2], f"k{i}")
    full.lose(SpaceRequest)
    number = full.ask("a", Allocate("k4", wait_s=60), wait_s=0.1)
    assert number not in full.responses
    full.answer("a", Release(key="k0"))
    full.run(10)

    assert isinstance(full.responses[number], Allocated)


def test_a_clone_of_a_daemon_is_reported(three: Cluster) -> None:
    """A packet from another endpoint with this daemon's identity is an error. Its own echo is not."""
    node = three.running("a")
    packet = next(send.packet for name, send in three.sent if name == "a")
    header, told = codec.decode_packet(packet)
    cloned = codec.encode_packet(replace(header, endpoint=Endpoint("elsewhere", 1)), told)
    echo = node.receive(packet, Endpoint("a", 1), three.now)
    reported = node.receive(cloned, Endpoint("elsewhere", 1), three.now)

    assert () == echo
    assert ["name-in-use"] == [effect.event for effect in reported if not isinstance(effect, Send)]


def test_clusters_of_different_birth_do_not_mix(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Packets of another cluster change nothing, and are reported."""
    two = cluster()
    pools = (make_pool("p", "10.0.0.0/24"),)
    two.add("a", seeds="a", pools=pools)
    two.add("x", join="a")
    two.add("b", seeds="b", pools=pools)
    two.run(3)
    before = two.ring("b", V4)
    node = two.running("b")
    theirs = two.status("a").cluster_id
    packets = [
        send.packet
        for name, send in two.sent
        for header, messages in (codec.decode_packet(send.packet),)
        if name == "a" and header.cluster_id.hex() == theirs and not isinstance(messages[0], Inquiry)
    ]
    effects = [effect for packet in packets for effect in node.receive(packet, Endpoint("far", 7), two.now)]
    two.now += REPORT_INTERVAL_S
    effects += node.receive(packets[0], Endpoint("far", 7), two.now)
    ours = two.status("b").cluster_id
    common = (("peer", str(Peer("a", 1))), ("source", "far:7"), ("ours", ours), ("theirs", theirs))
    (shown,) = two.status("b").conflicts

    assert [effect for effect in effects if isinstance(effect, Report)] == [
        Report(Level.ERROR, "foreign-cluster", (*common, ("packets", 1), ("detail", shown))),
        Report(Level.ERROR, "foreign-cluster", (*common, ("packets", len(packets)), ("detail", shown))),
    ]
    answers = [effect for effect in effects if isinstance(effect, Send)]
    assert [Endpoint("a", 1)] * 2 == [answer.target for answer in answers], "one with each report"
    assert len(answers) + 2 == len(effects)
    assert before == two.ring("b", V4)


@pytest.mark.slow
def test_an_isolated_daemon_goes_on_asking_by_name(three: Cluster) -> None:
    """An isolated daemon keeps contacting its join endpoints by name, so that it follows DNS changes."""
    three.crash("a")
    three.crash("b")
    three.run(300)
    before = len(three.sent)
    three.run(2 * REJOIN_S)

    asked = {send.target for name, send in three.sent[before:] if send.channel is Channel.STREAM}
    assert {Endpoint("a", 1), Endpoint("b", 1)} == asked


def codec_id(cluster: Cluster, name: str) -> bytes:
    """The cluster id in the packets of a daemon."""
    return bytes.fromhex(cluster.status(name).cluster_id)


def told(effects: tuple[Effect, ...]) -> list[Message]:
    """All messages in some packets."""
    sent = [effect for effect in effects if isinstance(effect, Send)]
    return [message for send in sent for message in codec.decode_packet(send.packet)[1]]


def hear(cluster: Cluster, at: str, sender: str, *messages: Message) -> tuple[Effect, ...]:
    """The effects of a packet that another daemon could have sent."""
    header = Header(cluster.hosts[at].node._joiner.cluster_id, Peer(sender, 1), Endpoint(sender, 1))
    packet = codec.encode_packet(header, messages)
    effects: tuple[Effect, ...] = cluster.hosts[at].node.receive(packet, Endpoint(sender, 1), cluster.now)
    return effects


def says(which: type) -> Callable[[str, Send], bool]:
    """Selects packets with a message of a kind, to be dropped."""
    return lambda _name, send: any(
        isinstance(message, which) for message in codec.decode_packet(send.packet)[1]
    )


def test_an_input_writes_once_and_first(three: Cluster) -> None:
    """Two grants for one packet are persisted in one write, before the reply to an earlier message."""
    asked = [SpaceRequest(number, "p", V4, (), 1, Need.FREE) for number in (7, 8)]
    effects = hear(three, "a", "b", Sync(7, ()), *asked)
    write, others = effects[0], effects[1:]

    assert isinstance(write, Persist)
    assert not any(isinstance(effect, Persist) for effect in others)
    assert sum(isinstance(record, PendingGrant) for record in write.put) == 2
    assert sum(isinstance(message, Grant) for message in told(others)) == 2
    assert any(isinstance(message, RingShare) for message in told(others))


def test_a_dead_member_gets_no_grant(three: Cluster) -> None:
    """A late request from a dead member gets no grant, since only a removal could recover the addresses."""
    dead = three.hosts["c"].peer
    three.crash("c")
    three.run(10)
    before = owners(three, "a")
    said = told(hear(three, "a", "c", SpaceRequest(7, "p", V4, (), 1, Need.FREE)))

    assert three.states("a")[dead.name] is MemberState.DEAD
    assert SpaceRefusal(7, RefusalReason.NOT_READY) in said
    assert before == owners(three, "a")


def test_an_impossible_birth_is_not_joined(cluster: MakeCluster) -> None:
    """A daemon without a cluster reports a genesis without seeds, and keeps asking."""
    lone = cluster()
    lone.add("a", join="b")
    effects = hear(
        lone, "a", "b", InquiryReply(lone.hosts["a"].peer, ClusterGenesis(bytes(16), (), ()), (), None)
    )

    assert ["bad-packet"] == [effect.event for effect in effects if isinstance(effect, Report)]
    assert lone.status("a").state == "joining"


def test_a_grant_before_serving_causes_no_busy_loop(three: Cluster) -> None:
    """A grant that arrives before the daemon serves causes no busy loop. Its ranges are joined later."""
    three.crash("c")
    three.drop = says(Synced)
    three.start("c")
    three.run(0.1)
    three._perform("a", hear(three, "a", "c", SpaceRequest(7, "p", V4, (), 1, Need.FREE)))
    three.run(1.0)
    assert three.status("c").state == "syncing"
    three.run(4.0)

    assert three.status("c").ready


def test_a_refill_during_a_search_causes_no_busy_loop(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A refill that becomes due while a search waits for an unresponsive donor causes no busy loop."""
    two = cluster()
    two.form("ab", make_pool("p", "10.0.0.0/26"))
    two.run(2)
    for i in range(32):
        two.allocate("b", f"b{i}")
        two.allocate("a", f"a{i}")
    assert isinstance(two.answer("a", Allocate("more")), Refusal)
    two.drop = says(SpaceRefusal)
    numbers = [two.ask("a", Allocate(f"late{i}", wait_s=0.5), wait_s=0.27) for i in range(20)]
    two.run(1)

    assert {Refusal} == {type(two.responses[number]) for number in numbers}


def test_a_search_waits_for_a_member_that_is_not_ready(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A pool is not reported as `exhausted` while a member that is not ready has free addresses."""
    two = cluster()
    two.form("ab", make_pool("p", "10.0.0.0/28"))
    two.run(2)
    own = owners(two, "a")["a"]
    two.crash("b")
    two.drop = says(Synced)
    two.start("b")
    for i in range(own):
        two.allocate("a", f"k{i}")
    number = two.ask("a", Allocate("one more"), wait_s=0.5)
    assert number not in two.responses
    assert two.status("b").state == "syncing"
    two.run(5)

    assert isinstance(two.responses[number], Allocated)


@pytest.mark.slow
def test_both_sides_find_each_other_after_restarts(cluster: MakeCluster, make_pool: MakePool) -> None:
    """
    Both sides of a partition find each other again after restarts.

    They have forgotten each other during the partition, and no daemon is alone.
    """
    four = cluster()
    names = ("a", "b", "c", "d")
    for name in names:
        four.add(name, seeds="a,b,c,d", join="a,b", pools=(make_pool("p", "10.0.0.0/24"),))
    four.run(5)
    four.cut = {"a", "c"}
    for name in names:
        four.crash(name)
        four.start(name)
    four.run(10)
    assert {"a", "c"} == set(four.states("a"))
    four.cut = set()
    four.run(60)

    assert [set(names)] * 4 == [set(four.states(name)) for name in names]


def test_a_request_from_before_the_birth_finds_an_owner(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A request for another seed's address is not refused because its owner is not known yet."""
    two = cluster()
    pools = (make_pool("p", "10.0.0.0/24"),)
    two.add("a", seeds="a,b", join="b", pools=pools)
    far = 0x0A0000F0
    number = two.ask("a", Allocate("k", wants=(Want(Family.V4, within=(Range(far, far + 1),)),)), wait_s=1)
    two.add("b", seeds="a,b", join="a", pools=pools)
    two.run(5)

    assert isinstance(two.responses[number], Allocated)
    assert [far] == starts(two.responses[number].allocation)


def test_messages_to_one_member_share_a_datagram(three: Cluster) -> None:
    """An acknowledgement and a refutation that reply to one packet share a datagram."""
    accused = Rumour(Peer("a", 1), Endpoint("a", 1), MemberState.SUSPECT, 0)
    same = three.hosts["a"].node._digest().fingerprint
    effects = hear(three, "a", "b", Ping(1, Peer("a", 1), same), accused)
    answers = [
        effect for effect in effects if isinstance(effect, Send) and effect.channel is Channel.DATAGRAM
    ]

    assert len(answers) == 1
    assert Ack in map(type, told(effects))
    assert replace(accused, state=MemberState.ALIVE, refutation=1) in told(effects)


def test_many_messages_go_in_several_datagrams(three: Cluster) -> None:
    """Many messages are split over several datagrams, in order, and no datagram is too large."""
    names = [f"{index:03}{'n' * 200}" for index in range(20)]
    pings = [Ping(index, Peer(name, 1), 12345) for index, name in enumerate(names)]
    node = three.running("a")
    tells = [SendMessage(Endpoint("b", 1), ping) for ping in pings]
    sends = [effect for effect in node._effects(tells) if isinstance(effect, Send)]
    said = [message for message in told(tuple(sends)) if isinstance(message, Ping)]

    assert pings == [replace(ping, counter=None) for ping in said]
    assert 1 < len(sends) < len(pings)
    assert all(len(send.packet) <= DATAGRAM_BYTES_MAX for send in sends)


def test_anti_entropy_sends_no_known_statements_back(three: Cluster) -> None:
    """A member that shares just what is known here gets no statements."""
    everything = [
        message for message in told(hear(three, "a", "b", Sync(7, (), 1))) if not isinstance(message, Synced)
    ]
    begun = hear(three, "a", "b", Ping(1, Peer("a", 1), 12345))
    outlines = [message for message in told(begun) if isinstance(message, TableDigest)]

    assert {RingShare, MemberShare} == {type(message) for message in everything}
    assert told(hear(three, "a", "b", *everything)) == []
    assert len(outlines) == len(everything)
    assert told(hear(three, "a", "b", *outlines)) == []
    assert told(hear(three, "a", "b", Sync(7, tuple(outlines), 1))) == [Synced(7)]


def fill(cluster: Cluster) -> int:
    """Allocate all addresses that the daemons of `three` own. Returns their number."""
    total = 0
    for name, size in owners(cluster, "a").items():
        for number in range(size):
            cluster.allocate(name, f"{name}{number}")
        total += size
    return total


def test_exhausted_needs_the_refusal_of_all_members(three: Cluster) -> None:
    """A pool is exhausted only after each member was asked for free addresses, and then for cooling ones."""
    assert fill(three) == 256
    three.sent.clear()
    refusal = three.answer("a", Allocate("one too many"))
    asked = {
        (send.target.host, message.need)
        for name, send in three.sent
        if name == "a"
        for message in codec.decode_packet(send.packet)[1]
        if isinstance(message, SpaceRequest)
    }

    assert isinstance(refusal, Refusal)
    assert Reason.EXHAUSTED is refusal.reason
    assert asked >= {(name, need) for name in "bc" for need in (Need.FREE, Need.COOLING)}


def test_a_silent_member_is_named(three: Cluster) -> None:
    """A pool is not exhausted while a member does not respond. At the deadline, the refusal names it."""
    fill(three)
    three.lose(SpaceRefusal, of="c")
    refusal = three.answer("a", Allocate("one too many", wait_s=3.0))

    assert isinstance(refusal, Refusal)
    assert Reason.NOT_READY is refusal.reason
    assert "no response from c" in refusal.detail


def test_local_allocations_are_not_announced(cluster: MakeCluster, make_pool: Any) -> None:
    """Local allocations are not announced, because they change no owner."""
    it = cluster()
    it.form("abc", make_pool("p", "10.0.0.0/24"))
    it.run(5)
    before = it.ring("b", RingId("default", Family.V4))
    for index in range(20):
        it.allocate("a", f"k{index}")
    for index in range(0, 20, 2):
        it.answer("a", Release(f"k{index}"))
    it.run(8)

    assert before == it.ring("a", RingId("default", Family.V4)) == it.ring("b", RingId("default", Family.V4))


def test_an_empty_grant_is_ignored(three: Cluster) -> None:
    """An empty grant is ignored. No daemon sends one, but a packet may contain anything."""
    assert [] == told(hear(three, "a", "b", Grant(7, 0, V4, ())))
