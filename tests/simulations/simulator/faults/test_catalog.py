"""The faults of simulated runs: how they are sampled, what they do, and that they end."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import pytest

from simulations.simulator.faults import catalog
from simulations.simulator.faults.catalog import FAULTS
from simulations.simulator.outcome import Mark, Outcome
from simulations.simulator.plan import Plan
from simulations.simulator.run import run
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.world.network import Quality

pytestmark = pytest.mark.computes

StageOf = Callable[..., SimulatedStage]

REACHED: dict[str, tuple[str, ...]] = {
    "loss": ("datagram.lost",),
    "late": ("datagram.late",),
    "duplicate": ("datagram.duplicated",),
    "corrupt": ("datagram.corrupted", "bad-packet"),
    "replay": ("datagram.replayed",),
    "reset": ("stream.reset",),
    "partition": ("datagram.cut",),
    "one-link": ("datagram.cut",),
    "clock-jump": ("clock-jump",),
    "mortality": ("death-before-send",),
    "pause": ("paused",),
    "power-cut": ("lost-commits",),
    "disk-loss": ("second-life",),
    "disk-full": ("storage-error",),
    "rekey": ("rekeyed",),
    "readdress": ("member-moved",),
    "remove": ("lost",),
    "off": ("off",),
    "drain": ("drained", "space-spared"),
    "crash": ("restart-with-resting",),
    "stop": ("restart-with-resting",),
    "pools": ("pool-changed", "pool-conflict", "network-changed"),
}
"""The landmarks that a fault reaches in one of a few short runs. Runs without faults reach none of them."""
MARKED = {
    "partition": "cut",
    "one-link": "cut",
    "crash": "crash",
    "stop": "stop",
    "power-cut": "power-cut",
    "pause": "pause",
    "clock-jump": "clock",
    "join": "join",
    "readdress": "phase",
    "remove": "crash",
    "disk-loss": "disk",
    "disk-full": "disk",
    "roll-back": "disk",
}
"""The kinds of marks that faults leave. The other faults last for the whole run."""
UNFIT = ("roll-back",)
"""Faults that break guarantees."""
TRIES = 12
"""The number of runs in which a fault must have an effect."""


def short(seed: int, *names: str) -> Outcome:
    """The outcome of a small run with these faults."""
    return run(Plan(seed=seed, faults=names, nodes=3, minutes=0.2))


def drawn_by(name: str) -> list[int]:
    """The first seeds that select a fault."""
    return [seed for seed in range(1, 400) if catalog.draw(str(seed), (name,))][:TRIES]


def strengths(stage: SimulatedStage, names: Sequence[str], seed: str) -> dict[str, str]:
    """The strengths that a seed gives to these faults."""
    stage.fault_state.seeds = ("n1", "n2", "n3")
    return catalog.begin(names, stage.fault_state, seed)


# Drawing


@pytest.mark.slow
def test_each_fault_is_drawn_as_often_as_it_says() -> None:
    """The share of runs with a fault matches its probability. Runs have different combinations."""
    drawn = [catalog.draw(str(seed), None) for seed in range(1000)]

    for name, fault in FAULTS.items():
        assert sum(name in faults_of_seed for faults_of_seed in drawn) / 1000 == pytest.approx(
            fault.chance, abs=0.05
        )
    assert len(set(map(tuple, drawn))) > 500


def test_only_what_is_named_is_drawn() -> None:
    """If a plan lists faults, only those are selected. With an empty list there are none."""
    for seed in map(str, range(100)):
        drawn = catalog.draw(seed, None)
        assert catalog.draw(seed, tuple(sorted(FAULTS))) == [
            name for name in FAULTS if name in drawn or not FAULTS[name].chance
        ]
        assert catalog.draw(seed, ("crash", "loss")) == [name for name in drawn if name in ("crash", "loss")]
        assert catalog.draw(seed, ()) == []


@pytest.mark.parametrize("left_out", FAULTS)
def test_leaving_one_out_changes_no_other(stage_of: StageOf, left_out: str) -> None:
    """Leaving out one fault does not change the strengths of the others."""
    some = [name for name in FAULTS if name != left_out]
    all_of_them = strengths(stage_of(), list(FAULTS), "7")

    assert strengths(stage_of(), some, "7") == {name: all_of_them[name] for name in some}


@pytest.mark.slow
def test_a_run_without_one_fault_has_the_others_as_they_were() -> None:
    """Leaving one fault out of a whole run changes neither the other faults nor the clients and pools."""
    seed = next(number for number in range(1, 100) if len(catalog.draw(str(number), None)) == 4)
    names = catalog.draw(str(seed), None)
    whole = run(Plan(seed=seed, nodes=3, minutes=0.01, faults=tuple(names)))
    part = run(Plan(seed=seed, nodes=3, minutes=0.01, faults=tuple(names[1:])))

    assert {**whole.faults, names[0]: ""} == {**part.faults, names[0]: ""}


# Doing


def shows(name: str, outcome: Outcome) -> bool:
    """Whether a fault had an effect in a run."""
    marks: tuple[Mark, ...] = outcome.chart.marks if outcome.chart is not None else ()
    marked = name not in MARKED or any(mark.kind == MARKED[name] for mark in marks)
    return marked and all(outcome.reached[mark] for mark in REACHED.get(name, ()))


@pytest.mark.nightly
@pytest.mark.parametrize("name", sorted({*REACHED, *MARKED}))
def test_a_fault_alone_shows(name: str) -> None:
    """Runs with a single fault hold, and one of the first few reaches that fault's landmarks."""
    for seed in drawn_by(name):
        outcome = short(seed, name)
        assert outcome.held, outcome.violations
        assert set(outcome.faults) - {"keys"} == {"preset", "first pools", "clients", "seal", "birth", name}
        if shows(name, outcome):
            return
    pytest.fail(f"{name} never showed")


