"""A daemon leaves. No address is lost or allocated twice, whichever daemon crashes meanwhile."""

from __future__ import annotations

from random import Random

import pytest

from ring.address import Family, Range
from ring.invariants import violations
from ring.ring import Peer, Ring, Run, Token
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Send
from weaveipam.core.protocol.keys import node_key
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.anti_entropy import Ownership, RingShare
from weaveipam.core.protocol.messages.transfer import (
    Grant,
    GrantAck,
    LeaveCancelled,
    LeaveNotice,
    Need,
    RefusalReason,
    SpaceRefusal,
    SpaceRequest,
)
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocated,
    GetAllocations,
    Release,
    Released,
    Want,
)
from weaveipam.core.protocol.requests.membership import (
    GetDecisionProgress,
    GetLeaveProgress,
    Leave,
    LeaveProgress,
    RemovePeers,
    Stay,
)
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged
from weaveipam.core.protocol.values import Endpoint, MemberState, RingId

V4 = RingId("default", Family.V4)
V6 = RingId("default", Family.V6)


@pytest.fixture
def three(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Three seeds that have formed over a /24 and a v6 /120."""
    return formed(cluster(), make_pool)


def formed(made: Cluster, make_pool: MakePool) -> Cluster:
    """The cluster with three seeds that serve."""
    pools = (make_pool("blue", "10.0.0.0/24"), make_pool("red", "fd00::/120"))
    made.form("abc", *pools)
    made.run(8 if made.loss else 2)
    return made


def durable(cluster: Cluster, name: str, key: str, *wants: Want) -> tuple[int, ...]:
    """Allocate something durable to a key. Returns the addresses."""
    wanted = wants or (Want(Family.V4),)
    allocation = cluster.allocate(name, key, Allocate(key, wants=wanted, durable=True))
    return tuple(address.range.start for address in allocation.addresses)


def leave(cluster: Cluster, name: str, wait_s: float = 20.0) -> None:
    """Tell a daemon to leave, and wait until it has exited."""
    answer = cluster.answer(name, Leave())
    assert isinstance(answer, LeaveProgress), answer
    wait(cluster, name, wait_s)


def wait(cluster: Cluster, name: str, wait_s: float = 20.0) -> None:
    """Wait until a daemon has exited on its own."""
    until = cluster.now + wait_s
    while name not in cluster.ended:
        assert cluster.now < until, cluster.answer(name, GetLeaveProgress())
        cluster.run(0.1)


def whole(cluster: Cluster, *names: str) -> None:
    """Whether these daemons have one ring without a gap, own all of it, and have no open grant."""
    rings = {cluster.ring(name, V4).runs for name in names}
    assert len(rings) == 1
    ring = Ring.of(rings.pop())
    assert violations(ring, [Range(0x0A000000, 0x0A000100)]) == []
    assert {run.owner for run in ring} <= {cluster.hosts[name].peer for name in names}
    assert [cluster.status(name).outgoing for name in names] == [0] * len(names)
    assert [cluster.status(name).conflicts for name in names] == [()] * len(names)


def holders(cluster: Cluster, *names: str) -> dict[str, tuple[int, ...]]:
    """The allocations of all keys at these daemons. No key may be at two."""
    found: dict[str, tuple[int, ...]] = {}
    for name in names:
        for allocation in cluster.answer(name, GetAllocations()).allocations:
            assert allocation.key not in found, f"{allocation.key} is kept twice"
            found[allocation.key] = tuple(address.range.start for address in allocation.addresses)
    return found


def test_all_addresses_go_to_the_other_members(three: Cluster) -> None:
    """After a leave, the daemon has exited and owns nothing, and the others know that it has left."""
    leave(three, "a")
    three.run(1)

    whole(three, "b", "c")
    assert three.states("b")["a"] is MemberState.LEFT
    sizes = {
        name: sum(run.stop - run.start for run in three.ring("b", V4).runs if run.owner.name == name)
        for name in "bc"
    }
    assert min(sizes.values()) > 64, "all went to one"


def test_durable_allocations_are_transferred(three: Cluster) -> None:
    """A durable allocation moves to another daemon with its key and addresses, and can be released there."""
    given = {f"k{n}": durable(three, "a", f"k{n}") for n in range(20)}
    both = (Want(Family.V4), Want(Family.V6))
    given |= {f"d{n}": durable(three, "a", f"d{n}", *both) for n in range(3)}
    leave(three, "a")
    three.run(1)

    assert holders(three, "b", "c") == given
    for key in given:
        answers = [three.answer(name, Release(key=key)) for name in "bc"]
        assert sum(len(answer.allocations) for answer in answers) == 1
    three.run(6)
    whole(three, "b", "c")
    assert sum(pool.used for name in "bc" for pool in three.status(name).pools) == 0


def test_a_nodes_own_address_is_released(three: Cluster) -> None:
    """A leaving node's own address is released, and the other nodes' own addresses stay."""
    for name in "ab":
        durable(three, name, node_key(name, "ipv4"))
    leave(three, "b")

    assert list(holders(three, "a", "c")) == [node_key("a", "ipv4")]
    whole(three, "a", "c")


def test_pods_keep_a_daemon_from_leaving(three: Cluster) -> None:
    """A leave is rejected while a pod has an address. The refusal names its key and address."""
    three.allocate("a", "pod-1")
    answer = three.answer("a", Leave())

    assert isinstance(answer, Refusal)
    assert answer.reason is Reason.CONFLICT
    assert "pod-1 (10.0.0." in answer.detail
    assert three.status("a").state == "ready"
    assert [obstacle.key for obstacle in three.answer("a", GetLeaveProgress()).obstacles] == ["pod-1"]
    three.answer("a", Release(key="pod-1"))
    leave(three, "a")


def test_a_plan_of_leaving_changes_nothing(three: Cluster) -> None:
    """A leave plan changes nothing, and shows exactly the transfers that the leave then makes."""
    durable(three, "a", "k")
    before = three.ring("a", V4)
    told = three.answer("a", GetLeaveProgress())
    three.run(1)

    assert (told.state, told.why, told.obstacles) == ("staying", "", ())
    assert sum(gift.range.size for gift in told.transfers) == told.addresses > 80
    assert sum(gift.allocations for gift in told.transfers) == 1
    assert three.ring("a", V4) == before
    leave(three, "a")


def test_a_leaving_daemon_allocates_nothing(three: Cluster) -> None:
    """A leaving daemon rejects new and waiting requests with a reason, but repeats existing allocations."""
    three.drop = lambda name, _send: name == "a"
    held = durable(three, "a", "held")
    waiting = three.ask("a", Allocate("w", wants=(Want(Family.V4, within=(Range(0x0A0000F0, 0x0A0000F1),)),)))
    assert waiting not in three.responses
    three.answer("a", Leave())

    for number in (waiting, three.ask("a", Allocate("new"))):
        assert three.responses[number].reason is Reason.NOT_READY
        assert "leaving" in three.responses[number].detail
    assert three.status("a").state == "leaving"
    assert not three.status("a").ready
    if (answer := three.answer("a", Allocate("held"))) and isinstance(answer, Allocated):
        assert answer.allocation.addresses[0].range.start == held[0]


def test_a_transferred_key_is_released_at_its_new_daemon(three: Cluster) -> None:
    """A leaving daemon refers the release of a transferred key to its new daemon, even after a crash."""
    durable(three, "a", "k")
    three.cut = {"c"}
    three.answer("a", Leave())
    three.run(2)
    three.cut = set()
    three.crash("a")
    three.start("a")
    three.run(0.01)
    answer = three.answer("a", Release(key="k"))

    assert isinstance(answer, Refusal | Released)
    if isinstance(answer, Refusal):
        assert answer.reason is Reason.NOT_OWNER


def test_the_only_daemon_cannot_leave(cluster: MakeCluster, make_pool: MakePool) -> None:
    """The only daemon cannot leave, because no other daemon can take its addresses."""
    one = cluster()
    one.add("a", seeds="a", pools=(make_pool("blue", "10.0.0.0/24"),))
    one.run(1)

    assert one.answer("a", Leave()).reason is Reason.CONFLICT
    assert "no other member" in one.answer("a", GetLeaveProgress()).why


@pytest.mark.slow
def test_an_isolated_daemon_waits_to_leave(three: Cluster) -> None:
    """An isolated daemon reports that it is waiting, and leaves when it can reach the others again."""
    three.cut = {"a"}
    three.answer("a", Leave())
    three.run(15)
    assert "a" not in three.ended
    assert three.status("a").state == "leaving"
    assert "unreachable" in three.status("a").why_not_ready
    three.cut = set()
    wait(three, "a", 60)
    three.run(2)
    whole(three, "b", "c")


def test_leaving_can_be_cancelled(three: Cluster) -> None:
    """After a leave is cancelled, the daemon serves and receives addresses again, and may leave later."""
    three.lose(Grant, of="a")
    three.answer("a", Leave())
    three.run(1)
    assert isinstance(three.answer("a", Stay()), LeaveProgress)
    three.drop = lambda _name, _send: False
    assert three.status("a").state == "ready"
    three.run(5)
    three.allocate("a", "k")
    three.run(2)
    whole(three, "a", "b", "c")
    assert not any(host.node._manager.local.departing for host in three.hosts.values())
    three.answer("a", Release(key="k"))
    leave(three, "a")


def test_a_cluster_wide_key_is_served_after_a_cancelled_leave(three: Cluster) -> None:
    """A daemon that has transferred a cluster-wide key responds for it like any other daemon."""
    request = Allocate("k", wants=(Want(Family.V4),), durable=True, cluster_wide=True, wait_s=5.0)
    first = three.allocate("a", "k", request)
    three.answer("a", Leave())
    while "k" not in holders(three, "b", "c"):
        three.run(0.01)
    assert three.answer("a", Stay()).state == "staying"
    three.run(1)

    assert three.allocate("a", "k", request).addresses == first.addresses


def test_members_that_missed_the_cancellation_learn_of_it(three: Cluster) -> None:
    """Members that missed the cancellation of a leave learn of it without asking."""
    three.lose(LeaveCancelled, SpaceRequest)
    three.answer("a", Leave())
    three.run(0.2)
    assert isinstance(three.answer("a", Stay()), LeaveProgress)
    three.run(1)
    assert any(host.node._manager.local.departing for host in three.hosts.values())

    three.lose(SpaceRequest)
    three.run(5)

    assert not any(host.node._manager.local.departing for host in three.hosts.values())


def test_a_daemon_that_has_left_comes_back_with_a_new_identity(three: Cluster) -> None:
    """A daemon that has left returns with a new identity, and owns nothing until a client asks."""
    former = three.hosts["a"].peer
    leave(three, "a")
    three.start("a")
    three.run(5)

    assert three.hosts["a"].peer > former
    assert three.status("a").state == "ready"
    assert {run.owner.name for run in three.ring("a", V4).runs} == {"b", "c"}
    three.allocate("a", "k")
    three.crash("a")
    three.start("a")
    three.run(5)
    assert {run.owner for run in three.ring("a", V4).runs} >= {three.hosts["a"].peer}
    whole(three, "a", "b", "c")
    assert three.states("b")["a"] is MemberState.ALIVE


@pytest.mark.slow
def test_an_elector_waits_until_others_are_chosen(cluster: MakeCluster, make_pool: MakePool) -> None:
    """With half of the electors down, an elector waits to leave, or no newcomer could be admitted."""
    it = cluster()
    it.form("abcd", make_pool("blue", "10.0.0.0/24"))
    it.run(2)
    it.upgrade_from_0_1()  # otherwise a majority chooses other electors at once
    it.cut = {"a"}
    it.run(10)
    it.ask("b", Leave())
    it.run(10)
    assert "b" not in it.ended
    assert "replace it as an elector" in it.status("b").why_not_ready

    it.cut = set()
    wait(it, "b")
    leave(it, "c")
    for name in "bc":
        it.start(name)
    it.run(30)
    assert ["ready"] * 4 == [it.status(name).state for name in "abcd"]


@pytest.mark.slow
@pytest.mark.parametrize("away", [True, False], ids=["down", "apart"])
def test_electors_can_leave_one_after_the_other(
    cluster: MakeCluster, make_pool: MakePool, away: bool
) -> None:
    """After electors leave one by one, the rest still admit newcomers, even if one missed a departure."""
    it = cluster()
    it.form("abcd", make_pool("blue", "10.0.0.0/24"))
    it.run(10)
    if away:
        it.crash("b")
    it.cut = {"b"}
    it.run(5)
    it.ask("a", Leave())
    it.run(12)
    if away:
        it.start("b")
    it.cut = set()
    while it.status("b").members_alive == 1:  # an isolated daemon refuses to leave
        it.run(0.01)
    it.ask("b", Leave())
    wait(it, "a")
    wait(it, "b")
    it.add("z", join="c")
    it.run(30)

    assert it.status("z").ready


def test_two_daemons_can_leave_together(three: Cluster) -> None:
    """Two daemons that leave together transfer nothing to each other, and everything to the third."""
    durable(three, "a", "ka")
    durable(three, "b", "kb")
    three.ask("a", Leave())
    three.ask("b", Leave())
    wait(three, "a")
    wait(three, "b")
    three.run(1)

    whole(three, "c")
    assert holders(three, "c").keys() == {"ka", "kb"}


@pytest.mark.slow
def test_the_last_two_wait_for_each_other(three: Cluster) -> None:
    """If all daemons leave, the last ones wait until one of them is told to stay, and say why."""
    for name in "abc":
        three.ask(name, Leave())
    three.run(10)
    assert not three.ended
    assert "cordoned or leaving" in three.status("a").why_not_ready
    three.answer("c", Stay())
    wait(three, "a")
    wait(three, "b")
    three.run(1)
    whole(three, "c")


def test_addresses_that_gossip_announces_wait_for_the_grant(three: Cluster) -> None:
    """The receiver does not allocate addresses of a leaving daemon before their grant arrives."""
    given = durable(three, "a", "k")[0]
    three.lose(Grant, of="a")
    three.answer("a", Leave())
    three.run(3)
    owner = next(run.owner.name for run in three.ring("b", V4).runs if run.start <= given < run.stop)
    assert owner != "a"
    assert owner == next(
        run.owner.name for run in three.ring(owner, V4).runs if run.start <= given < run.stop
    )
    wanted = Allocate("thief", wants=(Want(Family.V4, within=(Range(given, given + 1),)),))
    assert isinstance(three.answer(owner, wanted), Refusal)
    three.crash(owner)
    three.start(owner)
    three.run(3)
    assert isinstance(three.answer(owner, wanted), Refusal)
    three.drop = lambda _name, _send: False
    wait(three, "a")
    three.run(1)

    assert holders(three, "b", "c")["k"] == (given,)
    whole(three, "b", "c")


def test_a_repeated_grant_restores_no_released_key(three: Cluster) -> None:
    """A repeated grant does not restore a key that was released at the receiver in the meantime."""
    durable(three, "a", "k")
    three.lose(GrantAck)
    three.answer("a", Leave())
    three.run(1)
    released = [three.answer(name, Release(key="k")) for name in "bc"]
    assert sum(len(answer.allocations) for answer in released) == 1
    three.run(2)
    three.drop = lambda _name, _send: False
    wait(three, "a")
    three.run(6)

    assert holders(three, "b", "c") == {}
    assert sum(pool.cooling + pool.used for name in "bc" for pool in three.status(name).pools) == 0


def test_addresses_of_a_dead_leaver_cool_down(three: Cluster) -> None:
    """
    All addresses of a daemon that died while leaving cool down after its removal.

    It is unknown which of them had just been released.
    """
    for number in range(20):
        three.allocate("a", f"pod{number}")
    three.lose(Grant, of="a")
    for number in range(20):
        three.answer("a", Release(key=f"pod{number}"))
    three.answer("a", Leave())
    three.run(0.3)
    free = [pool.free for name in "bc" for pool in three.status(name).pools]
    three.crash("a")
    three.run(1.6)
    three.answer("b", RemovePeers(("a",)))
    while not three.answer("b", GetDecisionProgress(("a",))).removed:
        three.run(0.02)
    three.run(0.1)

    assert free == [pool.free for name in "bc" for pool in three.status(name).pools]


@pytest.mark.parametrize("lost", [Grant, GrantAck])
def test_a_grant_loses_only_what_its_pool_loses(
    three: Cluster, make_pool: MakePool, lost: type[Grant | GrantAck]
) -> None:
    """If the pool shrinks while a grant is in flight, all other addresses and keys arrive."""
    given = {key: durable(three, "a", key) for key in ("k1", "k2", "k3")}
    three.lose(lost)
    three.answer("a", Leave())
    three.run(0.5)
    smaller = make_pool("blue", "10.0.0.0/27")
    assert isinstance(
        three.answer("b", ChangePool("blue", make_pool("blue", "10.0.0.0/24"), smaller)), PoolChanged
    )
    three.drop = lambda _name, _send: False
    wait(three, "a")
    three.run(6)

    assert holders(three, "b", "c") == given
    blue = [next(pool for pool in three.status(name).pools if pool.pool == smaller) for name in "bc"]
    assert sum(pool.free for pool in blue) == 32 - len(given)
    assert "address-in-use-twice" not in three.events()


def test_a_transferred_key_that_exists_is_renamed(three: Cluster) -> None:
    """
    If a transferred key already exists at the receiver, both allocations are kept.

    One key is renamed to show which daemon it came from.
    """
    mine = durable(three, "a", "dns")
    theirs = {name: durable(three, name, "dns") for name in "bc"}
    leave(three, "a")

    kept = {
        allocation.key: allocation.addresses[0].range.start
        for name in "bc"
        for allocation in three.answer(name, GetAllocations()).allocations
        if allocation.key != "dns"
    }
    assert kept == {"dns of a": mine[0]}
    assert "key-renamed" in three.events()
    for name, addresses in theirs.items():
        answer = three.answer(name, Allocate("dns"))
        assert answer.allocation.addresses[0].range.start == addresses[0]


@pytest.mark.slow
def test_cooldowns_are_transferred(three: Cluster) -> None:
    """Addresses that were released just before leaving cool down at the receiver for the full time."""
    given = durable(three, "a", "k")[0]
    three.answer("a", Release(key="k"))
    leave(three, "a", 4.0)
    cooling = sum(pool.cooling for name in "bc" for pool in three.status(name).pools)
    for name in "bc":
        three.crash(name)
        three.start(name)
    three.run(1)
    again = sum(pool.cooling for name in "bc" for pool in three.status(name).pools)
    three.run(6)

    assert cooling == again == 1, given
    assert sum(pool.cooling for name in "bc" for pool in three.status(name).pools) == 0


def test_cooling_addresses_can_be_granted(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A member that finds no other addresses knowingly receives cooling ones, and uses them immediately."""
    two = cluster()
    two.form("ab", make_pool("blue", "10.0.0.0/29"))
    two.run(1)
    for n in range(8):
        two.allocate("ab"[n % 2], f"k{n}")
    two.answer("a", Release(key="k0"))
    two.allocate("b", "new")

    grants = [
        message
        for _, send in two.sent
        for message in codec.decode_packet(send.packet)[1]
        if isinstance(message, Grant) and message.cooling
    ]
    assert grants
    two.run(1)
    assert two.status("b").pools[0].cooling == 0


def test_the_leave_command_can_be_repeated(three: Cluster) -> None:
    """Repeating the leave command does not restart the leave."""
    three.answer("a", Leave())
    attempt = three.hosts["a"].node._manager.leaver._attempt
    assert isinstance(three.answer("a", Leave()), LeaveProgress)
    assert three.hosts["a"].node._manager.leaver._attempt == attempt
    wait(three, "a")


def names_owner(send: Send, name: str) -> bool:
    """Whether a packet says that a daemon owns something."""
    said = codec.decode_packet(send.packet)[1]
    runs = [
        run for message in said if isinstance(message, Grant | Ownership | RingShare) for run in message.runs
    ]
    return any(run.owner.name == name for run in runs)


@pytest.mark.slow
def test_a_leaver_waits_for_grants_to_it(three: Cluster) -> None:
    """A leaving daemon waits for grants that it has not heard of yet, even if their donor restarts."""
    theirs = next(run for run in three.ring("a", V4).runs if run.owner.name == "b")
    three.drop = lambda name, send: name == "b" and names_owner(send, "a")
    wanted = Allocate("k", wants=(Want(Family.V4, within=(Range(theirs.start, theirs.start + 1),)),))
    three.ask("a", wanted, wait_s=0.5)
    assert three.status("b").outgoing == 1
    assert isinstance(three.answer("a", Leave()), LeaveProgress)
    three.run(3)
    three.crash("b")
    three.start("b")
    three.run(5)
    assert "a" not in three.ended
    assert three.answer("a", GetLeaveProgress()).unheard == ("b",)
    three.drop = lambda _name, _send: False
    wait(three, "a")
    three.run(2)

    whole(three, "b", "c")


def test_allocations_of_a_dead_leaver_are_lost(three: Cluster) -> None:
    """
    If a daemon dies before its grants arrive, their addresses have new owners but count as unreachable.

    The allocations in these grants are lost.
    """
    three.lose(Grant, of="a")
    theirs = sum(run.stop - run.start for run in three.ring("a", V4).runs if run.owner.name == "a")
    three.answer("a", Leave())
    three.run(1)
    three.crash("a")
    three.run(5)

    blue = [next(pool for pool in three.status(name).pools if pool.pool.name == "blue") for name in "bc"]
    assert sum(pool.unreachable for pool in blue) == theirs


def test_a_leaver_gets_no_addresses(three: Cluster) -> None:
    """A member refuses the requests of a daemon that is leaving, even after a restart and late messages."""
    three.cut = {"c"}
    three.answer("a", Leave())
    three.run(0.2)
    three.crash("b")
    three.start("b")
    three.run(1)
    peer = three.hosts["a"].peer
    assert peer in three.hosts["b"].node._manager.local.departing
    asked = SpaceRequest(7, "blue", V4, (), 1, Need.FREE)
    header = Header(bytes.fromhex(three.status("b").cluster_id), peer, Endpoint("a", 1))
    effects = three.hosts["b"].node.receive(codec.encode_packet(header, [asked]), Endpoint("a", 1), three.now)
    said = [
        message
        for effect in effects
        if isinstance(effect, Send)
        for message in codec.decode_packet(effect.packet)[1]
    ]

    assert [message.reason for message in said if isinstance(message, SpaceRefusal)] == [
        RefusalReason.NOT_READY
    ]
    assert not any(isinstance(message, Grant) for message in said)
    three.cut = set()
    wait(three, "a", 60)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(40))
