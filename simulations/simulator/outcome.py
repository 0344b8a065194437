"""
The outcome of one simulation run: its violations, its measurements, and the data for its charts.

`Outcome` is what `--json` writes, so its field names are a public format. `Chart` holds the data from which
`simulations.report` draws the HTML report: periodic samples of the cluster's state, and marks for events such
as faults.

A *ring* is the map from addresses to their owners, and consists of contiguous address ranges with one owner
each. The `ring` package calls those ranges "runs", and so do the fields `Sample.runs`,
`Outcome.ring_runs_max` and `Outcome.ring_runs_final`. Everywhere else in this module, a run is a simulation.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Literal, TypeAlias

BAND_CELLS = 256
"""
The number of equal slices, or *cells*, into which the ownership chart divides the addresses of a ring.

The cells of one sample form a *band*, which is drawn as one column of that chart.
"""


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
    """An annotation on the time axis of the charts, for a fault or another notable event."""

    kind: str
    """
    The kind of event.

    `crash`, `start`, `stop`, `join`, `power-cut`, `pause`, `cut`, `slow`, `disk`, `clock`, `load` or `phase`.
    """
    at: float
    """The time at which the event starts, in seconds since the start of the run."""
    until: float | None
    """The time at which the event ends, or None if it has no duration."""
    machines: tuple[str, ...]
    """The affected machines. Empty if the event affects all machines, or no particular one."""
    text: str
    """The description that the report shows for the event."""


@dataclass(frozen=True, slots=True)
class Sample:
    """
    The state of the cluster at one moment.

    `running`, `free`, `used` and `sent_bytes` have one entry per machine, in the order of `Chart.machines`.
    """

    at: float
    """The time of the sample, in seconds since the start of the run."""
    running: tuple[bool, ...]
    """Whether each machine's daemon is serving, rather than down, paused or not ready."""
    free: tuple[int, ...]
    """The number of free addresses of each machine, in all pools."""
    used: tuple[int, ...]
    """The number of allocated addresses of each machine, in all pools."""
    sent_bytes: tuple[int, ...]
    """The bytes that each machine has sent since the start of the run."""
    bands: dict[str, tuple[int, ...]]
    """
    The address ownership of each ring, by ring name.

    Each tuple has `BAND_CELLS` entries, one per cell, in address order. An entry is the index in
    `Chart.owners` of the daemon that owns the address in the middle of the cell, or -1 if no daemon does.
    """
    opinions: int
    """The number of distinct views of address ownership among the serving daemons; 1 if they agree."""
    runs: int
    """The number of contiguous ranges in the largest ring, which measures fragmentation."""
    given: int
    """The number of successful allocation requests since the start of the run."""
    refused: int
    """The number of failed allocation requests since the start of the run."""


@dataclass(frozen=True, slots=True)
class Chart:
    """The data for the charts of one run."""

    machines: tuple[str, ...]
    """The names of all machines, in order of creation."""
    owners: tuple[str, ...]
    """
    The labels of the daemon identities that appear in `Sample.bands`.

    The first identity of a machine is labelled `NAME`, the second `NAME'2`, and so on.
    """
    rings: dict[str, str]
    """The bounds of each ring's pool ranges, by ring name, as `FIRST LAST FIRST LAST ...`."""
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
class Side:
    """What the clients on one side of a partition experienced in one phase."""

    nodes: tuple[str, ...]
    """The machines on this side. Empty if there is no partition, so that the side is the whole cluster."""
    served: int
    refused: dict[str, int]
    """The number of failed requests, by reason. Each retry is a request."""
    delayed: int
    """The number of clients that first asked in this phase, and were refused or waited a second or more."""
    unserved: int
    """How many of those clients never got an address."""
    longest_wait_seconds: float
    """The longest time from a client's first request to its last response, which may be in a later phase."""
    ran_out_at: float | None
    """When the first request was sent that failed for lack of addresses, in seconds since the start."""
    fewest_free: int | None = None
    """The fewest free addresses of a machine on this side before the phase. None without a partition."""


Part: TypeAlias = Literal["formation", "scenario", "final-check"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Phase:
    """A period of a run in which no scripted fault begins or ends."""

    part: Part
    title: str
    at: float
    seconds: float
    sides: tuple[Side, ...]
    heals: bool
    """Whether the phase begins with the end of a partition."""
    agreed_after_seconds: float | None
    """If it does, the time until the daemons agreed, or None if they did not before the next partition."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Figures:
    """The fields of `Outcome` with the same names, for a part of a run."""

    allocations: int
    failures_by_reason: dict[str, int]
    gossip_bytes_per_node_per_second: float
    convergence_seconds: dict[str, float]
    ring_runs_max: int


@dataclass(frozen=True, slots=True)
class Guarantee:
    """One of the main invariants, in plain words."""

    checker: str
    text: str
    result: str
    """`held`, `violated` or `not checked`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of one run. docs/simulator.md describes its JSON form."""

    seed: int
    scenario: str
    """The name of the scenario, or `swarm` if the seed chose the faults."""
    nodes: int
    """The number of daemons, including those that joined during the run."""
    virtual_seconds: float
    wall_seconds: float
    events: int
    """The number of events that the run processed."""
    violations: tuple[Violation, ...]
    trace_hash: str
    """A hash of all events in order. Identical runs have the same hash on any machine."""
    allocations: int
    """The number of successful allocation requests."""
    failures_by_reason: dict[str, int]
    """The number of failed allocation requests, by the reason for the failure."""
    gossip_bytes_per_node_per_second: float
    convergence_seconds: dict[str, float]
    """The `percentiles` of the time that connected daemons needed to agree on address ownership."""
    ring_runs_max: int
    """The peak number of contiguous ranges in any ring."""
    ring_runs_final: int
    """
    The number of contiguous ranges in the largest ring at the start of the final checks.

    It is 0 if the run ended before those checks.
    """
    reached: dict[str, int]
    """
    How often the run reached each *landmark*, by name, including those with a count of 0.

    Landmarks are the rare situations, listed in `landmarks`, that serve as a measure of coverage.
    """
    faults: dict[str, str]
    """A description of each random choice that the seed made, such as a fault's intensity, by name."""
    unavailable: tuple[str, ...] = ()
    """One sentence for each scenario action that the test environment could not perform."""
    replay: str = ""
    """The command that reproduces this run."""
    commit: str = ""
    """The Git commit of the source code, or empty outside a checkout."""
    tail: tuple[str, ...] = ()
    """The last events before the first violation, one per line. Empty if there was no violation."""
    cluster: str = ""
    """A description of a scenario's pool, timings and pods. Empty for a random run."""
    phases: tuple[Phase, ...] = ()
    during_scenario: Figures | None = None
    """The figures without the cluster's formation and the final check, or None if the run ended early."""
    guarantees: tuple[Guarantee, ...] = ()
    chart: Chart | None = field(default=None, repr=False)

    @property
    def figures(self) -> Figures | Outcome:
        """The figures that reports show: those of the scenario, or of the whole run if it ended early."""
        return self.during_scenario or self

    @property
    def held(self) -> bool:
        """Whether the run passed, which means that every invariant held."""
        return not self.violations

    def document(self) -> dict[str, Any]:
        """Returns the outcome as a JSON document, without the chart data."""
        document = asdict(replace(self, chart=None))  # drop the chart first, or `asdict` would copy all of it
        del document["chart"]
        return document
