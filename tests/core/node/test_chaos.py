"""Random crashes, partitions, losses and clients in small clusters. No address is allocated twice."""

from __future__ import annotations

from random import Random

import pytest

from ring.address import Family, Range
from ring.invariants import violations
from ring.ring import Ring
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, GetAllocations, Release, Released
from weaveipam.core.protocol.values import RingId

V4 = RingId("default", Family.V4)
NAMES = ("a", "b", "c", "d")


class Client:
    """A client that sends requests to random daemons, and records only their responses."""

    def __init__(self, cluster: Cluster, rng: Random) -> None:
        self.cluster = cluster
        self.rng = rng
        self.asked: dict[int, tuple[str, str]] = {}
        self.held: dict[tuple[str, str], int] = {}
        self.count = 0

    def act(self, name: str) -> None:
        """Allocate a new address, or release one of that daemon."""
        mine = sorted(key for at, key in self.held if at == name)
        if mine and self.rng.random() < 0.45:
            key = self.rng.choice(mine)
            del self.held[name, key]  # from now on another key may get it
            answer = self.cluster.responses.get(self.cluster.ask(name, Release(key=key)))
            if answer is not None:  # the request may have crashed it
                assert isinstance(answer, Released)
                assert [allocation.key for allocation in answer.allocations] == [key], (
                    "an acknowledged allocation was lost"
                )
            return
        self.count += 1
        key = f"k{self.count}"
        self.asked[self.cluster.ask(name, Allocate(key, wait_s=3.0))] = (name, key)

    def collect(self) -> None:
        """Records new responses, and checks that two live keys never have the same address."""
        for number in [request_id for request_id in self.asked if request_id in self.cluster.responses]:
            at, key = self.asked.pop(number)
            answer = self.cluster.responses[number]
            if isinstance(answer, Allocated):
                address = answer.allocation.addresses[0].range.start
                assert address not in self.held.values(), f"{key} was given an address in use"
                self.held[at, key] = address


def owners_agree(cluster: Cluster) -> None:
    """Whether no two running daemons both count themselves as the owner of an address."""
    owned: dict[int, str] = {}
    for name, host in cluster.hosts.items():
        if host.node is None or not host.node._manager.serving:
            continue
        for _, run in host.node._manager.local.rings.owned():
            for address in range(run.start, run.stop):
                assert address not in owned, f"{address} is owned by {owned[address]} and {name}"
                owned[address] = name


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_random_histories(seed: int, cluster: MakeCluster, make_pool: MakePool) -> None:
    """Under random faults, allocations stay unique and durable, all daemons converge, and nothing leaks."""
    rng = Random(seed)
    world = cluster(seed, loss=rng.choice((0.0, 0.05, 0.25)))
    pools = (make_pool("blue", "10.0.0.0/26"),)
    world.form("abc", *pools)
    world.run(8)
    world.add("d", join="a")
    client = Client(world, rng)
    for _ in range(150):
        chance = rng.random()
        up = [name for name in NAMES if world.hosts[name].node is not None]
        if chance < 0.03 and len(up) > 2:
            down = rng.choice(up)
            world.crash(down)
            client.asked = {n: who for n, who in client.asked.items() if who[0] != down}
        elif chance < 0.09:
            revive(world)
        elif chance < 0.13:
            world.cut = set(rng.sample(NAMES, rng.randint(0, 2)))
        elif up:
            client.act(rng.choice(up))
        world.run(rng.choice((0.0, 0.01, 0.2, 1.0)))
        client.collect()
        owners_agree(world)
    heal(world)
    all_is_well(world, client)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_crashes_between_effects(seed: int, cluster: MakeCluster, make_pool: MakePool) -> None:
    """
    Allocations stay unique and durable if daemons crash between any two effects.

    Packets are also lost, repeated or delayed.
    """
    rng = Random(seed)
    world = cluster(seed, loss=rng.choice((0.0, 0.05, 0.25)))
    world.late = rng.choice((0.0, 0.1, 0.4))
    risk = rng.choice((0.0005, 0.003, 0.01))
    world.dies = lambda _name: rng.random() < risk
    world.form("abc", make_pool("blue", "10.0.0.0/26"))
    for _ in range(12):
        revive(world)
        world.run(1)
    world.add("d", join="a")
    client = Client(world, rng)
    for _ in range(100):
        chance = rng.random()
        up = [name for name in NAMES if world.hosts[name].node is not None]
        if chance < 0.15:
            revive(world)
        elif chance < 0.2:
            world.cut = set(rng.sample(NAMES, rng.randint(0, 2)))
        elif up:
            client.act(rng.choice(up))
        world.run(rng.choice((0.0, 0.01, 0.2, 1.0)))
        client.collect()
        owners_agree(world)
    world.late, world.dies = 0.0, lambda _name: False
    heal(world)
    all_is_well(world, client)


def heal(world: Cluster) -> None:
    """Start all daemons, and let time pass."""
    world.cut, world.loss = set(), 0.0
    revive(world)
    world.run(30)


def all_is_well(world: Cluster, client: Client) -> None:
    """Checks that all daemons agree, each address has one owner, and all responses still hold."""
    client.collect()
    rings = {world.ring(name, V4).runs for name in NAMES}
    assert len(rings) == 1
    assert violations(Ring.of(rings.pop()), [Range(0x0A000000, 0x0A000040)]) == []
    assert [world.status(name).outgoing for name in NAMES] == [0, 0, 0, 0]
    assert [world.status(name).conflicts for name in NAMES] == [(), (), (), ()]
    kept = {
        (name, allocation.key)
        for name in NAMES
        for allocation in world.answer(name, GetAllocations()).allocations
    }
    assert client.held.keys() <= kept


def revive(world: Cluster) -> None:
    """Start all daemons that are down."""
    for name, host in world.hosts.items():
        if host.node is None:
            world.start(name)
