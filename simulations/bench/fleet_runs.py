"""
Runs the `scale` measurements on simulated clusters.

Building a large cluster is slow, so each one is built once. Every run then takes place in a forked process,
which has its own copy of the cluster.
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
from simulations.simulator.timeline import Timeline
from simulations.sources import commit

LOOK_EVERY_S = 0.01
"""Virtual seconds between checks of the wall clock."""
TELL_EVERY_S = 60.0
"""Wall-clock seconds between progress messages."""


def fleet_runs(
    measurements: Sequence[Measurement],
    sizes: Sequence[int],
    tell: Callable[[str], None],
    done: Collection[Key] = (),
) -> Iterator[FleetRun]:
    """
    Performs the runs one at a time, smallest clusters first, and yields their results.

    Args:
        measurements: The measurements to run. Those that use the same cluster shape must be adjacent.
        sizes: The numbers of nodes.
        tell: Called with a progress message for each long step.
        done: The keys of the runs to skip.

    Raises:
        FailedError: a run failed.
    """
    for nodes in sizes:
        held: tuple[Shape, Fleet] | None = None
        for measurement in measurements:
            seeds = [
                seed
                for seed in range(measurement.seeds_count(nodes))
                if (measurement.name, nodes, seed) not in done
            ]
            shape = measurement.shape(nodes)
            if seeds and (held is None or held[0] != shape):
                held = None  # free the old cluster first, because two may not fit in memory
                held = shape, _build(shape, tell)
            for seed in seeds:
                assert held is not None
                began = time.monotonic()
                readings = _forked(measurement, held[1], seed)
                wall_s = time.monotonic() - began
                yield FleetRun(measurement.name, nodes, seed, commit(), wall_s, readings)
                run = f"{seed + 1} of {measurement.seeds_count(nodes)}"
                tell(f"{measurement.name}, {nodes} nodes, {run}: {wall_s:.1f} s")


def _build(shape: Shape, tell: Callable[[str], None]) -> Fleet:
    began = time.monotonic()
    gc.collect()  # free the previous cluster
    gc.disable()
    fleet = Fleet(shape, POLICIES[shape.policy], f"scale/{shape.nodes}", _told(tell))
    gc.enable()
    gc.freeze()  # these objects are long-lived, and would slow down every collection
    words = f"{shape.nodes} nodes" + (f" and {shape.runs_count} runs" if shape.runs_count else "")
    tell(f"a cluster of {words}, {shape.policy}: built in {time.monotonic() - began:.1f} s")
    return fleet


def _told(tell: Callable[[str], None]) -> Timeline:
    """Returns a timeline that periodically reports its progress, including in forked runs."""
    timeline, told = Timeline(), time.monotonic()

    def look() -> None:
        nonlocal told
        if time.monotonic() - told >= TELL_EVERY_S:
            told = time.monotonic()
            tell(f"  {timeline.now:.2f} virtual seconds")
        timeline.after(LOOK_EVERY_S, look)

    look()
    return timeline


def _forked(one: Measurement, fleet: Fleet, seed: int) -> Readings:
    """
    Performs one run in a forked process, and returns its readings.

    The child uses additional memory only for the pages that it changes, but these eventually add up to the
    size of the cluster.
    """
    context = get_context("fork")
    ours, theirs = context.Pipe(duplex=False)
    process = context.Process(target=_send, args=(theirs, one, fleet, seed))
    process.start()
    theirs.close()
    try:
        readings: Readings = ours.recv()
    except EOFError:
        raise FailedError(f"{one.name} with {fleet.shape.nodes} nodes, seed {seed}, ended early") from None
    finally:
        process.join()
    return readings


def _send(pipe: Connection, one: Measurement, fleet: Fleet, seed: int) -> None:
    pipe.send(one.take(fleet, seed))
