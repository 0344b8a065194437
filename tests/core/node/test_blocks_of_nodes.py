"""In a pool with `per_node`, each node has one aligned block, the lowest free one, and keeps it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pytest

from ring.address import Family, format_address, format_range, parse_cidr, parse_range
from ring.ring import Ring
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.config.pool_holds import with_held_blocks, with_hold
from weaveipam.config.pool_patch import apply_patch
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.messages.anti_entropy import Sync
from weaveipam.core.protocol.messages.transfer import Grant, GrantAck, PieceRequest
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocated,
    Gateways,
    GetAllocations,
    Release,
    Want,
)
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.protocol.requests.membership import Leave, RemovePeers
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged
from weaveipam.core.protocol.requests.settings import SetPodCidrs
from weaveipam.core.protocol.values import NAMES, HeldBlock, NodeBlock, Pool, PoolRange, RingId
from weaveipam.core.state.node_blocks import block_size, blocks_of, ranges_of

V4, V6 = RingId("default", Family.V4), RingId("default", Family.V6)


def divided(cidrs: Sequence[str], *lengths: int, name: str = "pods") -> Pool:
    """A pool that gives each node a block of each family."""
    parsed = [parse_cidr(cidr) for cidr in cidrs]
    ranges = tuple(PoolRange(family, addresses, length) for family, addresses, length in parsed)
    families = sorted({family for family, _, _ in parsed})
    blocks = tuple(NodeBlock(*both) for both in zip(families, lengths, strict=True))
    return Pool(name, "default", ranges, per_node=blocks)


SMALL = divided(["10.244.0.0/22"], 24)
"""Four blocks. The first shares of three seeds divide some of them."""


def blocks(cluster: Cluster, viewer: str, pool: Pool = SMALL, ring: RingId = V4) -> dict[str, str]:
    """The block of each node, as one daemon knows it."""
    held = Ring.of(cluster.ring(viewer, ring).runs)
    found = blocks_of(held, ranges_of(pool, ring.family), block_size(pool, ring.family))
    return {peer.name: format_range(ring.family, addresses) for peer, addresses in found.items()}


def formed(cluster: MakeCluster, names: str, *pools: Pool, seed: int = 1, loss: float = 0.0) -> Cluster:
    """A cluster some seconds after it was formed."""
    made = cluster(seed, loss=loss)
    made.form(names, *pools)
    made.run(5)
    return made


def free_of_problems(cluster: Cluster, names: str) -> bool:
    """Whether no daemon finds a problem with its counts or rings."""
    found = [cluster.answer(name, GetCheck()) for name in names]
    return not any(
        problem.kind in ("accounts-wrong", "ring-unsound") for each in found for problem in each.problems
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_seeds_take_the_lowest_blocks_in_order(cluster: MakeCluster, seed: int) -> None:
    """Each seed gets one block, in the order of names, although their first shares differ."""
    large = divided(["10.244.0.0/16", "fd00::/48"], 24, 64, name="large")
    small = divided(["10.9.0.0/22"], 24)
    made = formed(cluster, "abc", large, small, seed=seed, loss=0.05)
    made.run(20)

    for name in "abc":
        assert {"a": "10.244.0.0/24", "b": "10.244.1.0/24", "c": "10.244.2.0/24"} == blocks(made, name, large)
        wide = blocks(made, name, large, V6)
        assert {"a": "fd00::/64", "b": "fd00:0:0:1::/64", "c": "fd00:0:0:2::/64"} == wide
        assert {"a": "10.9.0.0/24", "b": "10.9.1.0/24", "c": "10.9.2.0/24"} == blocks(made, name, small)
    assert free_of_problems(made, "abc")


@pytest.mark.slow
def test_a_newcomer_takes_the_next_block(cluster: MakeCluster) -> None:
    """A newcomer gets the lowest free block. If there is none, its clients get the reason."""
    made = formed(cluster, "abc", SMALL)
    made.add("d", join="a")
    made.run(10)
    made.add("e", join="a")
    made.run(10)
    refusal = made.answer("e", Allocate("k", wait_s=8.0))

    assert "10.244.3.0/24" == blocks(made, "a")["d"]
    assert "e" not in blocks(made, "a")
    assert isinstance(refusal, Refusal)
    assert Reason.EXHAUSTED is refusal.reason
    assert "no /24 left for this node" in refusal.detail


@pytest.mark.slow
def test_a_node_allocates_only_from_its_block(cluster: MakeCluster) -> None:
    """A node allocates only from its block, all of it except the network, gateway and broadcast addresses."""
    made = formed(cluster, "abc", SMALL)
    (shown,) = made.status("b").pools
    assert (253, {"a", "b", "c"}) == (shown.free, {block.peer.name for block in shown.blocks})
    made.cut = {"b"}
    given = [made.allocate("b", f"k{n}", Allocate(f"k{n}", wait_s=0.0)).addresses[0] for n in range(253)]
    refusal = made.answer("b", Allocate("one-more"))
    elsewhere = Want(Family.V4, within=(parse_cidr("10.244.0.9/32")[1],))
    other = made.answer("b", Allocate("other", wants=(elsewhere,)))
    bridge = Want(Family.V4, within=(parse_cidr("10.244.1.1/32")[1],))
    assert isinstance(made.answer("b", Allocate("bridge", wants=(bridge,))), Allocated), "by its address"

    expected = {f"10.244.1.{n}" for n in range(2, 255)}
    assert expected == {format_address(Family.V4, assigned.range.start) for assigned in given}
    links = {(assigned.prefix_length, format_address(Family.V4, assigned.gateway or 0)) for assigned in given}
    assert {(24, "10.244.1.1")} == links
    assert isinstance(refusal, Refusal)
    assert Reason.EXHAUSTED is refusal.reason
    assert "10.244.1.0/24, this node's block" in refusal.detail
    assert isinstance(other, Refusal)
    assert "not in 10.244.1.0/24" in other.detail


def test_a_request_waits_for_the_first_block(cluster: MakeCluster) -> None:
    """A pod that starts before its node has a block gets an address as soon as there is one."""
    made = cluster()
    made.form("abc", SMALL)
    made.run(5)
    made.add("d", join="a")
    answer = made.answer("d", Allocate("k", wait_s=20.0), wait_s=20.0)

    assert isinstance(answer, Allocated)
    assert "10.244.3.0/24" == blocks(made, "d")["d"]


@pytest.mark.slow
def test_a_block_is_kept(cluster: MakeCluster) -> None:
    """A node keeps its block after restarts, and when other nodes leave or are removed."""
    made = formed(cluster, "abcd", SMALL)
    made.allocate("d", "k")
    made.ask("a", Leave())
    made.run(20)
    assert {"b": "10.244.1.0/24", "c": "10.244.2.0/24", "d": "10.244.3.0/24"} == blocks(made, "c")

    made.crash("b")
    made.run(5)
    made.answer("c", RemovePeers(("b",), forced=True))
    made.crash("d")
    made.run(5)
    made.start("d")
    made.run(60)
    assert {"c": "10.244.2.0/24", "d": "10.244.3.0/24"} == blocks(made, "c") == blocks(made, "d")
    assert free_of_problems(made, "cd")

    for name, expected in (("e", "10.244.0.0/24"), ("f", "10.244.1.0/24")):
        made.add(name, join="c")
        made.run(40)
        assert expected == blocks(made, "c")[name]


@pytest.mark.slow
def test_a_block_survives_a_loss_of_power(cluster: MakeCluster) -> None:
    """A block is on disk before others hear of it, so the node keeps its identity."""
    made = formed(cluster, "abc", SMALL)
    before = {name: made.hosts[name].peer for name in "abc"}
    for name in "abc":
        made.lose_power(name)
        made.start(name)
        made.run(10)

    assert before == {name: made.hosts[name].peer for name in "abc"}
    assert {"a": "10.244.0.0/24", "b": "10.244.1.0/24", "c": "10.244.2.0/24"} == blocks(made, "a")


@pytest.mark.slow
def test_a_removed_node_gets_its_block_again(cluster: MakeCluster) -> None:
    """A removed node gets its block again, because its pods still run and use that block's gateway."""
    large = divided(["10.244.0.0/20"], 24)
    made = formed(cluster, "abcd", large)
    old = made.allocate("d", "old").addresses[0]
    made.crash("d")
    made.run(8)
    made.answer("b", RemovePeers(("d",)))
    made.run(30)
    made.ask("a", Leave())
    made.run(20)
    made.start("d")
    made.run(20)

    assert {"b": "10.244.1.0/24", "c": "10.244.2.0/24", "d": "10.244.3.0/24"} == blocks(made, "b", large)
    assert old.gateway == made.allocate("d", "new").addresses[0].gateway
    assert old == made.allocate("d", "old").addresses[0]
    assert free_of_problems(made, "bcd")


