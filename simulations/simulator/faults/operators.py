"""
The `pools` and `new-pools` faults, in which operators and applications change pools during a run.

With `pools`, simulated operators request the random changes that `pool_changes` generates, and sometimes
request conflicting changes at two daemons. With `new-pools`, an application creates a pool and immediately
uses it on another node, whose daemon may not have heard of the pool yet.
"""

from __future__ import annotations

from itertools import count
from random import Random

from simulations.simulator.faults.host_faults import FaultState
from simulations.simulator.faults.pool_changes import (
    DELETE_NETWORK_CHANCE,
    FREE_BLOCK_CHANCE,
    RINGS,
    STOCK,
    new_pool,
    random_block_request,
    random_change,
)
from simulations.simulator.workloads.policies import RequestOptions
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.views import is_ready, pools_of
from weaveipam.core.protocol.requests import Response
from weaveipam.core.protocol.requests.allocation import Want
from weaveipam.core.protocol.requests.pools import ChangeNetwork, PoolChanged
from weaveipam.core.protocol.values import DEFAULT_NETWORK

NEW_POOLS_MAX = 8
"""The most pools that the `new-pools` fault creates in one run."""


def change_pools(state: FaultState, rng: Random) -> str:
    """Starts the `pools` fault, and returns a description of its intensity."""
    mean_s = rng.choice((1.0, 3.0, 8.0))
    world = state.world
    world.rings = tuple(sorted({*world.rings, *RINGS}))

    def change() -> None:
        """Requests one change, or two conflicting changes of the same pool on two daemons."""
        ready = [machine for machine in world.running() if world.serving(machine) and is_ready(machine)]
        if not ready:
            return
        name = ""
        for machine in rng.sample(ready, min(len(ready), 1 + (rng.random() < 1 / 4))):
            policies = bool(world.layout.node_labels)
            wanted = random_change(pools_of(machine), rng, name=name, policies=policies)
            name = wanted.name
            state.change_pool(machine, wanted)
        # The requests above may have killed any of these daemons.
        if rng.random() < FREE_BLOCK_CHANCE and (
            running := [machine for machine in ready if machine.running]
        ):
            machine = rng.choice(running)
            block = random_block_request(pools_of(machine), rng)
            if block is not None:
                state.create_pool_in_free_block(machine, block)
        if rng.random() < DELETE_NETWORK_CHANCE and (
            running := [machine for machine in ready if machine.running]
        ):
            network = rng.choice([name for name in STOCK if name != DEFAULT_NETWORK])
            state.change_network(rng.choice(running), ChangeNetwork(network, exists=False))

    state.every(mean_s, rng, change)
    return f"one every {mean_s:g} s"


def use_new_pools(state: FaultState, rng: Random) -> str:
    """Starts the `new-pools` fault, in which one daemon creates a pool and another uses it immediately."""
    mean_s, world, numbers = rng.choice((2.0, 6.0)), state.world, count()

    def create(machine: Machine) -> None:
        number = next(numbers)
        name = f"new-{number}"

        def use(response: Response | None) -> None:
            others = [
                host for host in world.running() if host.name not in {machine.name, *state.clients.cordoned}
            ]
            if isinstance(response, PoolChanged) and others and not state.is_over:
                client = state.clients.add_with_options(
                    rng.choice(others), RequestOptions(wants=(Want(pools=(name,)),))
                )
                state.clients.hold(client, rng.expovariate(1 / mean_s))

        if number < NEW_POOLS_MAX:
            state.change_pool(machine, new_pool(world, name, f"10.59.{number}.0/29"), use)

    state.every_on_random_machine(mean_s, rng, create)
    return f"one every {mean_s:g} s"
