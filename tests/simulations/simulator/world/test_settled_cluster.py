"""A simulated cluster can start in the state that it would have long after it was formed."""

from __future__ import annotations

from random import Random

import pytest

from ring.address import Range
from ring.invariants import violations
from simulations.simulator.facts import Fact
from simulations.simulator.run import pools_of
from simulations.simulator.world.settled_cluster import start_settled
from simulations.simulator.world.views import runs_of, view_of
from simulations.simulator.world.world import Layout, World
from weaveipam.core.protocol.keyring import UNSEALED, Key, KeyRing
from weaveipam.core.protocol.requests import Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated

pytestmark = pytest.mark.computes

NAMES = [f"n{number}" for number in range(1, 13)]


@pytest.fixture(params=[UNSEALED, KeyRing((Key(bytes(16)),))], ids=["open", "sealed"])
def world(request: pytest.FixtureRequest) -> World:
    """Twelve machines with two pools. One pool has fewer addresses than there are machines."""
    facts: list[Fact] = []
    pools = pools_of([("blue", "10.32.0.0/24"), ("violet", "fd00::/125")])
    layout = Layout(pools=pools, keyring=request.param)
    made = World("seasoned", layout, facts.append)
    start_settled(made, made.add_founders(NAMES), Random(1))
    made.timeline.run(1.0)
    return made


def test_all_serve_at_once_and_see_each_other(world: World) -> None:
    """After a second, all daemons serve, see each other alive, and have the same rings."""
    views = [view_of(machine, world.rings) for machine in world.machines.values()]

    assert all(view.serving and view.alive == set(NAMES) for view in views)
    assert all(view.rings == views[0].rings for view in views)


def test_all_addresses_have_an_owner(world: World) -> None:
    """The rings cover the pools, and each machine owns a part of the larger pool."""
    v4, v6 = world.rings
    runs = runs_of(world.machines["n1"], v4)

    assert violations(runs, [Range(0x0A200000, 0x0A200100)]) == []
    assert {run.owner.name for run in runs} == set(NAMES)
    assert sum(run.stop - run.start for run in runs_of(world.machines["n1"], v6)) == 8


@pytest.mark.slow
def test_clients_are_served(world: World) -> None:
    """Clients get addresses of their own daemon."""
    heard: list[Response | None] = []
    for number, machine in enumerate(world.machines.values()):
        world.ask(machine, Allocate(f"k{number}", wants=()), heard.append)
    world.timeline.run(5.0)

    # Each request needs both families. Of the eight addresses of violet, one is excluded and one the gateway.
    assert sum(isinstance(answer, Allocated) for answer in heard) == 6


@pytest.mark.slow
def test_restarts_find_the_others(world: World) -> None:
    """A killed daemon restarts, and finds the cluster with the data on its disk."""
    machine = world.machines["n5"]
    machine.kill()
    world.timeline.run(3.0)
    machine.start()
    world.timeline.run(6.0)

    view = view_of(machine, world.rings)
    assert view.serving
    assert view.alive == set(NAMES)
