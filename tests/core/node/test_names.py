"""A sticky name gets its addresses again, at any node."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from random import Random

import pytest

from ring.address import Family, Range
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Send
from weaveipam.core.protocol.messages.anti_entropy import Ownership, RingShare
from weaveipam.core.protocol.messages.transfer import Grant, GrantAck
from weaveipam.core.protocol.records import RecordKey
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocated,
    GetAllocations,
    Release,
    Released,
    Want,
)
from weaveipam.core.protocol.requests.conflicts import Check, GetCheck
from weaveipam.core.protocol.requests.membership import (
    DecisionProgress,
    Leave,
    LeaveProgress,
    RemovePeers,
    Stay,
)
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged
from weaveipam.core.protocol.values import NAMES, RingId

NODES = "abc"


@pytest.fixture
def three(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Three seeds over a /26 and a v6 /120, which keep addresses for names."""
    return formed(cluster(), make_pool)


def formed(made: Cluster, make_pool: MakePool, blue: str = "10.0.0.0/26") -> Cluster:
    """The cluster with three seeds that serve."""
    pools = [make_pool("blue", blue), make_pool("names", "100::/64"), make_pool("red", "fd00::/120")]
    made.form("abc", *pools)
    made.run(8 if made.loss else 2)
    return made


def sticky(key: str, name: str = "db-0", *wants: Want, wait_s: float = 8.0) -> Allocate:
    """A request with a sticky name."""
    return Allocate(key, wants=wants or (Want(Family.V4),), name=name, sticky=True, wait_s=wait_s)


def given(it: Cluster, node: str, request: Allocate) -> tuple[int, ...]:
    """The addresses that a request gets at a node."""
    return tuple(
        assigned.range.start for assigned in it.allocate(node, request.key, request).client_addresses
    )


def used(it: Cluster, key: str, nodes: Collection[str] = NODES) -> list[tuple[str, tuple[int, ...]]]:
    """The nodes where a key has addresses, and these."""
    return [
        (node, tuple(assigned.range.start for assigned in allocation.client_addresses))
        for node in nodes
        for allocation in it.answer(node, GetAllocations()).allocations
        if allocation.key == key
    ]


@pytest.mark.parametrize("later", ["a", "b", "c"])
def test_a_name_gets_its_addresses_again_at_any_node(three: Cluster, later: str) -> None:
    """The next key with the name gets all addresses that the last one released, and none is left behind."""
    both = (Want(Family.V4), Want(Family.V6))
    first = given(three, "a", sticky("pod-1", "db-0", *both))
    three.answer("a", Release("pod-1"))
    three.run(20)

    assert [("a", first)] == used(three, "name/db-0")
    assert first == given(three, later, sticky("pod-2", "db-0", *both))
    assert [(later, first)] == used(three, "pod-2")
    assert [] == used(three, "name/db-0")


