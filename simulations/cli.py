"""
The command line of `python -m simulations`.

The exit status is 0 if every invariant held, 1 if one was violated, 2 if the command could not run as
requested, and 130 if it was interrupted.
"""

from __future__ import annotations

import secrets
import signal
import sys
from dataclasses import replace

import click

from simulations import scenarios
from simulations.bench.cli import bench, bench_compare, scale
from simulations.explorer.cli import explore
from simulations.options import (
    NO_FAULTS,
    CommandError,
    cluster_options,
    examples,
    fault_names,
    file_options,
    known_faults,
    runnable_scenario,
    seed_range,
    size_options,
)
from simulations.progress import Meter
from simulations.simulator.cluster_dask import ClusterError
from simulations.simulator.plan import SWARM, ClusterOptions, Plan
from simulations.simulator.session import EXIT_INTERRUPTED, SessionOptions, conclude, run_session
from simulations.simulator.stage import UnsupportedError
from simulations.testbeds.kubernetes.cli import kubernetes

_RANDOM_SEEDS_COUNT = 10**9


def main() -> None:
    """Runs the command line, and exits with one of the statuses in the module's docstring."""
    # Treat SIGTERM like Ctrl-C, which stops the child processes and prints the results so far.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    program.main(prog_name="python -m simulations")


@examples(
    "run                                     # run a random seed",
    "run --scenario split-two --html split.html",
    "run --seeds 1-5000 --stop-at-first",
    "explore --without R3",
    "list",
)
@click.group(context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110})
def program() -> None:
    """
    Simulate clusters in virtual time, inject random faults, and check the invariants.

    The simulated daemons run the production code, and the same seed always reproduces the same run. Exit
    status: 0 all runs passed, 1 at least one run failed, 2 usage error, 130 interrupted.
    """


@examples(
    "run                                     # run a random seed, and print it",
    "run --seed 7                            # reproduce the run with seed 7",
    "run --seed 7 --shrink                   # find the smallest run that fails in the same way",
    "run --seed 7 --faults crash,loss        # inject only these two kinds of fault",
    "run --scenario split-two --nodes 9 --minutes 5 --html split.html",
    "run --scenario split-two --pool 10.32.0.0/22 --pods-per-node 60 --sides 8,4 --growth 1,2",
    "run --scenario ./mine.py                # run your own scenario",
    "run --seeds 1-5000 --stop-at-first      # use all cores",
    "run --seeds 1-5000 --json - | jq '.[] | select(.violations != [])'",
    "run --seeds 1-100000 --dask tcp://10.0.0.1:8786",
)
@program.command()
@click.option(
    "--seed",
    type=click.IntRange(min=0),
    metavar="S",
    help="Random seed. Default: a new seed, which is printed.",
)
@click.option("--seeds", metavar="A-B", callback=seed_range, help="Run this range of seeds, on all cores.")
@size_options
@click.option(
    "--scenario",
    metavar="NAME|FILE",
    default=SWARM,
    callback=runnable_scenario,
    help=f"The scenario to run: a name from `list`, or a Python file. Default: {SWARM}.",
)
@click.option(
    "--faults",
    metavar="A,B,C",
    callback=fault_names,
    help=f"Inject only these kinds of random fault, or {NO_FAULTS}. Default: all.",
)
@cluster_options
@file_options
@click.option(
    "--shrink", is_flag=True, help="If a run fails, find the smallest one that fails in the same way."
)
@click.option("--stop-at-first", is_flag=True, help="Stop after the first run that fails.")
@click.option(
    "--jobs",
    type=click.IntRange(min=1),
    metavar="N",
    help="Number of parallel runs. Default: one per core.",
)
@click.option("--dask", metavar="SCHEDULER", help="Run on this Dask cluster, such as tcp://10.0.0.1:8786.")
def run(  # noqa: PLR0913 - an argument for each option
    *,
    seed: int | None,
    seeds: range | None,
    nodes: int | None,
    minutes: float | None,
    scenario: str,
    faults: tuple[str, ...] | None,
    cluster: ClusterOptions | None,
    json_file: str | None,
    html_file: str | None,
    shrink: bool,
    stop_at_first: bool,
    jobs: int | None,
    dask: str | None,
) -> None:
    """
    Run a scenario, or random faults, in virtual time.

    To see what a partition would do to your cluster, choose a partition scenario such as split-two, and use
    any of the options from --pool to --partition-minutes. They select the production timings.

    If a run fails, the command prints its seed, the command line that reproduces it, and the last events
    before the failure.
    """
    if seed is not None and seeds is not None:
        raise click.UsageError("use either --seed or --seeds")
    if jobs is not None and dask is not None:
        raise click.UsageError("--jobs applies only to local runs. Use either --jobs or --dask")
    if shrink and cluster is not None:
        raise click.UsageError(f"--shrink changes the cluster, so it cannot obey {cluster.arguments()[0]}")
    if faults is not None and scenario != SWARM:
        print(f"warning: --faults has no effect, because {scenario} chooses its own faults", file=sys.stderr)
    if seeds is None:
        first = secrets.randbelow(_RANDOM_SEEDS_COUNT) if seed is None else seed
        seeds = range(first, first + 1)
    plan = Plan(
        seed=seeds[0], scenario=scenario, nodes=nodes, minutes=minutes, faults=faults, cluster=cluster
    )
    options = SessionOptions(
        json_file=json_file,
        html_file=html_file,
        shrink=shrink,
        stop_at_first=stop_at_first,
        jobs=jobs,
        dask=dask,
        faults=known_faults(),
    )
    from simulations.simulator.run import run as run_plan  # noqa: PLC0415 - keeps --help fast

    try:
        sys.exit(run_session([replace(plan, seed=seed) for seed in seeds], run_plan, options))
    except ClusterError as error:
        raise CommandError(str(error)) from None


