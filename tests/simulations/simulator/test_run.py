"""Equal plans give equal runs, and outcomes describe what was run."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable

import pytest

from simulations.simulator.faults import catalog
from simulations.simulator.landmarks import LANDMARKS
from simulations.simulator.outcome import Violation
from simulations.simulator.plan import Plan
from simulations.simulator.run import CORE, pools_of, run, run_guarded
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.world.machine import NodeError

pytestmark = pytest.mark.computes

StageOf = Callable[..., SimulatedStage]

PLANS = (
    Plan(seed=2, nodes=4, minutes=0.2),
    Plan(seed=19, nodes=3, minutes=0.1),
    Plan(seed=1, scenario="power-cut", nodes=3, minutes=0.2),
)
"""Plans that include power failures, lost disks and packets, cut links and clock jumps."""

PROGRAM = """
import json, sys
from simulations.simulator.plan import Plan
from simulations.simulator.run import run
for text in sys.argv[1:]:
    document = run(Plan(**json.loads(text))).document()
    del document["wall_seconds"]
    print(json.dumps(document))
"""


def documents(plans: tuple[Plan, ...], hash_seed: int) -> list[str]:
    """The outcomes of plans as JSON, from a separate process that runs them in this order."""
    texts = [
        json.dumps(
            {"seed": plan.seed, "scenario": plan.scenario, "nodes": plan.nodes, "minutes": plan.minutes}
        )
        for plan in plans
    ]
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, *texts],
        env=os.environ | {"PYTHONHASHSEED": str(hash_seed)},
        capture_output=True,
        text=True,
        check=True,
    )
    return done.stdout.splitlines()


@pytest.mark.slow
def test_equal_plans_make_equal_runs() -> None:
    """The outcome depends neither on the hash seed of the process nor on earlier runs."""
    forwards = documents(PLANS, 1)
    backwards = documents(PLANS[::-1], 2)[::-1]

    assert len(forwards) == len(PLANS)
    for forward, other in zip(forwards, backwards, strict=True):
        assert json.loads(forward) == json.loads(other)
        assert forward == other, "the order within it differs"
    assert len({json.loads(line)["trace_hash"] for line in forwards}) == len(PLANS)


@pytest.mark.slow
def test_another_plan_is_another_run() -> None:
    """The seed, scenario, nodes, time and faults all change the run."""
    plans = [
        Plan(seed=3, nodes=3, minutes=0.02, faults=()),
        Plan(seed=4, nodes=3, minutes=0.02, faults=()),
        Plan(seed=3, nodes=4, minutes=0.02, faults=()),
        Plan(seed=3, nodes=3, minutes=0.04, faults=()),
        Plan(seed=3, nodes=3, minutes=0.02, faults=("loss",)),
        Plan(seed=3, nodes=3, minutes=0.02, scenario="idle"),
    ]

    assert len({run(plan).trace_hash for plan in plans}) == len(plans)


@pytest.mark.slow
def test_an_outcome_says_what_was_run() -> None:
    """An outcome has its plan, the replay command, the sampled faults, all landmarks and the chart."""
    shares: list[float] = []
    plan = Plan(seed=3, nodes=3, minutes=0.05, faults=("loss", "stop"))
    outcome = run(plan, shares.append)

    assert (outcome.seed, outcome.scenario, outcome.nodes) == (3, "swarm", 3)
    assert outcome.replay == plan.command()
    assert set(outcome.faults) == {
        "preset",
        "first pools",
        "clients",
        "seal",
        "birth",
        *catalog.draw("3", ("loss", "stop")),
    }
    assert set(outcome.reached) == set(LANDMARKS)
    assert outcome.held
    assert outcome.tail == ()
    assert outcome.virtual_seconds > 3.0
    assert outcome.events > 0
    assert outcome.chart is not None
    assert outcome.chart.machines == ("n1", "n2", "n3")
    assert outcome.ring_runs_max >= outcome.ring_runs_final > 0
    assert shares == sorted(shares)
    assert shares[-1] == 1.0


def test_a_scenario_that_is_not_there_is_no_run() -> None:
    """An unknown scenario raises an error."""
    with pytest.raises(LookupError):
        run(Plan(seed=1, scenario="no-such-thing"))


@pytest.mark.slow
def test_a_core_goes_on_alone() -> None:
    """In some runs only a part of the machines is healed. That part serves, and the others stay down."""
    sizes = set()
    for seed in (2, 6):
        outcome = run(Plan(seed=seed, nodes=4, minutes=0.1, faults=(CORE,)))
        assert outcome.held, outcome.violations
        assert outcome.chart is not None
        running = outcome.chart.samples[-1].running
        if CORE not in outcome.faults:
            assert all(running)
            continue
        healed = outcome.faults[CORE].removeprefix("only ").removesuffix(" are healed").split(", ")
        assert running == tuple(name in healed for name in outcome.chart.machines)
        sizes.add(len(healed))

    assert sizes == {1, 2}


@pytest.mark.slow
def test_no_core_where_it_is_not_wanted() -> None:
    """If a plan lists faults, a part of the machines stays down only if the list has `core`."""
    assert all(
        CORE not in run(Plan(seed=seed, nodes=3, minutes=0.02, faults=())).faults for seed in range(1, 5)
    )


def test_a_bug_of_a_node_is_a_violation(stage_of: StageOf) -> None:
    """An exception in a node is reported as a violation, with the time of the error."""
    stage = stage_of(nodes=0)

    def fail() -> None:
        stage.run(2.0)
        raise NodeError("n1 is stuck in a loop of wake-ups")

    run_guarded(stage, fail)

    assert stage.checkers.violations == [Violation("node", 2.0, "n1 is stuck in a loop of wake-ups")]


def test_a_bug_of_the_simulator_is_not(stage_of: StageOf) -> None:
    """An exception of the simulator itself is not a violation."""

    def fail() -> None:
        raise KeyError("lost")

    with pytest.raises(KeyError):
        run_guarded(stage_of(nodes=0), fail)


def test_pools_are_made_as_an_operators_are() -> None:
    """The pools have the given ranges in order. The ends of an IPv4 prefix are excluded."""
    one, other = pools_of([("blue", "10.0.0.0/30"), ("green", "10.1.0.5-10.1.0.9,fd00::/126")])

    assert [one.name, other.name] == ["blue", "green"]
    assert [addresses.range.size for addresses in other.ranges] == [5, 4]
    assert sum(addresses.size for addresses in one.ranges[0].excluded) == 2
