"""Hosts get other addresses while their daemons run. Peers learn them, and no address is allocated twice."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.protocol.requests.settings import SetEndpoint
from weaveipam.core.protocol.values import Endpoint

OTHERS = ("b", "c", "d")
SOON_S = 15.0
"""The time within which all members declare an unresponsive member dead."""


@pytest.fixture
def world(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Four daemons that serve, with an allocation at each."""
    made = cluster(5)
    made.form("abcd", make_pool("blue", "10.0.0.0/24"))
    made.run(5)
    for name in "abcd":
        made.allocate(name, f"first-{name}")
    return made


def places(world: Cluster, of: str, seen_by: str) -> set[str]:
    """The endpoint of one daemon, as the others know it."""
    return {world.hosts[at].node._gossip.members.get(of).endpoint.host for at in seen_by}


@pytest.mark.slow
def test_peers_learn_a_new_endpoint(world: Cluster) -> None:
    """Peers accept a daemon's new endpoint once the old one does not respond, and it keeps its identity."""
    identity = world.hosts["a"].peer
    world.readdress("a", "x")
    world.run(SOON_S)

    assert {"x"} == places(world, "a", "bcd")
    assert {"ALIVE"} == {world.states(name)["a"].name for name in OTHERS}
    assert "endpoint-changed" in world.events("x")
    assert all("member-moved" in world.events(name) for name in OTHERS)
    world.run(10)
    assert world.hosts["x"].peer == identity
    assert world.events().isdisjoint({"next-life", "clone", "name-in-use", "address-in-use-twice"})
    for name in ("x", *OTHERS):
        world.allocate(name, f"second-{name}")


def test_the_last_endpoint_counts(world: Cluster) -> None:
    """If a daemon moves to another endpoint and back, its peers end up with the last endpoint."""
    for to in ("x", "a", "y", "x", "a"):
        (now_at,) = set(world.hosts) - set(OTHERS)
        world.readdress(now_at, to)
        world.run(0.3)
    world.run(5)

    assert {"a"} == places(world, "a", "bcd")
    assert {"ALIVE"} == {world.states(name)["a"].name for name in OTHERS}
    assert world.events().isdisjoint({"next-life", "clone", "name-in-use"})


@pytest.mark.slow
def test_two_daemons_can_swap_addresses(world: Cluster) -> None:
    """Two daemons can swap addresses, and neither counts as a copy of the other."""
    first, second = world.hosts.pop("a"), world.hosts.pop("b")
    for host, to in ((first, "b"), (second, "a")):
        host.settings = replace(host.settings, endpoint=Endpoint(to, 1))
        world.hosts[to] = host
    for to in "ab":
        world.answer(to, SetEndpoint(Endpoint(to, 1)))
    world.run(8)

    assert ({"b"}, {"a"}) == (places(world, "a", "cd"), places(world, "b", "cd"))
    assert {"ALIVE"} == {state.name for name in "abcd" for state in world.states(name).values()}
    assert world.events().isdisjoint({"next-life", "clone", "name-in-use"})


@pytest.mark.slow
def test_most_daemons_can_move(world: Cluster) -> None:
    """If most daemons move, they find each other through those that have not moved yet."""
    for host, to in (("a", "w"), ("b", "x"), ("c", "y"), ("d", "z")):
        world.readdress(host, to)
        world.run(SOON_S)

    assert {"ALIVE"} == {state.name for name in "wxyz" for state in world.states(name).values()}


@pytest.mark.slow
def test_peers_learn_a_new_endpoint_under_loss(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Peers learn a daemon's new endpoint even if one packet in ten is lost."""
    made = cluster(7, loss=0.1)
    made.form("abcd", make_pool("blue", "10.0.0.0/24"))
    made.run(8)
    made.readdress("a", "x")
    made.run(2 * SOON_S)

    assert {"x"} == places(made, "a", "bcd")


def test_a_copy_cannot_pretend_to_have_moved(world: Cluster) -> None:
    """A copy of the disk with another address is denied, and the original keeps its place."""
    host = world.hosts["a"]
    settings = replace(host.settings, endpoint=Endpoint("e", 1))
    world.hosts["e"] = type(host)(settings, host.peer, dict(host.disk))
    world.start("e")
    world.run(0.2)
    world.readdress("e", "f")
    for _ in range(10):
        world.run(0.5)
        assert {"a"} == places(world, "a", "bcd")
        assert not world.status("f").ready

    assert "clone" in world.events("a")
    assert world.status("a").ready


@pytest.mark.slow
def test_a_copy_that_served_is_detected_when_it_moves(world: Cluster) -> None:
    """A copy that has served is detected when it moves, because the original responds at the old endpoint."""
    host = world.hosts["a"]
    settings = replace(host.settings, endpoint=Endpoint("e", 1))
    world.hosts["e"] = type(host)(settings, host.peer, dict(host.disk))
    world.cut = {"e", "f"}
    world.start("e")
    world.run(30)
    assert world.status("e").ready
    world.readdress("e", "f")
    world.cut = set()
    world.run(20)

    assert "next-life" in world.events("a") & world.events("f")
    given = [world.allocate(name, f"late-{name}-{n}") for name in ("a", *OTHERS) for n in range(5)]
    assert len(given) == len({allocation.addresses[0].range.start for allocation in given})


@pytest.mark.slow
def test_addresses_swapped_while_daemons_were_down(world: Cluster) -> None:
    """Two daemons whose addresses were swapped while they were down keep their identities and serve."""
    identities = {name: world.hosts[name].peer for name in "ab"}
    for name in "ab":
        world.crash(name)
    first, second = world.hosts.pop("a"), world.hosts.pop("b")
    for host, to in ((first, "b"), (second, "a")):
        host.settings = replace(host.settings, endpoint=Endpoint(to, 1))
        world.hosts[to] = host
        world.start(to)
    world.run(60)

    assert (identities["a"], identities["b"]) == (world.hosts["b"].peer, world.hosts["a"].peer)
    assert all(world.status(name).ready for name in "abcd")
    assert world.events().isdisjoint({"next-life", "clone", "name-in-use"})


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_any_moves_and_restarts(cluster: MakeCluster, make_pool: MakePool, seed: int) -> None:
    """After random moves and restarts, all daemons see each other and have their identities."""
    rng, made = Random(seed), cluster(seed, loss=0.05 * (seed % 2))
    made.form("abcde", make_pool("blue", "10.0.0.0/24"))
    made.run(10)
    hosts, free = {name: name for name in "abcde"}, list("vwxyz")
    for _ in range(8):
        name = rng.choice("abcde")
        if rng.random() < 0.2:
            made.crash(hosts[name])
            made.run(3 * rng.random())
            made.start(hosts[name])
        else:
            free.append(hosts[name])
            hosts[name] = free.pop(rng.randrange(len(free) - 1))
            made.readdress(free[-1], hosts[name])
        made.run(rng.choice([0.01, 0.2, 1, 3]))
    made.run(60)

    for host in hosts.values():
        table = made.hosts[host].node._gossip.members
        assert hosts == {name: table.get(name).endpoint.host for name in hosts}
        assert {"ALIVE"} == {state.name for state in made.states(host).values()}
    assert made.events().isdisjoint({"next-life", "clone", "name-in-use", "address-in-use-twice"})
