"""
Plays a partition scenario on a cluster that the user describes, with the production timings.

A scenario supports this by defining `sides` and `partition`, which are called instead of `play`. The load is
then a population of pods, and the run asserts nothing about them, because running out of addresses is a
result.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate, pairwise
from types import ModuleType

from simulations import scenarios
from simulations.report.formatting import count, node_names, noun
from simulations.simulator.plan import SWARM, ClusterOptions
from simulations.simulator.pools import size_of
from simulations.simulator.stage import Stage, UnsupportedError
from simulations.simulator.workloads.pods import Pods
from weaveipam.config.pools import parse_pool

PRESET = "lan"
"""The timings that daemons have by default."""
PODS_PER_NODE, TURNOVER, PARTITION_MINUTES = 30, 2.0, 5.0
"""The defaults of the options. A small pool gets fewer pods."""
PARTITION_SHARE = 0.4
"""The default length of the partition if only `--minutes` is given, as a fraction of the scenario."""
MARGIN_S = 90.0
"""The default time without a partition. A third of it comes before the partition, and the rest after it."""
FILL_S = 20.0
"""Seconds over which the initial pods start."""
FILL_ROUNDS_MAX = 15
"""How many times `FILL_S` the scenario waits at most for those pods."""
PODS_MAX = 50_000
"""The most pods in a cluster, because more would take hours to simulate."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UserCluster:
    """A validated `ClusterOptions`, with all defaults filled in."""

    scenario: ModuleType
    pool: str
    sides: Sequence[Sequence[str]]
    pods_per_node: int
    turnover: float
    grown: Sequence[int]
    """The pods per node on each side at the end of the partition."""
    seconds: float
    partition_s: float

    @property
    def nodes(self) -> int:
        """The number of nodes."""
        return sum(map(len, self.sides))

    def describe_load(self) -> str:
        """Returns a description of the pods for the summary."""
        text = f"{noun(self.pods_per_node, 'pod')} per node, {self.turnover:g}% replaced per minute"
        changes = [
            f"{count(pods)} on {node_names(side)}"
            for side, pods in zip(self.sides, self.grown, strict=True)
            if pods != self.pods_per_node
        ]
        return f"{text}, changing to {' and '.join(changes)} during the partition" if changes else text

    def populate(self, stage: Stage, pods: Pods) -> None:
        """Starts the initial pods, and waits until they have addresses and the daemons have prefetched."""
        pods.scale(stage.names, self.pods_per_node, FILL_S)
        stage.run(2 * FILL_S)
        for _ in range(FILL_ROUNDS_MAX):
            if pods.pending_count:
                stage.run(FILL_S)
        stage.claim("the initial pods fit into the pool, so they all get an address", not pods.pending_count)

    def play(self, stage: Stage, pods: Pods) -> None:
        """Partitions the cluster while its pods change, and heals it."""
        margin_s = self.seconds - self.partition_s
        pods.set_turnover(self.turnover / 100 / 60)
        stage.run(margin_s / 3)
        for side, grown in zip(self.sides, self.grown, strict=True):
            pods.scale(side, grown - self.pods_per_node, self.partition_s)
        self.scenario.partition(stage, self.sides, self.partition_s)
        stage.heal()
        stage.run(margin_s * 2 / 3)
        pods.stop()