@pytest.mark.slow
def test_without_faults_nothing_goes_wrong() -> None:
    """Without faults no packet is lost, no daemon dies, and daemons agree on rings within half a second."""
    rare = {name for names in REACHED.values() for name in names}
    rare |= {"member-dead", "stream.lost", "torn", "damaged", "unfinished-kept", "unfinished-lost"}
    rare |= {"serving-alone", "ownership-lost"}
    for seed in (1, 2):
        outcome = short(seed)
        assert outcome.held, outcome.violations
        assert outcome.allocations > 0
        assert {name for name in rare if outcome.reached[name]} == set()
        assert outcome.convergence_seconds["max"] < 0.5


@pytest.mark.parametrize(
    ("name", "slower"), [("delay", "delay_s"), ("narrow", "bytes_per_s"), ("loss", "loss"), ("late", "late")]
)
def test_the_network_is_as_bad_as_it_says(stage_of: StageOf, name: str, slower: str) -> None:
    """Each network fault makes one property of all links worse."""
    stage = stage_of()
    usual = stage.world.network.quality
    strengths(stage, [name], "1")
    now = stage.world.network.quality

    assert getattr(now, slower) != getattr(usual, slower)


def test_clocks_disks_and_machines_are_as_bad_as_they_say(stage_of: StageOf) -> None:
    """Clocks drift, disks and one machine are slow, and daemons can die before any effect."""
    stage = stage_of()
    strengths(stage, ["drift", "slow-machine", "slow-disk", "mortality"], "1")
    machines = list(stage.world.machines.values())
    before = [machine.clock.read() for machine in machines]
    for machine in machines:
        machine.pause()
    stage.world.timeline.run(stage.world.now + 100.0)

    paces = {
        round((machine.clock.read() - was) / 100.0, 6) for machine, was in zip(machines, before, strict=True)
    }
    assert len(paces) == 3
    assert all(0.94 < pace < 1.06 for pace in paces)
    assert all(machine.disk.slowness > 1 and machine.mortality > 0 for machine in machines)
    assert sum(machine.processor.slowness > 0 for machine in machines) == 1


# Ending


def test_in_the_end_all_is_whole(stage_of: StageOf) -> None:
    """When faults end, nothing is cut, slow, paused or full, and clocks run at the same rate."""
    stage = stage_of()
    world = stage.world
    usual = world.network.quality
    strengths(stage, [name for name in FAULTS if name not in UNFIT], "3")
    world.timeline.run(world.now + 15.0)
    stage.pause(*(machine.name for machine in world.running()))
    world.network.cut(["n1"], ["n2"])
    catalog.end(stage.fault_state)
    machines = list(world.machines.values())
    before = [machine.clock.read() for machine in machines]

    assert world.network.quality == usual == Quality()
    assert not world.network.is_cut
    assert not any(machine.paused or machine.mortality or machine.processor.slowness for machine in machines)
    assert {machine.disk.slowness for machine in machines} == {1.0}
    world.timeline.run(world.now + 1.0)
    assert {round(machine.clock.read() - was, 6) for machine, was in zip(machines, before, strict=True)} <= {
        1.0
    }


def test_nothing_new_goes_wrong_when_it_is_over(stage_of: StageOf) -> None:
    """After fault injection ends, there are no new marks except restarts."""
    stage = stage_of()
    stage.fault_state.until = stage.world.now + 10.0
    strengths(stage, [name for name in FAULTS if name not in UNFIT], "5")
    stage.world.timeline.run(stage.fault_state.until + 0.001)
    for name in stage.world.machines:
        stage.fault_state.gone.add(name)
    count = len(stage.observer.marks)
    assert count > 5

    stage.world.timeline.run(stage.world.now + 60.0)

    assert [mark for mark in stage.observer.marks[count:] if mark.kind != "start"] == []


def test_who_is_gone_stays_down(stage_of: StageOf) -> None:
    """Daemons that must stay down are not started. All others are started once."""
    stage = stage_of()
    stage.fault_state.gone.add("n1")
    for name in ("n1", "n2"):
        stage.world.machines[name].kill()
        stage.fault_state.restart_daemon(stage.world.machines[name])
        stage.fault_state.restart_daemon(stage.world.machines[name])

    assert [machine.name for machine in stage.world.running()] == ["n2", "n3"]