def test_crashes_at_every_step_of_leaving(seed: int, cluster: MakeCluster, make_pool: MakePool) -> None:
    """With losses and crashes of any daemon, each durable allocation is kept once."""
    rng = Random(seed)
    world = formed(cluster(seed, loss=rng.choice((0.0, 0.05, 0.25))), make_pool)
    world.late = rng.choice((0.0, 0.1))
    given = {}
    both = (Want(Family.V4), Want(Family.V6))
    for n in range(rng.randint(0, 12)):
        given[f"k{n}"] = durable(world, rng.choice("ab"), f"k{n}", *(both if rng.random() < 0.3 else ()))
    world.answer("a", Leave())
    risk = rng.choice((0.003, 0.02, 0.1))
    world.dies = lambda _name: rng.random() < risk
    for _ in range(60):
        for name, host in world.hosts.items():
            if host.node is None and name not in world.ended:
                world.start(name)
        world.run(rng.choice((0.01, 0.2, 1.0)))
        no_two_own(world)
    world.dies, world.loss, world.late = lambda _name: False, 0.0, 0.0
    for name, host in world.hosts.items():
        if host.node is None and name not in world.ended:
            world.start(name)
    former = world.hosts["a"].peer.incarnation == 1
    if former and "a" not in world.ended:
        wait(world, "a", 60)
    world.run(20)
    names = [name for name in "abc" if world.hosts[name].node is not None]

    whole(world, *names)
    assert holders(world, *names) == given