@pytest.mark.slow
def test_a_new_pool_is_divided(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Each node gets a block of a pool that is created later, or gets `per_node` later."""
    made = formed(cluster, "abc", make_pool("p", "10.0.0.0/24"))
    assert PoolChanged(SMALL) == made.answer("b", ChangePool("pods", None, SMALL))
    made.run(10)
    assert {"a": "10.244.0.0/24", "b": "10.244.1.0/24", "c": "10.244.2.0/24"} == blocks(made, "b")

    plain = make_pool("p", "10.0.0.0/24")
    made.allocate("c", "old", Allocate("old", wants=(Want(pools=("p",)),)))
    after = replace(plain, per_node=(NodeBlock(Family.V4, 26),))
    assert PoolChanged(after) == made.answer("b", ChangePool("p", plain, after))
    made.run(20)
    assert 3 == len(set(blocks(made, "b", after).values()))
    made.answer("c", Release("old"))
    assert free_of_problems(made, "abc")


def test_nodes_take_other_blocks_when_a_range_is_removed(cluster: MakeCluster) -> None:
    """When a range is removed, each of its nodes takes another block in the rest of the pool."""
    wide = divided(["10.9.0.0/22"], 24)
    wide = replace(wide, ranges=(*wide.ranges, *SMALL.ranges))
    made = formed(cluster, "abc", wide)
    assert {"10.9.0.0/24", "10.9.1.0/24", "10.9.2.0/24"} == set(blocks(made, "a", wide).values())
    assert PoolChanged(SMALL) == made.answer("a", ChangePool("pods", wide, SMALL))
    made.run(15)

    assert {"10.244.0.0/24", "10.244.1.0/24", "10.244.2.0/24"} == set(blocks(made, "a").values())
    assert "10.244." in format_address(Family.V4, made.allocate("b", "k").addresses[0].range.start)


@pytest.mark.slow
def test_an_isolated_node_takes_a_block_of_its_own_share(cluster: MakeCluster) -> None:
    """An isolated node takes a block from its own share, so that its pods start without the other nodes."""
    large = divided(["10.244.0.0/16"], 24)
    made = cluster()
    made.drop = lambda name, send: (
        "c" in (name, send.target.host)
        and any(isinstance(message, PieceRequest | Grant) for message in codec.decode_packet(send.packet)[1])
    )
    made.form("abc", large)
    made.run(2)
    made.cut = {"c"}
    made.run(20)
    given = made.allocate("c", "k", Allocate("k", wait_s=0.0)).addresses[0]

    assert format_address(Family.V4, given.range.start) == "10.244.168.2"
    made.cut = set()
    made.drop = lambda _name, _send: False
    made.run(30)
    assert "10.244.168.0/24" == blocks(made, "a", large)["c"], "it is in use"


def test_sticky_addresses_need_another_pool(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A per-node block cannot provide a sticky address, even in exchange for another, as the pod may move."""
    names = Pool("names", "default", (PoolRange(Family.V6, NAMES, 64),))
    made = formed(cluster, "ab", SMALL, names, make_pool("other", "10.0.0.0/24"))
    asked = Allocate("k", name="pod", sticky=True, exchange=True, wants=(Want(pools=("pods",)),))
    refusals = [made.answer("a", asked)]
    made.allocate("a", "k", replace(asked, wants=(Want(pools=("other",)),)))
    made.answer("a", Release("k"))
    refusals.append(made.answer("a", asked))

    for refusal in refusals:
        assert isinstance(refusal, Refusal)
        assert "cannot be sticky" in refusal.detail


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_nodes_that_join_together_get_a_block_each(cluster: MakeCluster, seed: int) -> None:
    """Nodes that join concurrently get one block each, even on a lossy network."""
    large = divided(["10.244.0.0/20"], 24)
    made = cluster(seed, loss=0.1)
    made.form("abc", large)
    made.run(2)
    for name in "defghijk":
        made.add(name, join="a,b")
    made.run(90)
    held = blocks(made, "b", large)

    assert set("abcdefghijk") == set(held)
    assert len(held) == len(set(held.values()))
    assert free_of_problems(made, "abcdefghijk")


def test_only_selected_nodes_have_a_block(cluster: MakeCluster) -> None:
    """Only selected nodes have a block. Other nodes reject requests for the pool, and give the reason."""
    chosen = replace(SMALL, node_selector="zone=x")
    made = cluster()
    made.form("ab", chosen)
    host = made.hosts["b"]
    allocation = replace(host.settings.allocation, node_labels=(("zone", "x"),))
    host.settings = replace(host.settings, allocation=allocation)
    made.crash("b")
    made.start("b")
    made.run(10)
    refusal = made.answer("a", Allocate("k", wants=(Want(pools=("pods",)),)))

    assert {"b": "10.244.0.0/24"} == blocks(made, "a")
    assert isinstance(refusal, Refusal)
    assert "only for nodes with zone=x" in refusal.detail


def test_a_grant_answers_no_client_before_the_node_serves(cluster: MakeCluster, make_pool: MakePool) -> None:
    """A repeated grant does not let a restarted node respond to clients before it has caught up."""
    made = cluster()
    made.lose(GrantAck, of="c")
    made.form("abc", SMALL, make_pool("other", "10.0.0.0/24"))
    made.run(5)
    made.crash("c")
    made.lose(Sync, GrantAck, of="c")
    made.sent.clear()
    made.start("c")
    number = made.ask("c", Allocate("k", wants=(Want(pools=("other",)),), wait_s=30.0))
    granted = False
    while not made.hosts["c"].node._manager.serving:
        granted = granted or any(
            isinstance(message, Grant)
            for _, send in made.sent
            for message in codec.decode_packet(send.packet)[1]
        )
        assert number not in made.responses
        made.run(0.05)

    assert granted
    assert isinstance(made.responses[number], Allocated)


def test_an_address_in_use_in_a_block_is_refused_with_its_user(cluster: MakeCluster) -> None:
    """The refusal for an address in use in a block names its key, and not only the full block."""
    made = formed(cluster, "ab", SMALL)
    (address,) = made.allocate("a", "first").client_addresses
    refusal = made.answer("a", Allocate("k", wants=(Want(Family.V4, within=(address.range,)),)))

    assert isinstance(refusal, Refusal)
    assert refusal.reason is Reason.IN_USE
    assert "by key first at this node" in refusal.detail


TABLE = {"name": "pods", "ranges": "10.244.0.0/21", "per_node": ["/24"]}


@pytest.mark.parametrize("key", ["exclude", "reserve"])
def test_blocks_without_a_usable_address_are_skipped(cluster: MakeCluster, key: str) -> None:
    """A block's gateway and broadcast address do not make it usable, but one other address does."""
    pool = parse_pool({**TABLE, key: ["10.244.0.2-10.244.1.253", "10.244.2.2-10.244.2.254"]})
    made = formed(cluster, "abc", pool)

    assert {"a": "10.244.1.0/24", "b": "10.244.3.0/24", "c": "10.244.4.0/24"} == blocks(made, "a", pool)
    assert all(isinstance(made.answer(name, Allocate("k")), Allocated) for name in "abc")


def test_a_node_replaces_a_block_that_becomes_excluded(cluster: MakeCluster) -> None:
    """A node replaces a block that becomes excluded, and keeps the new block after a restart."""
    pool, changed = parse_pool(TABLE), parse_pool({**TABLE, "exclude": ["10.244.1.0/24"]})
    made = formed(cluster, "abc", pool)
    assert isinstance(made.answer("a", ChangePool("pods", pool, changed)), PoolChanged)
    made.run(10)
    made.crash("b")
    made.start("b")
    made.run(5)

    assert "10.244.3.0/24" == blocks(made, "a", changed)["b"]
    assert isinstance(made.answer("b", Allocate("k")), Allocated)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_removed_node_gets_its_durable_keys_back_with_its_block(cluster: MakeCluster, seed: int) -> None:
    """A removed node waits for its block, because the heir withholds it until the durable keys are back."""
    large = divided(["10.244.0.0/20"], 24)
    made = formed(cluster, "abcd", large, seed=seed)
    old = {key: made.allocate("d", key, Allocate(key, durable=True)).addresses for key in ("vm1", "vm2")}
    made.run(5)
    made.crash("d")
    made.run(8)
    made.answer("b", RemovePeers(("d",)))
    made.run(30)
    made.ask("a", Leave())
    made.run(20)
    made.start("d")
    made.run(20)

    assert "10.244.3.0/24" == blocks(made, "b", large)["d"]
    assert old == {key: made.allocate("d", key, Allocate(key, durable=True)).addresses for key in old}
    assert free_of_problems(made, "bcd")


@pytest.mark.slow
def test_an_heir_does_not_take_a_block_with_inherited_keys(cluster: MakeCluster) -> None:
    """
    An heir does not claim a block with inherited keys, so the block waits for the removed node.

    The heir could not return the keys without losing the block.
    """
    two = divided(["10.244.0.0/23"], 24)
    made = formed(cluster, "abc", two)
    request = Allocate("vm", durable=True)
    old = made.allocate("b", "vm", request).addresses
    made.run(5)
    made.crash("b")
    made.run(8)
    made.answer("a", RemovePeers(("b",)))
    made.run(10)
    made.ask("a", Leave())
    made.run(30)
    assert "10.244.1.0/24" not in blocks(made, "c", two).values()
    made.start("b")
    made.run(30)

    assert "10.244.1.0/24" == blocks(made, "c", two)["b"]
    assert old == made.allocate("b", "vm", request).addresses


@pytest.mark.slow
def test_a_held_block_waits_for_its_node(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Other nodes avoid a block that is held for a node until the hold ends, even if settings change."""
    made = formed(cluster, "ab", make_pool("p", "10.0.0.0/24"))
    pool = parse_pool({"name": "pods", "ranges": ["10.244.0.0/22"], "per_node": ["/24"]})
    pool = with_hold(pool, map(parse_range, ["10.244.0.5", "10.244.3.5"]))
    wanted = {"a": "10.244.3.0/24", "z": "10.244.0.0/24", "b": "10.244.2.0/24", "c": "10.244.0.5"}
    pool = with_held_blocks(pool, (HeldBlock(node, *parse_range(text)) for node, text in wanted.items()))
    pool = apply_patch(pool, {"manual": True})
    made.answer("b", ChangePool("pods", None, pool))
    made.run(10)
    for name in "cz":
        made.add(name, join="a")
        made.run(20)

    assert {"a": wanted["a"], "b": "10.244.1.0/24", "c": "10.244.2.0/24", "z": wanted["z"]} == blocks(
        made, "a"
    )
    assert ["a", "z"] == [block.node for block in pool.held_blocks]
    assert () == with_hold(pool, ()).held_blocks


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["absence", "release"])
def test_an_heir_claims_no_block_by_raising_its_tokens(cluster: MakeCluster, cause: str) -> None:
    """An heir without a block still has none after it has renewed its tokens or released an inherited key."""
    pool = divided(["10.244.0.0/23", "10.244.2.0/24"], 24)
    made = formed(cluster, "bcd", pool)
    old = {key: made.allocate("c", key, Allocate(key, durable=True)).addresses for key in ("vm", "other")}
    made.add("a", join="b")
    made.run(10)
    made.crash("c")
    made.run(8)
    made.answer("b", RemovePeers(("c",)))
    made.run(10)
    assert {"vm", "other"} == keys(made, "a")
    if cause == "absence":
        made.crash("d")
    else:
        made.answer("a", Release("other"))
    made.run(60)
    assert "a" not in blocks(made, "b", pool)
    made.start("c")
    made.run(30)

    assert "10.244.1.0/24" == blocks(made, "b", pool)["c"]
    assert old["vm"] == made.allocate("c", "vm", Allocate("vm", durable=True)).addresses


BRIDGED = parse_pool({"name": "pods", "ranges": ["10.244.0.0/27", "10.244.0.32/28"], "gateway": "none"})
"""A pool without a gateway, with room for three blocks."""
BRIDGED_BLOCKS = replace(BRIDGED, per_node=(NodeBlock(Family.V4, 28, gateway=False),))
THIRD_BLOCK = parse_cidr("10.244.0.32/28")[1]
THIRD_GATEWAY = "gateway/pods/10.244.0.33"


def start_pod(cluster: Cluster, name: str) -> str:
    """Starts a pod behind a bridge that is the gateway of its node's block. Returns the pod's address."""
    request = Allocate("pod", gateways=Gateways("pods", first=True), wait_s=20.0)
    answer = cluster.answer(name, request, wait_s=25.0)
    assert isinstance(answer, Allocated), answer
    return format_address(Family.V4, answer.allocation.addresses[0].range.start)


def keys(cluster: Cluster, name: str) -> set[str]:
    """The keys of a daemon's allocations."""
    return {allocation.key for allocation in cluster.answer(name, GetAllocations()).allocations}


def with_gateway_at_c(cluster: MakeCluster, setup: str) -> Cluster:
    """A cluster in which c has the last of three blocks, and has reserved that block's gateway."""
    made = formed(cluster, "abc", BRIDGED if setup == "added" else BRIDGED_BLOCKS)
    if setup == "added":  # as after a migration from host-local, which gives each host a range
        want = Want(Family.V4, within=(THIRD_BLOCK,))
        gateways = Gateways("pods", ((Family.V4, THIRD_BLOCK.start + 1),))
        made.allocate("c", "pod", Allocate("pod", wants=(want,), gateways=gateways, durable=False))
        made.run(5)
        assert isinstance(made.answer("a", ChangePool("pods", BRIDGED, BRIDGED_BLOCKS)), PoolChanged)
    else:
        start_pod(made, "c")
    made.run(20)
    if setup == "pod_cidr":
        for name, cidr in zip("abc", ("10.244.0.0/28", "10.244.0.16/28", "10.244.0.32/28"), strict=True):
            made.answer(name, SetPodCidrs(((Family.V4, parse_cidr(cidr)[1]),)))
        change = ChangePool("pods", BRIDGED_BLOCKS, replace(BRIDGED_BLOCKS, pod_cidr=True))
        assert isinstance(made.answer("a", change), PoolChanged)
        made.run(5)
    assert "10.244.0.32/28" == blocks(made, "a", BRIDGED_BLOCKS)["c"]
    assert THIRD_GATEWAY in keys(made, "c")
    return made


def remove_c(cluster: Cluster) -> None:
    """Stops c and removes it, so that another member inherits its gateway."""
    cluster.crash("c")
    cluster.run(8)
    cluster.answer("a", RemovePeers(("c",)))
    cluster.run(20)
    assert THIRD_GATEWAY in keys(cluster, "a") | keys(cluster, "b")


@pytest.mark.slow
@pytest.mark.parametrize("setup", ["created", "added", "pod_cidr"])
@pytest.mark.parametrize("leaves", [False, True], ids=["removed", "left"])
def test_a_gateway_moves_with_its_block(cluster: MakeCluster, setup: str, leaves: bool) -> None:
    """The node that replaces another gets its block, in which the gateway stays reserved for all clients."""
    made = with_gateway_at_c(cluster, setup)
    if leaves:
        made.answer("c", Release("pod"))
        made.ask("c", Leave())
        made.run(30)
    else:
        remove_c(made)
    made.add("d", join="a")
    made.answer("d", SetPodCidrs(((Family.V4, THIRD_BLOCK),)))
    made.run(20)

    assert {THIRD_GATEWAY} == keys(made, "d")
    assert not keys(made, "a") | keys(made, "b")
    assert parse_cidr(f"{start_pod(made, 'd')}/32")[1].start > THIRD_BLOCK.start + 1
    assert free_of_problems(made, "abd")


@pytest.mark.slow
def test_a_block_with_a_gateway_is_not_used_before_its_grant(cluster: MakeCluster) -> None:
    """A node that learns of its block only from gossip allocates nothing, as it does not know the gateway."""
    made = with_gateway_at_c(cluster, "created")
    remove_c(made)
    made.lose(Grant)
    made.add("d", join="a")
    made.run(30)
    owners = {run.owner.name for run in Ring.of(made.ring("d", V4).runs).within(THIRD_BLOCK)}
    assert "d" in owners
    assert isinstance(made.answer("d", Allocate("early", wait_s=1.0)), Refusal)
    made.lose()
    made.run(60)

    assert {THIRD_GATEWAY} == keys(made, "d")
    assert "10.244.0.34" == start_pod(made, "d")


@pytest.mark.slow
def test_a_removed_node_gets_its_block_again_despite_its_gateway(cluster: MakeCluster) -> None:
    """A removed node that returns gets its block and the gateway, and nobody reports a duplicate IP."""
    made = with_gateway_at_c(cluster, "created")
    remove_c(made)
    made.start("c")
    made.run(30)

    assert "10.244.0.32/28" == blocks(made, "a", BRIDGED_BLOCKS)["c"]
    assert {"pod", THIRD_GATEWAY} == keys(made, "c")
    assert "address-in-use-twice" not in made.events()
