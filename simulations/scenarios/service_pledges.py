"""
Members pledge a Service pool to a controller, and keep their word through restarts and partitions.

The scenario plays the controller and the ledger. Other clients use a pool, which then gets the setting
`services`. From then on, they may allocate only after the pool has been marked as shared. As long as it is
not marked, no member that has pledged the pool may have an address of such a client, because the controller
would assign that address to a Service if the member were down.

Meanwhile the pool changes between `local` and `layer2`.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import count
from random import Random
from typing import TYPE_CHECKING

from simulations.simulator.world.views import pools_of
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Want
from weaveipam.core.protocol.requests.pledges import GetPledge, OpenServicePools, Pledge
from weaveipam.core.protocol.requests.pools import ChangePool
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponses
from weaveipam.core.protocol.values import Pool

if TYPE_CHECKING:
    from simulations.simulator.simulated_stage import SimulatedStage
    from simulations.simulator.world.machine import RequestResult

NODES = 4
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The nominal duration. The actual one depends only on the steps in `play`."""
VIRTUAL = True
"""Declares that `play` sends its own requests to the nodes, which is possible only in virtual time."""
ROUNDS, STEPS = 3, 15
"""How often the pool gets the setting `services`, and the number of random steps after each time."""
POOL_NAME, RANGE = "lan", "192.0.2.0/26"
RESPONSE_S = 30.0
"""Seconds to wait for a response."""


def play(stage: SimulatedStage) -> None:
    """Lets a pool get and lose `services` several times, with random requests and faults in between."""
    for machine in stage.world.machines.values():
        allocation = replace(machine.settings.allocation, guards_service_pools=True)
        machine.settings = replace(machine.settings, allocation=allocation)
    stage.set_pool(POOL_NAME, [RANGE], stage.names[0])
    for _ in range(ROUNDS):
        stage.stop(*stage.names)  # a daemon remembers an open pool until it exits
        stage.start(*stage.names)
        stage.settle()
        _Round(stage).play()


def _pool_at(stage: SimulatedStage, at: str) -> Pool:
    machine = stage.world.machines[at]
    stage.wait(lambda: machine.idle, RESPONSE_S)
    return next(pool for pool in pools_of(machine) if pool.name == POOL_NAME)


def _configure(stage: SimulatedStage, at: str, **settings: str) -> None:
    wanted = parse_pool({"name": POOL_NAME, "ranges": [RANGE], "manual": True, **settings})
    change = ChangePool(POOL_NAME, _pool_at(stage, at), wanted, wait_s=RESPONSE_S)
    stage.fault_state.change_pool(stage.world.machines[at], change)
    stage.wait(lambda: not stage.fault_state.changes_in_progress, RESPONSE_S)


class _Round:
    """One period in which the pool is for Services, with a new ledger."""

    def __init__(self, stage: SimulatedStage) -> None:
        self._stage = stage
        self._rng = Random(stage.world.now)
        self._keys = (f"vm-{stage.world.now}-{number}" for number in count())
        self._held: dict[str, str] = {}
        """The node of each key of another client."""
        self._pledged: set[str] = set()
        self._is_shared = False

    def play(self) -> None:
        stage, rng = self._stage, self._rng
        if rng.random() < 1 / 2:
            self._allocate(rng.choice(stage.names))
        self._choose_mode(stage.names[0])
        for _ in range(STEPS):
            steps = [self._collect, self._allocate, self._restart, self._isolate, self._release_all]
            rng.choices([*steps, self._choose_mode], [3, 3, 1, 1, 1, 1])[0](rng.choice(stage.names))
            is_safe = self._is_shared or self._pledged.isdisjoint(self._held.values())
            stage.claim("no member has another client in a pool that it has pledged", is_safe)
        stage.heal()
        stage.settle()
        self._collect(stage.names[0])
        stage.claim("all members of a healthy cluster pledge", self._pledged == set(stage.names))
        for name in stage.names:
            self._release_all(name)
        _configure(stage, stage.names[0])

    def _choose_mode(self, at: str) -> None:
        _configure(self._stage, at, services=self._rng.choice(("local", "layer2")))

    def _collect(self, at: str) -> None:
        own = self._ask(at, GetPledge())
        replies = self._ask(at, AskMembers(GetPledge(own.number))) if isinstance(own, Pledge) else None
        for reply in replies.responses if isinstance(replies, MemberResponses) else ():
            if isinstance(reply.response, Pledge) and reply.response.ranges:
                self._pledged.add(reply.peer.name)
                self._is_shared |= POOL_NAME in reply.response.shared

    def _allocate(self, at: str) -> None:
        """Requests an address for another client. The API server is usually unreachable."""
        request = Allocate(next(self._keys), wants=(Want(pools=(POOL_NAME,)),), durable=False, wait_s=1)
        response = self._ask(at, request)
        if (
            isinstance(response, Refusal)
            and response.cause is Cause.SERVICE_POOL
            and self._rng.random() < 1 / 8
        ):
            self._is_shared = True
            self._ask(at, OpenServicePools((POOL_NAME,)))
            response = self._ask(at, request)
        if isinstance(response, Allocated):
            self._held[request.key] = at

    def _release_all(self, at: str) -> None:
        for key in [key for key, node in self._held.items() if node == at]:
            if not isinstance(self._ask(at, Release(key)), Refusal):
                del self._held[key]

    def _restart(self, name: str) -> None:
        self._stage.kill(name)
        self._stage.start(name)
        self._stage.run(self._rng.uniform(0, 3))

    def _isolate(self, name: str) -> None:
        self._stage.heal()
        self._stage.split([other for other in self._stage.names if other != name])

    def _ask(self, at: str, request: Request) -> Response | None:
        world, results = self._stage.world, list["RequestResult | None"]()
        world.machines[at].ask(world.next_request(), request, results.append)
        self._stage.wait(lambda: bool(results), RESPONSE_S, 0.01)
        return results[0].response if results and results[0] else None
