"""Simulated clients misbehave as configured, and leave nothing behind."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from simulations.simulator.facts import Abandoned, Fact, KeyRequested
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.workloads.clients import RETRY_S, ClientBehaviour
from simulations.simulator.world.views import view_of

pytestmark = pytest.mark.computes

StageOf = Callable[..., SimulatedStage]
BUSY = ClientBehaviour(adds_per_s=20.0, hold_s=0.5, wait_s=2.0)
ROUGH = replace(BUSY, repeat=0.5, vanish=0.3, cross=0.5, durable=0.3, block=0.1, ttl=0.3, ttl_s=3)


def used(stage: SimulatedStage) -> dict[str, frozenset[str]]:
    """The keys with allocations on each machine."""
    return {name: view_of(machine, stage.world.rings).keys for name, machine in stage.world.machines.items()}


def facts_of(stage: SimulatedStage) -> list[Fact]:
    """The list of facts that the world reports from now on."""
    facts: list[Fact] = []
    judge = stage.world.emit

    def emit(fact: Fact) -> None:
        facts.append(fact)
        judge(fact)

    stage.world.emit = emit
    return facts


def end(stage: SimulatedStage) -> None:
    """Stop new clients, and let the others leave."""
    stage.clients.load(ClientBehaviour())
    stage.run(30.0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", ["1", "2", "3"])
def test_nothing_is_left_behind(stage_of: StageOf, seed: str) -> None:
    """When all clients have left, no address is in use, whatever they did before."""
    stage = stage_of(seed=seed)
    stage.clients.load(ROUGH)
    stage.run(10.0)
    assert stage.clients.active

    end(stage)

    assert stage.clients.active == {}
    assert used(stage) == dict.fromkeys(("n1", "n2", "n3"), frozenset())
    assert stage.checkers.violations == []


@pytest.mark.slow
@pytest.mark.parametrize("how", ["kill", "power"])
def test_nothing_is_left_behind_by_a_crash(stage_of: StageOf, how: str) -> None:
    """Clients leave no address in use, even if daemons are killed or hosts lose power meanwhile."""
    stage = stage_of()
    stage.clients.load(ROUGH)
    for name in ("n1", "n2", "n3", "n1"):
        machine = stage.world.machines[name]
        stage.run(2.0)
        if how == "kill":
            machine.kill()
        else:
            stage.fault_state.cut_power([machine])
        stage.run(0.5)
        stage.fault_state.restart_daemon(machine)

    end(stage)

    assert stage.clients.active == {}
    assert used(stage) == dict.fromkeys(("n1", "n2", "n3"), frozenset())
    assert stage.checkers.violations == []


@pytest.mark.slow
def test_clients_come_at_a_rate_and_stay_for_a_while(stage_of: StageOf) -> None:
    """The number of new clients and of present clients match the configured rate and time."""
    stage = stage_of(pool="10.0.0.0/24")
    facts = facts_of(stage)
    stage.clients.load(ClientBehaviour(adds_per_s=10.0, hold_s=2.0))
    stage.run(20.0)

    asked = [fact for fact in facts if isinstance(fact, KeyRequested) and fact.is_allocation]
    assert 150 < len(asked) < 250
    assert {request.machine for request in asked} == {"n1", "n2", "n3"}
    assert 8 < len(stage.clients.active) < 35


def test_clients_come_only_where_they_are_sent(stage_of: StageOf) -> None:
    """Clients use only the listed machines, and only those whose daemons run."""
    stage = stage_of()
    stage.world.machines["n2"].kill()
    facts = facts_of(stage)
    stage.clients.load(BUSY, ["n1", "n2"])
    stage.run(3.0)

    assert {fact.machine for fact in facts if isinstance(fact, KeyRequested)} == {"n1"}


@pytest.mark.parametrize("habit", ["repeat", "vanish", "cross"])
def test_each_habit_shows(stage_of: StageOf, habit: str) -> None:
    """Each habit increases its own counter, and no other."""
    stage = stage_of()
    facts = facts_of(stage)
    always: dict[str, Any] = {habit: 1.0}
    stage.clients.load(replace(BUSY, **always))
    stage.run(5.0)

    name = {"repeat": "repeated", "vanish": "vanished", "cross": "crossed"}[habit]
    assert {
        counter for counter in ("repeated", "vanished", "crossed") if stage.clients.counters[counter]
    } == {name}
    gives = [fact.key for fact in facts if isinstance(fact, KeyRequested) and fact.is_allocation]
    assert (len(set(gives)) < len(gives)) == (habit == "repeat")
    assert any(isinstance(fact, Abandoned) for fact in facts) == (habit == "vanish")


def test_durable_clients_say_so(stage_of: StageOf) -> None:
    """A durable allocation survives a power failure. The client without one has to leave."""
    stage = stage_of()
    machine = stage.world.machines["n1"]
    pod = stage.clients.add(machine, ClientBehaviour())
    claim = stage.clients.add(machine, ClientBehaviour(durable=1.0))
    stage.run(1.0)
    stage.fault_state.cut_power([machine])
    stage.fault_state.restart_daemon(machine)
    stage.run(10.0)

    assert set(stage.clients.active) == {claim.key}
    assert claim.size == 1
    assert pod.leaving
    assert used(stage)["n1"] == {claim.key}


def test_a_block_is_held_as_one(stage_of: StageOf) -> None:
    """A client that requests a block gets all its addresses."""
    stage = stage_of(pool="10.0.0.0/24")
    client = stage.clients.add(stage.world.machines["n1"], ClientBehaviour(block=1.0))
    stage.run(1.0)

    assert client.size in {2, 4, 8, 16, 32, 64}


def test_who_gets_no_answer_tries_again(stage_of: StageOf) -> None:
    """A client whose daemon dies repeats its request when the daemon runs again."""
    stage = stage_of()
    machine = stage.world.machines["n1"]
    machine.pause()
    client = stage.clients.add(machine, ClientBehaviour())
    machine.kill()
    stage.run(3 * RETRY_S)
    assert client.size == 0

    machine.start()
    stage.run(10.0)

    assert client.size == 1
    assert stage.clients.counters["retried"] == 1


def test_who_leaves_tries_until_it_is_done(stage_of: StageOf) -> None:
    """If the daemon is down, the client releases its addresses when the daemon runs again."""
    stage = stage_of()
    machine = stage.world.machines["n1"]
    client = stage.clients.add(machine, ClientBehaviour())
    stage.run(1.0)
    machine.kill()
    stage.clients.leave(client)
    stage.clients.leave(client)
    stage.run(5.0)
    assert client.key in stage.clients.active

    machine.start()
    stage.run(5.0)

    assert stage.clients.active == {}
    assert used(stage)["n1"] == frozenset()


def test_who_has_something_for_a_time_renews_it(stage_of: StageOf) -> None:
    """A renewed allocation lasts much longer than its `ttl`, even across a short restart of the daemon."""
    stage = stage_of()
    machine = stage.world.machines["n1"]
    client = stage.clients.add(machine, ClientBehaviour(ttl=1.0, ttl_s=3))
    stage.run(4.0)
    machine.kill()
    stage.run(1.0)
    machine.start()
    stage.run(10.0)

    assert used(stage)["n1"] == {client.key}
    assert stage.clients.counters["renewed"] >= 10
    assert machine.reports["lease-expired"] == 0
    assert stage.checkers.violations == []


def test_who_renews_no_more_has_nothing_in_the_end(stage_of: StageOf) -> None:
    """Allocations expire if their clients stop renewing them."""
    stage = stage_of()
    stage.clients.load(ClientBehaviour(adds_per_s=4.0, hold_s=0.5, ttl=1.0, ttl_s=2, lapse=1.0))
    facts = facts_of(stage)
    stage.run(5.0)
    end(stage)

    assert stage.clients.active == {}
    assert used(stage) == dict.fromkeys(("n1", "n2", "n3"), frozenset())
    assert stage.clients.counters["lapsed"] == sum(
        machine.reports["lease-expired"] for machine in stage.world.machines.values()
    )
    assert not any(isinstance(fact, KeyRequested) and not fact.is_allocation for fact in facts)
    assert stage.checkers.violations == []


@pytest.mark.slow
def test_who_has_something_may_stay(stage_of: StageOf) -> None:
    """After `stay`, clients keep their addresses, and no new ones arrive."""
    stage = stage_of()
    stage.clients.load(ClientBehaviour(adds_per_s=5.0, hold_s=5.0))
    stage.run(5.0)
    stage.clients.stay()
    stage.run(10.0)
    held = {key: client.size for key, client in stage.clients.active.items()}
    stage.run(60.0)

    assert held
    assert {key: client.size for key, client in stage.clients.active.items()} == held


@pytest.mark.slow
def test_a_client_renews_after_a_clock_jump(stage_of: StageOf) -> None:
    """A client renews an allocation that a clock jump expired early, and does not think it transferred."""
    stage = stage_of()
    machine = stage.world.machines["n1"]
    client = stage.clients.add(machine, ClientBehaviour(durable=1.0, ttl=1.0, ttl_s=9), "default")
    stage.clients.stay()
    stage.run(1.0)
    machine.clock.jump(30.0)
    stage.run(1.0)
    assert client.key not in used(stage)["n1"]

    stage.clients.follow()
    stage.run(2.0)

    assert client.key in used(stage)["n1"]