def no_two_own(world: Cluster) -> None:
    """Whether no two running daemons both count themselves as the owner of an address."""
    owned: dict[int, str] = {}
    for name, host in world.hosts.items():
        if host.node is None or not host.node._manager.serving:
            continue
        for ring, run in host.node._manager.local.rings.owned():
            for address in range(run.start, run.stop) if ring == V4 else ():
                assert address not in owned, f"{address} is owned by {owned[address]} and {name}"
                owned[address] = name


@pytest.mark.slow
def test_a_leaver_transfers_an_address_to_its_user(three: Cluster) -> None:
    """A leaving daemon transfers an address to the daemon that uses it, so no other key gets it."""
    held = durable(three, "c", "dns")[0]
    three.crash("c")
    three.run(5)
    three.ask("a", RemovePeers(("c",)), wait_s=8)
    three.start("c")
    three.run(6)
    leave(three, "a")
    leave(three, "b")
    three.run(6)
    wants = (Want(Family.V4),)
    given = [three.answer("c", Allocate(f"k{number}", wants=wants, wait_s=0.5)) for number in range(256)]

    assert 255 == sum(isinstance(answer, Allocated) for answer in given)
    assert held not in {
        answer.allocation.addresses[0].range.start for answer in given if isinstance(answer, Allocated)
    }