def test_addresses_kept_for_a_name_go_to_no_other(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Addresses that are kept for a name go to no other key, even if the pool is otherwise exhausted."""
    it = formed(cluster(), make_pool, blue="10.0.0.0/29")
    first = given(it, "a", sticky("pod-1"))
    it.answer("a", Release("pod-1"))
    others = [given(it, "b", Allocate(f"k{n}", wants=(Want(Family.V4),))) for n in range(7)]
    refusal = it.answer("b", Allocate("one-more", wants=(Want(Family.V4),)))

    assert first not in others
    assert isinstance(refusal, Refusal)
    assert Reason.EXHAUSTED is refusal.reason
    assert first == given(it, "c", sticky("pod-2"))


@pytest.mark.parametrize("node", ["a", "b"])
def test_a_name_has_one_user(three: Cluster, node: str) -> None:
    """While a key uses a name's addresses, another key with that name is rejected, at any node."""
    given(three, "a", sticky("pod-1"))
    refusal = three.answer(node, sticky("pod-2"))

    assert isinstance(refusal, Refusal)
    assert Reason.IN_USE is refusal.reason
    assert "name db-0 is in use" in refusal.detail
    assert node == "a" or "wait until the name's holder has released it" in refusal.detail


@pytest.mark.slow
def test_a_name_at_an_isolated_node_waits(three: Cluster) -> None:
    """A request for an isolated node's name fails, naming that node, unless the partition ends in time."""
    first = given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    three.run(1)
    three.cut = {"a"}
    three.run(10)
    refusal = three.answer("b", sticky("pod-2"), wait_s=8.5)

    assert isinstance(refusal, Refusal)
    assert Reason.NOT_READY is refusal.reason
    assert "name db-0 has its addresses at a" in refusal.detail
    number = three.ask("b", sticky("pod-2", wait_s=30.0))
    three.run(2)
    three.cut = set()
    three.run(10)
    assert isinstance(three.responses[number], Allocated)
    assert [("b", first)] == used(three, "pod-2")


@pytest.mark.slow
def test_a_name_waits_for_its_grant(three: Cluster) -> None:
    """A node that owns the address of a name by gossip waits for the allocation that comes with the grant."""
    first = given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    three.drop = lambda name, send: name == "a" and says(send, Grant)
    number = three.ask("b", sticky("pod-2", wait_s=60.0))
    three.run(15)

    assert number not in three.responses
    assert [] == used(three, "name/db-0")  # it is on its way
    three.drop = lambda _name, _send: False
    three.crash("b")
    three.start("b")
    three.run(20)
    assert first == given(three, "b", sticky("pod-3"))


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [False, True])
def test_the_address_of_a_moving_name_goes_to_no_other_key(three: Cluster, restarts: bool) -> None:
    """A moving name's address goes to no other key, even if the grant lags gossip by over a cooldown."""
    first = given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    three.lose(Grant, of="a")
    three.ask("b", sticky("pod-2", wait_s=1.0))
    three.run(15)
    if restarts:
        three.crash("b")
        three.start("b")
    three.run(30)
    others = [given(three, "b", Allocate(f"k{number}", wants=(Want(Family.V4),))) for number in range(30)]
    three.lose()
    three.run(20)

    assert first not in others
    assert first == given(three, "b", sticky("pod-3"))


@pytest.mark.slow
def test_two_nodes_ask_for_one_name(three: Cluster) -> None:
    """If two nodes ask for one name, one gets it, and the other rejects its client and names the first."""
    given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    three.drop = lambda name, send: name == "a" and says(send, Grant)
    numbers = [three.ask("b", sticky("pod-2", wait_s=20.0)), three.ask("c", sticky("pod-3", wait_s=20.0))]
    three.run(10)
    assert not any(number in three.responses for number in numbers)

    three.drop = lambda _name, _send: False
    three.run(12)
    refusals = [one for number in numbers if isinstance(one := three.responses[number], Refusal)]
    assert [Reason.IN_USE] == [refusal.reason for refusal in refusals]


def test_check_finds_nothing_wrong_while_a_name_moves(three: Cluster) -> None:
    """`check` finds no problem while a name moves, because awaited addresses count at no node."""
    given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    three.drop = lambda name, send: name == "a" and says(send, Grant)
    three.ask("b", sticky("pod-2", wait_s=60.0))
    three.run(5)

    assert Check(()) == three.answer("b", GetCheck())


@pytest.mark.slow
def test_each_daemon_keeps_free_name_addresses(three: Cluster) -> None:
    """Defragmentation leaves free name addresses at each daemon, because each needs some for new names."""
    three.run(60)
    ring = three.ring("a", RingId("default", Family.V6))

    assert set(NODES) == {run.owner.name for run in ring.runs if run.start in NAMES}


def test_a_name_does_not_move_out_of_reach_of_a_drain(three: Cluster, make_pool: MakePool) -> None:
    """An address that prevents the deletion of a pool stays where it can be released."""
    given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    three.run(1)
    blue = make_pool("blue", "10.0.0.0/26")
    change = three.ask("c", ChangePool("blue", blue, None, drain=True, wait_s=60.0))
    three.run(2)
    refusal = three.answer("b", sticky("pod-2"))
    three.answer("a", Release("name/db-0"))
    three.run(10)

    assert isinstance(refusal, Refusal)
    assert Reason.IN_USE is refusal.reason
    assert PoolChanged(None) == three.responses[change]


