"""A simulated operator removes lost machines, even if the daemon that was asked is lost too."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from ring.ring import Peer
from simulations.simulator.facts import Fact, Removed
from simulations.simulator.faults.removal import AdmissionOperator
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.world.views import runs_of

StageOf = Callable[..., SimulatedStage]

pytestmark = [pytest.mark.slow, pytest.mark.computes]


def owners(stage: SimulatedStage, at: str) -> set[str]:
    """The names of all owners, as one daemon sees them."""
    return {run.owner.name for run in runs_of(stage.world.machines[at], stage.world.rings[0])}


def listen(stage: SimulatedStage) -> list[Fact]:
    """The list of facts from now on."""
    facts: list[Fact] = []
    heard = stage.world.emit

    def emit(fact: Fact) -> None:
        facts.append(fact)
        heard(fact)

    stage.world.emit = emit
    return facts


def test_what_is_lost_is_removed(stage_of: StageOf) -> None:
    """A removal is complete, and reported as a fact, when the other machines own all addresses."""
    stage = stage_of(4)
    facts = listen(stage)
    stage.lose("n3")
    identity = stage.world.machines["n3"].identity
    assert stage.remove(["n3"], "n1", 20.0)

    assert [(identity,)] == [fact.identities for fact in facts if isinstance(fact, Removed)]
    assert "n3" not in owners(stage, "n1")
    assert {"n3"} == stage.fault_state.removed
    stage.judge()
    assert stage.checkers.violations == []


def test_another_daemon_is_asked_when_the_first_is_lost_too(stage_of: StageOf) -> None:
    """If the daemon that was asked is lost too, the operator asks another, and adds the first when needed."""
    stage = stage_of(5)
    stage.lose("n5")
    removal = stage.fault_state.remove(["n5"], "n4", Random(1))
    stage.lose("n4")
    stage.run(20.0)

    assert removal.done
    assert owners(stage, "n1") == {"n1", "n2", "n3"}


def test_survivors_are_named_when_that_is_asked_for(stage_of: StageOf) -> None:
    """If two of three electors are lost, the operator confirms all survivors."""
    stage = stage_of(4)
    stage.lose("n1", "n2")

    assert stage.remove(["n1", "n2"], "n4", 20.0)
    assert owners(stage, "n3") == {"n3", "n4"}


def begin_anew(stage: SimulatedStage, name: str) -> Peer:
    """Start a machine with an empty disk. Returns its earlier identity."""
    machine = stage.world.machines[name]
    first = machine.identity
    stage.kill(name)
    machine.disk.wipe()
    stage.world.report_lost_records(machine)
    stage.start(name)
    return first


def test_an_earlier_life_is_removed_when_nobody_needs_what_it_gave(stage_of: StageOf) -> None:
    """After the loss of a disk, the pods with addresses of the earlier identity end before its removal."""
    stage = stage_of(4)
    stage.burst(8, ["n2"])
    machine = stage.world.machines["n2"]
    first = begin_anew(stage, "n2")
    stage.lose("n3")
    assert stage.remove(["n3"], "n1", 20.0)
    stage.run(5.0)

    assert machine.identity != first
    assert first not in {run.owner for run in runs_of(machine, stage.world.rings[0])}
    assert stage.fault_state.counts["removed-earlier"] == 1
    assert not any(client.machine is machine for client in stage.clients.active.values())


def test_a_rejected_removal_is_extended(stage_of: StageOf) -> None:
    """If a restarted elector rejects a removal because it waits for a lost identity, that one is added."""
    stage = stage_of(4)
    stage.fault_state.wait_for_members()
    stage.burst(8, stage.names)
    stage.run(5.0)
    stage.kill("n1", "n2")
    stage.lose("n4")
    begin_anew(stage, "n3")
    stage.start("n1", "n2")
    stage.run(15.0)
    stage.kill("n3")  # only daemons that reject the removal remain
    removal = stage.fault_state.remove(["n4"], "n1", Random(1))
    stage.run(0.1)
    assert "takes no part in decisions" in removal.waiting_for
    stage.run(30.0)

    assert removal.done, removal.waiting_for


def add_unheard(stage: SimulatedStage, name: str) -> None:
    """Starts a new machine that is isolated from all others."""
    stage.world.network.cut([name], list(stage.names))
    stage.world.network.cut(list(stage.names), [name])
    stage.world.add(name, ["n1"]).start()
    stage.run(1.0)


def test_who_never_joined_is_forgotten(stage_of: StageOf) -> None:
    """If no daemon knows a lost machine, only the other lost machines are removed."""
    stage = stage_of()
    add_unheard(stage, "n4")
    stage.lose("n3", "n4")

    assert stage.remove(["n3", "n4"], "n1", 20.0)
    assert owners(stage, "n1") == {"n1", "n2"}


def test_who_never_joined_is_forgotten_with_the_last_who_might_have_known(stage_of: StageOf) -> None:
    """
    The removal of a lost newcomer and an earlier identity ends even if the other member is lost too.

    The last daemon has already been asked to remove both, and the earlier identity is its own.
    """
    stage = stage_of(2)
    add_unheard(stage, "n3")
    first = begin_anew(stage, "n1")
    stage.run(5.0)
    stage.stop("n2")
    stage.lose("n3")
    removal = stage.fault_state.remove(["n3", str(first)], "n1", Random(1))
    stage.run(5.0)
    stage.lose("n2")
    stage.run(20.0)

    assert removal.done, removal.waiting_for


def test_who_was_not_known_at_first_is_named_when_it_is_waited_for(stage_of: StageOf) -> None:
    """A daemon that was isolated learns of the lost newcomer from the other members."""
    stage = stage_of(4)
    stage.split(["n1"], ["n2", "n3", "n4", "n5"])
    stage.world.add("n5", ["n2"]).start()
    stage.run(5.0)
    stage.lose("n4", "n5")
    stage.stop("n2", "n3")
    removal = stage.fault_state.remove(["n4", "n5"], "n1", Random(1))
    stage.run(1.0)
    stage.heal()
    stage.start("n2", "n3")
    stage.run(20.0)

    assert removal.done, removal.waiting_for
    assert {"n4", "n5"} == stage.fault_state.removed


def test_electors_that_are_gone_are_removed_for_newcomers(stage_of: StageOf) -> None:
    """After the faults, the operator reads why a daemon is not admitted, and removes the lost electors."""
    stage = stage_of()
    stage.lose("n2", "n3")
    (fresh,) = stage.join(1)
    stage.run(5.0)
    assert not stage.burst(1, [fresh])
    AdmissionOperator(stage.fault_state, Random(1)).poll()
    stage.run(20.0)

    assert stage.burst(1, [fresh])
    assert owners(stage, "n1") == {"n1", fresh}
