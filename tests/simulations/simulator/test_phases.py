"""A run's phases, and the figures that the summary shows for them."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable
from random import Random

import pytest

from simulations.checkers.guarantees import Guarantees
from simulations.simulator import user_cluster
from simulations.simulator.facts import KeyAllocated, Observed
from simulations.simulator.outcome import Mark, Violation
from simulations.simulator.phases import PhaseLog
from simulations.simulator.plan import ClusterOptions, Plan
from simulations.simulator.run import _build_outcome, _make_stage, pools_of, run
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.summary import summarize_run
from simulations.simulator.workloads.pods import TICK_S, Pods
from simulations.simulator.world.world import Layout

pytestmark = pytest.mark.computes


class CountingRuntime:
    """Passes the pods' requests on to a stage, and counts the results as the pods see them."""

    def __init__(self, stage: SimulatedStage) -> None:
        self.stage = stage
        self.delete_pod = stage.clients.delete_pod
        self.results: Counter[tuple[str, bool]] = Counter()
        """The number of requests, by side and success."""
        self.asked_at: dict[str, float] = {}
        self.waits: dict[str, float] = {}
        self.refused_at: dict[str, float] = {}

    def add_pod(self, node: str, pod: str, done: Callable[[bool], None]) -> None:
        """Sends and counts one request."""
        world = self.stage.world
        side = ("n3" if node == "n3" else "n1-n2") if world.network.is_cut else "all"
        self.asked_at.setdefault(pod, world.now)

        def count(is_served: bool) -> None:
            self.results[side, is_served] += 1
            self.waits[pod] = world.now - self.asked_at[pod]
            if not is_served:
                self.refused_at[pod] = self.asked_at[pod]
            done(is_served)

        self.stage.clients.add_pod(node, pod, count)


@pytest.mark.slow
def test_the_summary_shows_what_the_clients_counted() -> None:
    """An isolated node runs out of addresses. That is a result, and each figure equals the pods' own."""
    options = ClusterOptions(
        pool="10.0.0.0/26", pods_per_node=10, turnover=20, sides=(2, 1), growth=(1, 3), partition_minutes=1
    )
    cluster = user_cluster.resolve("split-two", options, None, 1.5)
    layout = Layout(pools=pools_of([("default", cluster.pool)]), preset="lan")
    stage = _make_stage("1", layout, cluster.seconds, lambda _part: None, cooldown_s=30)
    stage.expect_healthy_disks()
    stage.form(3)
    runtime = CountingRuntime(stage)
    pods = Pods(runtime, lambda: stage.world.now, Random(1))
    for tick in range(2000):
        stage.world.timeline.after(tick * TICK_S, pods.advance)
    cluster.populate(stage, pods)
    assert runtime.results.pop(("all", True)) == 30
    stage.phases.begin_scenario()
    cluster.play(stage, pods)
    stage.judge()

    outcome = _build_outcome(Plan(seed=1), stage, {}, 1.0)
    text = re.sub(r"\s+", " ", " ".join(summarize_run(outcome)))
    results, refused = runtime.results, runtime.results["n3", False]
    assert outcome.held
    assert refused > len(runtime.refused_at) > 0
    assert f"partition 60 s n1-n2 {results['n1-n2', True]} 0 " in text
    assert f" n3 {results['n3', True]} {refused} " in text
    served = sum(number for (_, is_served), number in results.items() if is_served)
    assert f"allocations {served}, {results.total() - served} refused" in text
    assert f" {len(runtime.refused_at)} pods had to wait" in text
    _, _, partition, healed, _ = outcome.phases
    assert partition.sides[1].longest_wait_seconds == pytest.approx(max(runtime.waits.values()))
    assert partition.sides[1].ran_out_at == pytest.approx(min(runtime.refused_at.values()), abs=0.001)
    assert 0 < (healed.agreed_after_seconds or 0) < healed.seconds


@pytest.mark.slow
def test_an_idle_cluster_shows_only_its_gossip() -> None:
    """The final check has its own phase, but still counts in the released JSON fields."""
    outcome = run(Plan(seed=1, scenario="idle", nodes=3, minutes=0.5))

    assert [phase.part for phase in outcome.phases] == ["formation", "scenario", "final-check"]
    assert (outcome.figures.allocations, outcome.figures.failures_by_reason) == (0, {})
    assert 100 < outcome.figures.gossip_bytes_per_node_per_second < 320
    assert outcome.allocations == outcome.phases[-1].sides[0].served == 254


@pytest.mark.slow
def test_the_phases_of_a_random_run_add_up() -> None:
    """Requests that are repeated, cancelled or lost in a crash count once, as in the totals."""
    outcome = run(Plan(seed=3, nodes=3, minutes=0.2, faults=("crash", "mortality", "partition")))
    sides = [side for phase in outcome.phases for side in phase.sides]

    assert sum(side.served for side in sides) == outcome.allocations > 0
    assert sum((Counter(side.refused) for side in sides), Counter[str]()) == outcome.failures_by_reason


@pytest.mark.slow
def test_the_summary_states_the_fewest_free_addresses() -> None:
    """The figure is that of the partition's start, although the isolated node has run out by its end."""
    options = ClusterOptions(
        pool="10.32.0.0/26",
        pods_per_node=10,
        turnover=0.0,
        sides=(1, 1),
        growth=(1, 4),
        partition_minutes=0.5,
    )
    outcome = run(Plan(seed=1, scenario="split-two", cluster=options))
    first, second = outcome.phases[2].sides

    assert second.refused
    assert second.fewest_free == second.served
    assert first.fewest_free == 61 - 20 - second.served
    assert "the node with the fewest free addresses had 20." in " ".join(
        " ".join(summarize_run(outcome)).split()
    )


def test_phases_are_named_after_the_faults() -> None:
    """Simultaneous faults begin one phase, and its sides are the machines that the cuts treat alike."""
    clock = [1.0]
    log = PhaseLog(lambda: clock[0], lambda: "abc", dict, [])
    log.begin_scenario()
    clock[0] += 1
    log.split(["ab"])
    clock[0] += 1
    log.heal()
    log.cut("a", "bc")
    clock[0] += 1
    log.heal()
    log.cut("a", "c")
    log.cut("c", "a")
    log.note_mark(Mark("crash", clock[0], None, ("b",), "kill -9"))
    clock[0] += 1
    log.heal()
    clock[0] += 1

    assert [
        (each.title, ["".join(side.nodes) for side in each.sides], each.heals) for each in log.phases()
    ] == [
        ("cluster formation", [""], False),
        ("no faults", [""], False),
        ("partition", ["ab", "c"], False),
        ("one-way partition", ["a", "bc"], False),
        ("partial partition; b: kill -9", ["a", "b", "c"], False),
        ("healed", [""], True),
    ]


def test_a_guarantee_holds_only_if_it_was_checked() -> None:
    """A run that ends early, and cannot count a daemon's free addresses, does not claim too much."""
    guarantees = Guarantees()
    guarantees.on_fact(KeyAllocated(0.0, 1, ()))
    guarantees.on_fact(Observed(1.0, {}))

    results = {each.checker: each.result for each in guarantees.results([Violation("uniqueness", 1.0, "")])}

    assert [results[name] for name in ("uniqueness", "ownership")] == ["violated", "held"]
    assert results["local"] == results["coverage"] == "not checked"