@pytest.mark.slow
def test_a_leaver_transfers_names(three: Cluster) -> None:
    """A leaving daemon transfers its names, and another node keeps their addresses."""
    first = given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    assert isinstance(three.answer("a", Leave()), LeaveProgress)
    three.run(20)

    assert 1 == len(used(three, "name/db-0", "bc"))
    assert first == given(three, "b", sticky("pod-2"))


def test_a_name_of_a_removed_node_gets_another_address(three: Cluster) -> None:
    """A name gets another address if its allocation was lost with a removed node."""
    given(three, "a", sticky("pod-1"))
    three.crash("a")
    three.run(10)
    view = three.answer("b", RemovePeers(("a",)))
    assert isinstance(view, DecisionProgress), view
    three.run(10)

    second = given(three, "b", sticky("pod-2"))
    three.answer("b", Release("pod-2"))
    assert second == given(three, "c", sticky("pod-3"))


def begun_anew(three: Cluster) -> tuple[int, ...]:
    """The addresses that b gives to a name of the removed node a, which is down."""
    given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    three.crash("a")
    three.run(10)
    three.answer("b", RemovePeers(("a",)))
    three.run(10)
    return given(three, "b", sticky("pod-2"))


@pytest.mark.slow
def test_a_removed_node_gives_up_unused_names(three: Cluster) -> None:
    """A removed node that returns gives up its unused names, as others may have allocated their addresses."""
    second = begun_anew(three)
    three.start("a")
    three.run(30)

    assert [] == used(three, "name/db-0")
    assert [("b", second)] == used(three, "pod-2")


def test_a_removed_node_does_not_use_its_old_names(three: Cluster) -> None:
    """A removed node does not use its old names, even if a client asks before it has checked them."""
    second = begun_anew(three)
    identity = three.hosts["a"].peer
    three.start("a")
    while three.hosts["a"].peer == identity:
        three.run(0.001)
    refusal = three.answer("a", sticky("pod-3", wait_s=20.0), wait_s=21.0)

    assert isinstance(refusal, Refusal)
    assert [("b", second)] == used(three, "pod-2")
    assert [] == used(three, "pod-3")


@pytest.mark.slow
def test_the_next_identity_has_a_returned_name_once(three: Cluster) -> None:
    """A daemon's next identity has a returned name only once, although the outgoing grant was never acked."""
    given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    three.drop = lambda name, send: name == "b" and says(send, GrantAck)
    given(three, "b", sticky("pod-2"))
    three.answer("b", Release("pod-2"))
    held = given(three, "a", sticky("pod-3"))
    three.cut = {"a"}
    three.run(10)
    three.answer("b", RemovePeers(("a",)))
    three.run(10)
    identity = three.hosts["a"].peer
    three.cut = set()
    three.run(20)

    assert identity != three.hosts["a"].peer
    assert [("a", held)] == used(three, "pod-3")


@pytest.mark.slow
def test_a_crash_in_a_removal_loses_no_name(three: Cluster) -> None:
    """No name is lost if its receiver crashes after storing the decision that removes the granting member."""
    given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    three.drop = lambda name, send: name == "a" and says(send, Grant)
    three.ask("b", sticky("pod-2", wait_s=5.0))
    three.run(10)
    three.crash("a")
    three.run(10)
    three.dies = lambda name: name == "b" and RecordKey("Chartered", "") in three.hosts["b"].disk
    three.ask("c", RemovePeers(("a",)))
    three.run(10)
    assert three.hosts["b"].node is None

    three.dies = lambda _name: False
    three.start("b")
    three.run(10)
    assert isinstance(three.answer("b", sticky("pod-3")), Allocated)


@pytest.mark.slow
def test_the_addresses_of_a_name_can_be_released(three: Cluster) -> None:
    """Releasing the key of the name itself frees its addresses after a cooldown."""
    first = given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    answer = three.answer("a", Release("name/db-0"))
    three.run(30)

    assert isinstance(answer, Released)
    assert first[0] in {given(three, "a", Allocate(f"k{n}", wants=(Want(Family.V4),)))[0] for n in range(64)}


