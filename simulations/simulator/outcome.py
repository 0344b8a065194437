"""The outcome of one run: the verdict, the measurements, and the data for its charts."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field, replace
from typing import Any

BAND_CELLS = 256
"""Cells of one band: a column of the ownership chart."""


@dataclass(frozen=True, slots=True)
class Violation:
    """A broken invariant."""

    checker: str
    """
    Name of the checker.

    Or `claim` for a claim of the scenario, `node` for a node that raised or a daemon that exited by itself,
    `simulator` for a run that could not be finished.
    """
    at: float
    """Virtual seconds (on real hosts: seconds) since the beginning."""
    text: str
    """One sentence."""


@dataclass(frozen=True, slots=True)
class Mark:
    """A fault, or an event in the cluster; a point or a span of time."""

    kind: str
    """
    The kind of event.

    `crash`, `start`, `stop`, `join`, `power-cut`, `pause`, `cut`, `slow`, `disk`, `clock`, `load` or `phase`.
    """
    at: float
    until: float | None
    """None: the event has no duration."""
    machines: tuple[str, ...]
    """The machines concerned; empty: all, or none in particular."""
    text: str


@dataclass(frozen=True, slots=True)
class Sample:
    """The cluster at one moment."""

    at: float
    running: tuple[bool, ...]
    """By machine, as in `Chart.machines`; False: down, paused or not serving."""
    free: tuple[int, ...]
    """Free addresses by machine, over all pools."""
    used: tuple[int, ...]
    sent_bytes: tuple[int, ...]
    """By machine since the beginning."""
    bands: dict[str, tuple[int, ...]]
    """By ring: the owner of the address in the middle of each cell, as an index of `owners`; -1: no owner."""
    opinions: int
    """How many different rings the running daemons hold; 1: they agree."""
    runs: int
    """Number of runs in the largest ring."""
    given: int
    """Requests that got an address, since the beginning."""
    refused: int
    """Requests that got none."""


@dataclass(frozen=True, slots=True)
class Chart:
    """The data for the charts."""

    machines: tuple[str, ...]
    owners: tuple[str, ...]
    """Identities that own or owned something: `NAME`, or `NAME'2` for the second one and so on."""
    rings: dict[str, str]
    """Rings by name, with the first and last address of each part as text."""
    samples: tuple[Sample, ...]
    marks: tuple[Mark, ...]
    convergences: tuple[float, ...]
    """Seconds of every period in which daemons that reach each other held different rings."""


def percentiles(seconds: Iterable[float]) -> dict[str, float]:
    """`p50`, `p99` and `max` by nearest rank, to the millisecond; empty without values."""
    ordered = sorted(seconds)
    parts = {"p50": 0.5, "p99": 0.99, "max": 1.0} if ordered else {}
    return {name: round(ordered[math.ceil(len(ordered) * part) - 1], 3) for name, part in parts.items()}


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The outcome of one run."""

    seed: int
    scenario: str
    """Its name; `swarm` for faults drawn from the seed alone."""
    nodes: int
    virtual_seconds: float
    wall_seconds: float
    events: int
    violations: tuple[Violation, ...]
    trace_hash: str
    """Hash of everything that happened, in order; equal for equal runs on any machine."""
    allocations: int
    """Requests that got an address."""
    failures_by_reason: dict[str, int]
    gossip_bytes_per_node_per_second: float
    convergence_seconds: dict[str, float]
    """The `percentiles` of `Chart.convergences`."""
    ring_runs_max: int
    """Number of runs in the largest ring, over all samples."""
    ring_runs_final: int
    """Runs in the largest ring once the cluster had settled, before the final requests; 0: it never did."""
    reached: dict[str, int]
    """Rare situations by name, and how often each was reached; includes those with 0."""
    faults: dict[str, str]
    """The faults drawn from the seed, by name, with their strengths as text."""
    unavailable: tuple[str, ...] = ()
    """Actions that this stage could not perform, a sentence each."""
    replay: str = ""
    """The command that repeats this run."""
    commit: str = ""
    """Commit of the sources, if they are in a repository."""
    tail: tuple[str, ...] = ()
    """The last events before the first violation, a line each; empty without violations."""
    chart: Chart | None = field(default=None, repr=False)

    @property
    def held(self) -> bool:
        """Whether every invariant held."""
        return not self.violations

    def document(self) -> dict[str, Any]:
        """The outcome for JSON: everything except the data for charts."""
        shown = asdict(replace(self, chart=None))  # before `asdict`: a chart is large, and would be copied
        del shown["chart"]
        return shown
