"""
Runs the `scale` measurements on simulated clusters.

A `Fleet` is a simulated cluster, and its `Shape` is the set of parameters from which it is built. A *run*
executes one measurement with one cluster size and one random seed.

Building a large cluster is slow, so each shape is built only once. Every run then takes place in a forked
process, which has its own copy of the cluster.
"""

from __future__ import annotations

import gc
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from multiprocessing import get_context
from multiprocessing.connection import Connection

from simulations.bench.bench import FailedError
from simulations.bench.results import FleetRun, Key
from simulations.scale.dissemination import Readings
from simulations.scale.fleet import Fleet, Shape
from simulations.scale.measures import Measurement
from simulations.scale.policies import POLICIES
from simulations.simulator.world.timeline import Timeline
from simulations.sources import commit
from weaveipam import __version__

CHECK_EVERY_S = 0.01
"""Virtual seconds between checks of the wall clock."""
PROGRESS_EVERY_S = 60.0
"""Wall-clock seconds between progress messages."""


def fleet_runs(
    measurements: Sequence[Measurement],
    sizes: Sequence[int],
    progress: Callable[[str], None],
    done: Collection[Key] = (),
) -> Iterator[FleetRun]:
    """
    Performs the runs one at a time, smallest clusters first, and yields their results.

    Args:
        measurements: The measurements to run. Those that use the same cluster shape must be adjacent.
        sizes: The numbers of nodes.
        progress: Called with a progress message for each long step.
        done: The keys of the runs to skip.

    Raises:
        FailedError: a run failed.
    """
    for nodes in sizes:
        cached: tuple[Shape, Fleet] | None = None
        for measurement in measurements:
            seeds = [
                seed
                for seed in range(measurement.seeds_count(nodes))
                if (measurement.name, nodes, seed) not in done
            ]
            shape = measurement.shape(nodes)
            if seeds and (cached is None or cached[0] != shape):
                cached = None  # free the old cluster first, because two may not fit in memory
                cached = shape, _build(shape, progress)
            for seed in seeds:
                assert cached is not None
                began = time.monotonic()
                readings = _run_forked(measurement, cached[1], seed)
                wall_s = time.monotonic() - began
                yield FleetRun(measurement.name, nodes, seed, commit(), wall_s, readings, __version__)
                run = f"{seed + 1} of {measurement.seeds_count(nodes)}"
                progress(f"{measurement.name}, {nodes} nodes, {run}: {wall_s:.1f} s")


def _build(shape: Shape, progress: Callable[[str], None]) -> Fleet:
    began = time.monotonic()
    gc.collect()  # free the previous cluster
    gc.disable()
    fleet = Fleet(shape, POLICIES[shape.policy], f"scale/{shape.nodes}", _reporting_timeline(progress))
    gc.enable()
    gc.freeze()  # these objects are long-lived, and would slow down every collection
    description = f"{shape.nodes} nodes" + (f" and {shape.runs_count} runs" if shape.runs_count else "")
    progress(f"a cluster of {description}, {shape.policy}: built in {time.monotonic() - began:.1f} s")
    return fleet


def _reporting_timeline(progress: Callable[[str], None]) -> Timeline:
    """Returns a timeline that periodically reports its progress, including in forked runs."""
    timeline, reported_at = Timeline(), time.monotonic()

    def report_progress() -> None:
        nonlocal reported_at
        if time.monotonic() - reported_at >= PROGRESS_EVERY_S:
            reported_at = time.monotonic()
            progress(f"  {timeline.now:.2f} virtual seconds")
        timeline.after(CHECK_EVERY_S, report_progress)

    report_progress()
    return timeline


def _run_forked(measurement: Measurement, fleet: Fleet, seed: int) -> Readings:
    """
    Performs one run in a forked process, and returns its readings.

    The child uses additional memory only for the pages that it changes, but these eventually add up to the
    size of the cluster.
    """
    context = get_context("fork")
    reader, writer = context.Pipe(duplex=False)
    process = context.Process(target=_run_and_send, args=(writer, measurement, fleet, seed))
    process.start()
    writer.close()
    try:
        readings: Readings = reader.recv()
    except EOFError:
        raise FailedError(
            f"{measurement.name} with {fleet.shape.nodes} nodes, seed {seed}, exited without a result"
        ) from None
    finally:
        process.join()
    return readings


def _run_and_send(pipe: Connection, measurement: Measurement, fleet: Fleet, seed: int) -> None:
    pipe.send(measurement.take(fleet, seed))
