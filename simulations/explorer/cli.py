"""
The `explore` command, which runs the model checker.

Exit status: 0 no violation was found, 1 a counterexample was found, 2 usage error, 130 interrupted.
"""

from __future__ import annotations

import sys
import time
from random import Random

import click

from simulations.explorer.cases import CASES, Case
from simulations.explorer.catalog import WORLDS
from simulations.explorer.graph import Graph
from simulations.explorer.invariants import Checker, Invariant
from simulations.explorer.search import Counterexample, SearchResult, breadth_first, walk
from simulations.options import examples
from simulations.simulator.session import EXIT_HELD, EXIT_INTERRUPTED, EXIT_VIOLATED
from weaveipam.core.rules import RULES

_STEPS_MAX = 300
"""The maximum number of steps in one random walk. Most walks run out of possible steps much earlier."""


@examples(
    "explore                                 all worlds, about a minute for each",
    "explore --world four --states 5000000 --walks 0",
    "explore --world joining --walks 100000 --seed 7",
    "explore --without R3                    the shortest path to a failure without rule R3",
)
@click.command()
@click.option(
    "--depth",
    type=click.IntRange(min=0),
    metavar="N",
    default=30,
    show_default=True,
    help="Explore all states within this number of steps.",
)
@click.option(
    "--states",
    type=click.IntRange(min=1),
    metavar="N",
    default=300_000,
    show_default=True,
    help="Maximum number of states per world. A million states need about 500 MB.",
)
@click.option(
    "--walks",
    type=click.IntRange(min=0),
    metavar="N",
    default=2000,
    show_default=True,
    help="Number of random walks through each world after the exhaustive search.",
)
@click.option("--seed", type=int, metavar="S", default=1, show_default=True, help="Seed of the random walks.")
@click.option("--world", type=click.Choice([*WORLDS]), help="Explore only this world. Default: all.")
@click.option(
    "--without",
    type=click.Choice([*CASES]),
    help="Disable this safety rule, and explore the world that tests it.",
)
def explore(
    *, depth: int, states: int, walks: int, seed: int, world: str | None, without: str | None
) -> None:
    """
    Model-check the rules for member removals and pool changes.

    The command runs the daemon's real rings and acceptors with a few members and addresses, and tries every
    order of events: messages are delayed, lost or duplicated, members crash and join, clients use addresses,
    and operators remove members and change pools. Exit status: 0 no violation was found, 1 a counterexample
    was found and is printed step by step, 2 usage error, 130 interrupted.
    """
    if world is not None and without is not None:
        raise click.UsageError("--without has its own world. Use either --world or --without")
    if without is not None:
        cases = {without: CASES[without]}
    else:
        cases = {
            name: Case(RULES, model, tuple(Invariant))
            for name, model in WORLDS.items()
            if world in {None, name}
        }
    has_failed = False
    try:
        for name, case in cases.items():
            has_failed |= _explore_world(name, case, depth, states, walks, seed)
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        sys.exit(EXIT_INTERRUPTED)
    sys.exit(EXIT_VIOLATED if has_failed else EXIT_HELD)


def _explore_world(name: str, case: Case, depth: int, states: int, walks: int, seed: int) -> bool:
    """Explores one world and prints the results. Returns whether it found a counterexample."""

    def watch(progress: str) -> None:
        print(f"{name}: {progress}", file=sys.stderr, flush=True)

    def make() -> tuple[Graph, Checker]:
        graph = Graph(case.world, case.rules)
        return graph, Checker(graph, case.invariants)

    started_at = time.monotonic()
    result = breadth_first(*make(), depth, states, watch)
    print(f"{name}: {_format_coverage(result)}, {time.monotonic() - started_at:.1f} s", flush=True)
    if result.counterexample is None and walks and not result.is_exhaustive:
        started_at = time.monotonic()
        result = walk(make, Random(seed), walks, _STEPS_MAX, watch)
        walked = f"{result.walks:,} walks of {result.steps:,} steps in total"
        print(f"{name}: {walked}, {time.monotonic() - started_at:.1f} s", flush=True)
    if result.counterexample is not None:
        _print_counterexample(case, result.counterexample)
    return result.counterexample is not None


def _format_coverage(result: SearchResult) -> str:
    extent = "exhaustive" if result.is_exhaustive else f"including all within {result.depth} steps"
    return f"{result.states:,} states, {extent}"


def _print_counterexample(case: Case, counterexample: Counterexample) -> None:
    print(f"  {counterexample.violation}:")
    for label in case.world.script:
        print(f"     - {label}")
    for number, label in enumerate(counterexample.steps, start=1):
        print(f"  {number:>4} {label}")