@examples("list")
@program.command("list")
def list_scenarios() -> None:
    """List the scenarios, with a short description of each."""
    width = max(map(len, scenarios.names()))
    for name in scenarios.names():
        print(f"{name:<{width}} {scenarios.description_of(scenarios.load(name))}")
    print(f"{SWARM:<{width}} Random faults, clients and sizes. This is the default of `run`.")


program.add_command(bench)
program.add_command(bench_compare)
program.add_command(explore)
program.add_command(kubernetes)
program.add_command(scale)


@examples(
    "hosts --scenario split-two",
    "hosts --scenario power-cut --nodes 5 --minutes 1 --html hosts.html",
)
@program.command()
@click.option(
    "--scenario",
    metavar="NAME|FILE",
    required=True,
    callback=runnable_scenario,
    help="The scenario to run: a name from `list`, or a Python file.",
)
@click.option("--seed", type=click.IntRange(min=0), metavar="S", help="Random seed. Default: a new seed.")
@size_options
@cluster_options
@file_options
def hosts(
    *,
    scenario: str,
    seed: int | None,
    nodes: int | None,
    minutes: float | None,
    cluster: ClusterOptions | None,
    json_file: str | None,
    html_file: str | None,
) -> None:
    """
    Run a scenario with real daemons, in real time.

    Each daemon runs in its own network namespace, so the command requires root on Linux. Clients use the real
    CNI plugin, and the same invariants are checked as in a simulated run.
    """
    if scenario == SWARM:
        raise click.UsageError(f"{SWARM} only runs in virtual time. `list` shows the scenarios")
    from simulations.testbeds.hosts.runner import play  # noqa: PLC0415 - keeps --help fast

    chosen_seed = secrets.randbelow(_RANDOM_SEEDS_COUNT) if seed is None else seed
    try:
        with Meter(scenario, sys.stderr) as meter:
            outcome = play(
                scenario, nodes=nodes, minutes=minutes, seed=chosen_seed, options=cluster, watch=meter.show
            )
    except UnsupportedError as error:
        raise CommandError(str(error)) from None
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        sys.exit(EXIT_INTERRUPTED)
    sys.exit(conclude(outcome, SessionOptions(json_file=json_file, html_file=html_file)))
