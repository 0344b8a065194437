"""The outcome of one run: its violations, its measurements, and the data for its charts."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field, replace
from typing import Any

BAND_CELLS = 256
"""The number of cells in a band, which is one column of the ownership chart."""


@dataclass(frozen=True, slots=True)
class Violation:
    """A broken invariant."""

    checker: str
    """
    The name of the checker, or one of these special values.

    - `claim`: an assertion of the scenario failed.
    - `node`: a node raised an exception, or a daemon exited unexpectedly.
    - `simulator`: the run could not be completed.
    """
    at: float
    """Seconds since the start of the run, in virtual time or, on real hosts, in real time."""
    text: str
    """A one-sentence description."""


@dataclass(frozen=True, slots=True)
class Mark:
    """A fault or another event that the charts show, either as a point in time or as a period."""

    kind: str
    """
    The kind of event.

    `crash`, `start`, `stop`, `join`, `power-cut`, `pause`, `cut`, `slow`, `disk`, `clock`, `load` or `phase`.
    """
    at: float
    until: float | None
    """The time at which the event ends, or None if it has no duration."""
    machines: tuple[str, ...]
    """The affected machines. Empty if the event affects all machines, or no particular one."""
    text: str


@dataclass(frozen=True, slots=True)
class Sample:
    """The state of the cluster at one moment. Tuples have one entry for each of `Chart.machines`."""

    at: float
    running: tuple[bool, ...]
    """Whether each machine's daemon is serving, rather than down, paused or not ready."""
    free: tuple[int, ...]
    """The number of free addresses of each machine, in all pools."""
    used: tuple[int, ...]
    sent_bytes: tuple[int, ...]
    """The bytes that each machine has sent since the start of the run."""
    bands: dict[str, tuple[int, ...]]
    """
    For each ring, the owner of each cell's middle address as an index into `Chart.owners`, or -1 for none.
    """
    opinions: int
    """The number of different rings among the running daemons. It is 1 if they agree."""
    runs: int
    """The number of runs (contiguous ranges) in the largest ring."""
    given: int
    """The number of successful allocation requests since the start of the run."""
    refused: int
    """The number of failed allocation requests since the start of the run."""


@dataclass(frozen=True, slots=True)
class Chart:
    """The data for the charts of one run."""

    machines: tuple[str, ...]
    owners: tuple[str, ...]
    """
    The identities that ever owned addresses, as `NAME`, then `NAME'2` for the next incarnation, and so on.
    """
    rings: dict[str, str]
    """For each ring's name, the first and last address of each of its ranges, separated by spaces."""
    samples: tuple[Sample, ...]
    marks: tuple[Mark, ...]
    convergences: tuple[float, ...]
    """The duration in seconds of each period in which connected daemons had different rings."""


def percentiles(seconds: Iterable[float]) -> dict[str, float]:
    """Returns the nearest-rank `p50`, `p99` and `max` to the millisecond, or {} if there are no values."""
    ordered = sorted(seconds)
    parts = {"p50": 0.5, "p99": 0.99, "max": 1.0} if ordered else {}
    return {name: round(ordered[math.ceil(len(ordered) * part) - 1], 3) for name, part in parts.items()}


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The outcome of one run."""

    seed: int
    scenario: str
    """The name of the scenario, or `swarm` if the seed chose the faults."""
    nodes: int
    virtual_seconds: float
    wall_seconds: float
    events: int
    violations: tuple[Violation, ...]
    trace_hash: str
    """A hash of all events in order. Identical runs have the same hash on any machine."""
    allocations: int
    """The number of successful allocation requests."""
    failures_by_reason: dict[str, int]
    gossip_bytes_per_node_per_second: float
    convergence_seconds: dict[str, float]
    """The `percentiles` of `Chart.convergences`."""
    ring_runs_max: int
    """The peak number of runs (contiguous ranges) in any ring."""
    ring_runs_final: int
    """The size of the largest ring after convergence, before the final requests. 0 if it never converged."""
    reached: dict[str, int]
    """How often each landmark (rare situation) was reached, by name, including those that never were."""
    faults: dict[str, str]
    """The random choices that the seed made, such as the intensity of each fault, by name."""
    unavailable: tuple[str, ...] = ()
    """One sentence for each action that the stage could not perform."""
    replay: str = ""
    """The command that reproduces this run."""
    commit: str = ""
    """The Git commit of the source code, or empty outside a checkout."""
    tail: tuple[str, ...] = ()
    """The last events before the first violation, one per line. Empty if there was no violation."""
    chart: Chart | None = field(default=None, repr=False)

    @property
    def held(self) -> bool:
        """Whether every invariant held."""
        return not self.violations

    def document(self) -> dict[str, Any]:
        """Returns the outcome as a JSON document, without the chart data."""
        document = asdict(replace(self, chart=None))  # drop the chart first, or `asdict` would copy all of it
        del document["chart"]
        return document