def test_a_request_that_a_name_does_not_satisfy_is_a_conflict(three: Cluster) -> None:
    """A request that a name's addresses do not satisfy is a conflict, and the refusal lists the addresses."""
    given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    refusal = three.answer("b", sticky("pod-2", "db-0", Want(Family.V6)))

    assert isinstance(refusal, Refusal)
    assert Reason.CONFLICT is refusal.reason
    assert "10.0.0." in refusal.detail


@pytest.mark.parametrize("node", "ab")
def test_a_name_gets_its_addresses_of_a_disabled_pool(three: Cluster, make_pool: MakePool, node: str) -> None:
    """A name gets its addresses in a disabled pool at any node, because they are not new allocations."""
    first = given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    blue = make_pool("blue", "10.0.0.0/26")
    three.answer("a", ChangePool("blue", blue, replace(blue, disabled=True)))

    assert first == given(three, node, sticky("pod-2"))


def test_a_pool_with_a_limit_cannot_keep_names(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A pool with a limit immediately rejects sticky requests, whichever node owns the name's address."""
    it = cluster()
    names = make_pool("names", "100::/64")
    first = names.ranges[0]
    most = replace(first, excluded=(Range(first.range.start + 1000, first.range.stop),))
    for node in NODES:
        pools = (make_pool("blue", "10.0.0.0/26"), replace(names, ranges=(most,)))
        it.add(node, seeds="a,b,c", join="a,b,c", pools=pools)
    it.run(2)
    refusals = [it.answer(node, sticky("pod-1"), wait_s=1.0) for node in NODES]

    assert [Reason.NO_SUCH_POOL] * 3 == [refusal.reason for refusal in refusals]


def test_without_a_name_the_key_is_the_name(three: Cluster) -> None:
    """Without a name, the key is the name, so a machine that only has a key gets its address again too."""
    request = Allocate("vm-7", wants=(Want(Family.V4),), sticky=True)
    first = given(three, "a", request)
    three.answer("a", Release("vm-7"))

    assert first == given(three, "c", request)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_names_keep_their_addresses_under_loss_and_crashes(
    cluster: MakeCluster, make_pool: MakePool, seed: int
) -> None:
    """Despite packet loss and crashes, each response for a name has the addresses of the first response."""
    rng = Random(seed)
    it = formed(cluster(seed, loss=0.2), make_pool)
    had: dict[str, tuple[int, ...]] = {}
    for turn in range(40):
        node, name = rng.choice(NODES), f"db-{rng.randrange(4)}"
        answer = it.answer(node, sticky(f"pod-{turn}", name, wait_s=30.0), wait_s=31.0)
        if rng.random() < 0.2:
            it.crash(node)
            it.start(node)
            it.run(10)
        if isinstance(answer, Allocated):
            held = tuple(assigned.range.start for assigned in answer.allocation.client_addresses)
            assert had.setdefault(name, held) == held
            it.answer(node, Release(f"pod-{turn}"), wait_s=30.0)
    assert len(had) == len(set(had.values())) > 0


def says(send: Send, kind: type) -> bool:
    """Whether a packet contains a message of a kind."""
    return any(isinstance(message, kind) for message in codec.decode_packet(send.packet)[1])


def test_a_name_gets_no_address_of_a_pool_for_other_nodes(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A name in zone b gets an address of that zone's pool, because addresses of zone a do not work there."""
    it = cluster()
    pools = [replace(make_pool(f"z{zone}", cidr), node_selector=f"zone = {zone}") for zone, cidr in ZONES]
    for node, _ in ZONES:
        it.add(node, seeds="a,b", join="a,b", pools=(*pools, make_pool("names", "100::/64")))
        settings = it.hosts[node].settings
        labelled = replace(settings.allocation, node_labels=(("zone", node),))
        it.hosts[node].settings = replace(settings, allocation=labelled)
        it.start(node)
    it.run(3)
    given(it, "a", Allocate("pod-1", name="db-0", sticky=True))
    it.answer("a", Release("pod-1"))
    answer = it.answer("b", Allocate("pod-2", name="db-0", sticky=True))

    assert isinstance(answer, Refusal) or "zb" == answer.allocation.client_addresses[0].pool


ZONES = (("a", "10.0.0.0/26"), ("b", "10.1.0.0/26"))


def test_unused_names_do_not_count_towards_the_node_limit(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Unused names do not count towards the node limit, so a node that uses no address can allocate one."""
    it = cluster()
    blue = replace(make_pool("blue", "10.0.0.0/28"), node_limit=2)
    it.add("a", seeds="a", pools=(blue, make_pool("names", "100::/64")))
    it.run(2)
    for number in range(2):
        given(it, "a", sticky(f"pod-{number}", f"db-{number}"))
        it.answer("a", Release(f"pod-{number}"))

    assert isinstance(it.answer("a", Allocate("job")), Allocated)


def test_a_name_does_not_exceed_the_node_limit(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A name is rejected while other keys fill the node limit, and gets its address again after a release."""
    it = cluster()
    blue = replace(make_pool("blue", "10.0.0.0/28"), node_limit=1)
    it.add("a", seeds="a", pools=(blue, make_pool("names", "100::/64")))
    it.run(2)
    first = given(it, "a", sticky("pod-1"))
    it.answer("a", Release("pod-1"))
    given(it, "a", Allocate("job"))

    refusal = it.answer("a", sticky("pod-2"))
    assert isinstance(refusal, Refusal)
    assert refusal.reason is Reason.EXHAUSTED
    assert "blue (1 of 1)" in refusal.detail
    it.answer("a", Release("job"))
    assert first == given(it, "a", sticky("pod-2"))


def test_a_release_of_a_transferred_key_names_its_node(cluster: MakeCluster, make_pool: MakePool) -> None:
    """
    Releasing a transferred key is rejected, naming its node.

    Otherwise the client would consider the key released, and it would leak.
    """
    it = formed(cluster(), make_pool)
    given(it, "a", replace(sticky("vm-7"), durable=True))
    it.answer("a", Leave())
    while used(it, "vm-7", "a"):
        it.run(0.01)
    it.answer("a", Stay())
    it.run(5)

    assert isinstance(it.answer("a", Release("vm-7")), Refusal)


def test_a_key_can_become_sticky(cluster: MakeCluster, make_pool: MakePool) -> None:
    """An existing key can become sticky, or else the request is rejected."""
    it = formed(cluster(), make_pool)
    plain = Allocate("vm-7", wants=(Want(Family.V4),))
    given(it, "a", plain)
    answer = it.answer("a", replace(plain, sticky=True))

    assert isinstance(answer, Refusal) or "vm-7" == answer.allocation.name


@pytest.mark.slow
def test_others_do_not_get_the_addresses_of_a_moving_name(three: Cluster) -> None:
    """If gossip overtakes a name's grant, other keys get its addresses only when no others are free."""
    first = given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    three.run(10)
    three.drop = lambda name, send: name == "a" and says(send, Grant)
    moves = three.ask("b", sticky("pod-2", wait_s=60.0))
    three.run(2)
    others = [given(three, "b", Allocate(f"job-{n}", wants=(Want(Family.V4),), wait_s=8)) for n in range(30)]
    three.drop = lambda _name, _send: False
    three.run(10)

    assert first not in others
    assert [("b", first)] == used(three, "pod-2"), three.responses[moves]


@pytest.mark.slow
def test_a_name_may_arrive_after_its_client_has_gone(three: Cluster) -> None:
    """A name that arrives after its client has gone keeps its addresses, and other keys avoid them."""
    first = given(three, "a", sticky("pod-1"))
    three.answer("a", Release("pod-1"))
    three.run(10)
    three.drop = lambda _name, send: any(says(send, kind) for kind in (Grant, Ownership, RingShare))
    assert isinstance(three.answer("b", sticky("pod-2", wait_s=0.5)), Refusal)
    three.drop = lambda name, send: name == "a" and says(send, Grant)
    three.run(3)
    others = [given(three, "b", Allocate(f"job-{n}", wants=(Want(Family.V4),))) for n in range(10)]
    three.drop = lambda _name, _send: False
    three.run(10)

    assert first not in others
    assert first == given(three, "b", sticky("pod-3"))