def test_keys_transferred_to_a_removed_daemon_can_ask_again(three: Cluster) -> None:
    """
    Keys that were transferred to a removed receiver can ask again after the leave is cancelled.

    This also holds after a restart.
    """
    for number in range(6):
        durable(three, "a", f"k{number}")
    three.drop = lambda name, send: name == "a" and send.target.host == "c"
    three.ask("a", Leave(), wait_s=1)
    three.answer("a", Stay())
    three.drop = lambda _name, _send: False
    three.run(3)
    went = holders(three, "b")
    assert went
    assert isinstance(three.answer("a", Allocate(min(went))), Refusal)
    three.crash("b")
    three.run(3)
    three.ask("a", RemovePeers(("b",)), wait_s=8)
    assert isinstance(three.answer("a", Allocate(min(went))), Allocated)
    three.crash("a")
    three.start("a")

    assert isinstance(three.answer("a", Allocate(max(went))), Allocated)


def test_a_key_is_not_released_while_its_grant_is_under_way(three: Cluster) -> None:
    """A key is not released while its grant is in flight, because its new daemon may not know it yet."""
    durable(three, "a", "dns")
    three.lose(Grant, of="a")
    three.ask("a", Leave(), wait_s=0.1)
    refused = three.answer("a", Release(key="dns"))

    assert isinstance(refused, Refusal)
    assert Reason.NOT_READY is refused.reason
    assert "Try again" in refused.detail


