"""
The registry of scale measurements.

Each measurement is repeated for several cluster sizes. For each size, it is executed once per random seed,
and each execution is called a *run*. Large clusters are slow to simulate, so they get fewer and shorter runs.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import TypeAlias

from simulations.scale import bulk, dissemination, live, members, pools, removals
from simulations.scale.dissemination import Readings
from simulations.scale.fleet import Fleet, Shape

SIZES = (10, 100, 1000, 5000)
"""The default cluster sizes."""

RunFunction: TypeAlias = Callable[..., Readings]
"""
A function that performs one run.

It receives its own copy of a settled cluster, a random number generator and, optionally, a duration in
seconds.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurement:
    """
    The definition of one measurement.

    `seeds` and `seconds` are keyed by cluster size. An entry applies from its size up to the next larger key.
    """

    name: str
    run: RunFunction
    seeds: Mapping[int, int]
    """The number of runs, keyed by cluster size."""
    policy: str = "ours"
    """The gossip variant of the nodes. See `Shape.policy`."""
    runs_count: int = 0
    """The number of entries in the ring. See `Shape.runs_count`."""
    seconds: Mapping[int, float] = field(default_factory=dict)
    """The virtual seconds to pass to `run`, keyed by cluster size. Empty if `run` takes no duration."""
    nodes_max: int = SIZES[-1]
    """The largest cluster size at which the measurement is taken."""
    loopback: bool = False
    """Whether the nodes use loopback addresses. See `Shape.loopback`."""
    founders: int = 0
    """
    The number of initial nodes, which the others join during the run. If it is 0, all nodes are initial.
    """

    def shape(self, nodes: int) -> Shape:
        """Returns the parameters of the cluster for a run with this many nodes."""
        if self.founders:
            return Shape(self.founders, joiners=nodes - self.founders)
        return Shape(nodes, self.runs_count, self.policy, self.loopback)

    def seeds_count(self, nodes: int) -> int:
        """Returns the number of runs with this many nodes, or 0 if that size is not measured."""
        return int(_for_size(self.seeds, nodes)) if self.founders < nodes <= self.nodes_max else 0

    def take(self, fleet: Fleet, seed: int) -> Readings:
        """Performs one run on the cluster, and returns its readings."""
        rng = Random(f"{self.name}/{seed}")
        fleet.reseed(f"{self.name}/{seed}/network")
        if not self.seconds:
            return self.run(fleet, rng)
        shape = fleet.shape
        return self.run(fleet, rng, _for_size(self.seconds, shape.nodes + shape.joiners))


def _for_size(by_nodes: Mapping[int, float], nodes: int) -> float:
    """Returns the entry for the largest size up to `nodes`, or the first entry if all sizes are larger."""
    return by_nodes[max(size for size in by_nodes if size <= max(nodes, min(by_nodes)))]


_SPREAD_SEEDS = {0: 5, 1000: 2, 5000: 1}
LOSSES = {"0": 0.0, "5": 0.05, "25": 0.25}
"""The fractions of datagrams that are lost in the `spread` measurements, keyed by the percentage as text."""
_HOUR_S = 3600.0


def _build_measurements() -> tuple[Measurement, ...]:
    default_seeds = {0: 5, 1000: 2, 5000: 1}
    weaveipam = [
        *(
            Measurement(
                name=f"spread-{name}", run=partial(dissemination.spread, loss=loss), seeds=_SPREAD_SEEDS
            )
            for name, loss in LOSSES.items()
        ),
        Measurement(name="idle", run=members.idle, seeds={0: 1}, seconds={0: 120.0, 5000: 60.0}),
        Measurement(name="crash", run=members.crash, seeds={0: 10, 1000: 3, 5000: 1}),
        Measurement(
            name="lossy", run=members.lossy, seeds={0: 1}, seconds={0: _HOUR_S, 1000: 600.0, 5000: 60.0}
        ),
        Measurement(
            name="slowed", run=members.slowed, seeds={0: 1}, seconds={0: _HOUR_S, 1000: 300.0, 5000: 60.0}
        ),
        Measurement(name="mass-restart", run=members.mass_restart, seeds=default_seeds),
        Measurement(name="reclaim", run=removals.reclaim, seeds={0: 5, 1000: 2}, nodes_max=1000),
        Measurement(name="reclaim-900", run=removals.reclaim_most, seeds={0: 3, 1000: 1}, nodes_max=1000),
        Measurement(name="new-pool", run=pools.new_pool, seeds={0: 3, 1000: 1}, nodes_max=1000),
        Measurement(name="split", run=bulk.split, seeds={0: 1}, seconds={0: 600.0, 5000: 30.0}),
        Measurement(
            name="missed", run=dissemination.missed, policy="selective", seeds={0: 20, 1000: 5, 5000: 3}
        ),
    ]
    memberlist = [
        *(
            Measurement(
                name=f"memberlist-{name}",
                run=partial(dissemination.spread, loss=loss),
                seeds=_SPREAD_SEEDS,
                policy="memberlist",
            )
            for name, loss in LOSSES.items()
        ),
        Measurement(
            name="memberlist-idle",
            run=members.idle,
            seeds={0: 1},
            policy="memberlist",
            # Long enough for every node to perform at least one full exchange.
            seconds={0: 300.0, 5000: 120.0},
        ),
    ]
    joining = Measurement(
        name="newcomer", run=bulk.newcomer, seeds=default_seeds, runs_count=100_000, nodes_max=1000
    )
    mass_join = Measurement(
        name="mass-join",
        run=bulk.mass_join,
        seeds={0: 1},
        seconds={0: 60.0, 1000: 5.0},
        founders=3,
        nodes_max=1000,
    )
    real = Measurement(
        name="daemon", run=live.daemon, seeds={0: 1}, seconds={0: 60.0}, nodes_max=1000, loopback=True
    )
    return (*weaveipam, *memberlist, joining, mass_join, real)


ALL: Mapping[str, Measurement] = {measurement.name: measurement for measurement in _build_measurements()}
"""All measurements by name. Those with the same cluster shape are adjacent, so that it is built only once."""