def resolve(name: str, options: ClusterOptions, nodes: int | None, minutes: float | None) -> UserCluster:
    """
    Checks the options against each other and against the scenario `name`, and fills in the defaults.

    Raises:
        UnsupportedError: the options cannot be obeyed. The message says what to change.
    """
    scenario = None if name == SWARM else scenarios.load(name)
    if scenario is None or not scenarios.takes_cluster(scenario):
        able = ", ".join(each for each in scenarios.names() if scenarios.takes_cluster(scenarios.load(each)))
        raise UnsupportedError(
            f"{options.arguments()[0]} needs a partition scenario, and {name} is not one. Use --scenario "
            f"with one of {able}, or with a file that defines the functions sides and partition"
        )
    sides = _resolve_sides(name, scenario, options.sides, nodes)
    pool = options.pool or scenarios.pool(scenario)
    pods = _resolve_pods(pool, options.pods_per_node, sum(map(len, sides)))
    growth = options.growth or (1.0,)
    if len(growth) not in {1, len(sides)}:
        raise UnsupportedError(
            f"--growth has {len(growth)} factors, but {name} has {len(sides)} sides. Give one factor for "
            "each side, or one for all"
        )
    grown = [round(pods * growth[number % len(growth)]) for number in range(len(sides))]
    peak = sum(max(pods, each) * len(side) for side, each in zip(sides, grown, strict=True))
    if peak > PODS_MAX:
        raise UnsupportedError(
            f"{count(peak)} pods exceed the simulator's limit of {count(PODS_MAX)}. Reduce the nodes and the "
            "pool in proportion"
        )
    partition = options.partition_minutes or (PARTITION_SHARE * minutes if minutes else PARTITION_MINUTES)
    if minutes is not None and minutes <= partition:
        raise UnsupportedError(
            f"a partition of {partition:g} minutes does not fit into --minutes {minutes:g}. Omit --minutes"
        )
    return UserCluster(
        scenario=scenario,
        pool=pool,
        sides=sides,
        pods_per_node=pods,
        turnover=TURNOVER if options.turnover is None else options.turnover,
        grown=grown,
        seconds=60 * minutes if minutes else 60 * partition + MARGIN_S,
        partition_s=60 * partition,
    )


def _resolve_sides(
    name: str, scenario: ModuleType, sizes: Sequence[int] | None, nodes: int | None
) -> Sequence[Sequence[str]]:
    if sizes and nodes and sum(sizes) != nodes:
        raise UnsupportedError(f"--sides adds up to {sum(sizes)} nodes, but --nodes is {nodes}. Omit --nodes")
    names = [f"n{number + 1}" for number in range(sum(sizes or ()) or nodes or scenario.NODES)]
    sides: Sequence[Sequence[str]] = scenario.sides(names)
    if sizes and len(sizes) != len(sides):
        raise UnsupportedError(f"{name} has {len(sides)} sides, so --sides needs {len(sides)} numbers")
    if not all(sides):
        raise UnsupportedError(f"{name} has {len(sides)} sides, so it needs at least {len(sides)} nodes")
    if sizes and hasattr(scenario, "FIXED_SIDES") and [*sizes] != [*map(len, sides)]:
        raise UnsupportedError(f"{name} chooses its own sides. Omit --sides, or use --scenario split-two")
    return [names[start:stop] for start, stop in pairwise(accumulate(sizes, initial=0))] if sizes else sides


def _resolve_pods(pool: str, pods_per_node: int | None, nodes: int) -> int:
    size = pool_size(pool)
    pods = max(1, min(PODS_PER_NODE, size // (2 * nodes))) if pods_per_node is None else pods_per_node
    if pods * nodes > size:
        raise UnsupportedError(
            f"{nodes} nodes with {noun(pods, 'pod')} each need {count(pods * nodes)} addresses, but the pool "
            f"{pool} has {count(size)}. Use a larger --pool, or fewer --pods-per-node"
        )
    return pods


def pool_size(pool: str) -> int:
    """
    Returns the number of allocatable addresses in a pool's comma-separated ranges.

    Raises:
        UnsupportedError: the ranges are invalid.
    """
    try:
        return size_of((parse_pool({"name": "default", "ranges": pool.split(",")}),))
    except ValueError as error:
        raise UnsupportedError(f"the pool {pool!r} is invalid: {error}") from None


def describe(pool: str, preset: str, cluster: UserCluster | None) -> str:
    """Returns `Outcome.cluster` for a scenario's run."""
    timings = "shortened timings" if preset == "test" else "production timings"
    text = f"pool {pool} with {count(pool_size(pool))} addresses; {timings} (preset {preset})"
    return text if cluster is None else f"{text}; {cluster.describe_load()}"