def test_late_messages_of_an_earlier_attempt_are_ignored(three: Cluster) -> None:
    """After leave, stay and leave again, late messages from the first two commands are ignored."""
    three.lose(Grant, of="a")
    three.ask("a", Leave(), wait_s=0.05)
    three.answer("a", Stay())
    three.ask("a", Leave(), wait_s=0.5)
    leaver, node = three.hosts["a"].peer, three.hosts["b"].node
    header = Header(node._joiner.cluster_id, leaver, Endpoint("a", 1))
    node.receive(
        codec.encode_packet(header, (LeaveNotice(1), LeaveCancelled(1))), Endpoint("a", 1), three.now
    )

    assert {leaver: 2} == node._local.departing


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_an_unsent_key_returns_with_its_daemon(seed: int, cluster: MakeCluster, make_pool: MakePool) -> None:
    """A daemon that was removed while leaving returns with its unsent key, at another owner's address."""
    it = formed(cluster(seed), make_pool)
    held = durable(it, "a", "dns")
    it.lose(Grant, of="a")
    it.ask("a", Leave(), wait_s=1)
    it.crash("a")
    it.run(3)
    it.ask("b", RemovePeers(("a",)), wait_s=8)
    it.drop = lambda _name, _send: False
    it.start("a")
    it.run(8)

    assert {"dns": held} == holders(it, "a", "b", "c")


def test_a_foreign_address_of_the_node_itself_is_no_obstacle(three: Cluster) -> None:
    """The node's own foreign address does not block a leave, but any other does, and is named."""
    starts = [*durable(three, "a", "routes/a/ipv4"), *durable(three, "a", "claim")]
    taken = [
        Run(start, start + 1, Token(0, 1000), three.hosts["b"].peer, Peer("decision", 1))
        for start in sorted(starts)
    ]
    node = three.hosts["a"].node
    three._perform("a", node._finish(node._manager.learn(Ownership(V4, tuple(taken)), three.now), three.now))
    refused = three.answer("a", Leave())

    assert isinstance(refused, Refusal)
    assert "claim" in refused.detail
    assert "routes/" not in refused.detail
