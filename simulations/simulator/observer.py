"""
Observe a world at regular times: state what every daemon shows, take samples, measure disagreement.

Daemons disagree if they reach each other and hold different rings. Observing changes nothing: questions to
daemons are not part of the run.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

from ring.ring import Run
from simulations.simulator.facts import Observed, View
from simulations.simulator.machine import Machine
from simulations.simulator.outcome import Chart, Mark
from simulations.simulator.pools import shown_pools
from simulations.simulator.samples import Samples
from simulations.simulator.views import runs_of, view_of
from simulations.simulator.world import World

SMALL = 12
"""Up to this many machines, rings are compared whenever ownership may have changed."""
MACHINES_PER_S = 10
"""Machines of a larger world that are observed per virtual second, on average."""
COMPARE_S, COMPARE_S_MAX = 0.005, 0.5
"""Seconds until different rings are compared again: at first, and at most."""
LOOKS_MAX = 10_000
"""Observations of one run; in a run of a week, daemons are asked once a minute."""
SAMPLES_MAX = 600
"""Samples of one chart."""


class Observer:
    """All measurements that are taken during a run."""

    def __init__(self, world: World, seconds: float) -> None:
        self.world = world
        self.marks: list[Mark] = []
        self.samples = Samples(world.layout.pools)
        self.spells: list[float] = []
        """Seconds of every period of disagreement that has ended."""
        self._latest: dict[str, View] = {}
        self._seconds = seconds
        self._quick, self._interval_s, self._sample_s = True, 1.0, 1.0
        self._comparing = False
        self._sampled_at = -math.inf
        self._reach: dict[str, frozenset[str]] = {}
        self._spell_since: float | None = None

    def start(self) -> None:
        """Observe from now on; the more machines there are, the longer the interval."""
        many = len(self.world.machines)
        self._quick = many <= SMALL
        often_s = 1.0 if self._quick else many / MACHINES_PER_S
        self._interval_s = max(often_s, self._seconds / LOOKS_MAX)
        self._sample_s = max(self._interval_s, self._seconds / SAMPLES_MAX)
        self.world.on_ownership = self.ownership_changed
        self._look()

    def observe(
        self, *, settled: bool = False, gone: frozenset[str] = frozenset(), replicated: bool = False
    ) -> dict[str, View]:
        """State what every daemon shows now, and return it."""
        views = self.views()
        self.world.pools = shown_pools(views, self.world.pools)
        reach = self._reach_now()
        held = {name: reach[name] & self._reach.get(name, frozenset()) for name in reach}
        self._reach = reach
        paused = frozenset(name for name, machine in self.world.machines.items() if machine.paused)
        self.world.hear(Observed(self.world.now, views, settled, gone, held, paused, replicated))
        if settled:
            self.samples.settle(views.values())
        return views

    def views(self) -> dict[str, View]:
        """What every daemon shows that can be asked now."""
        world = self.world
        ended = [name for name, host in world.machines.items() if not host.running or host.lives_count > 1]
        return {
            name: view_of(machine, world.rings, ended)
            for name, machine in world.machines.items()
            if world.serving(machine)
        }

    def mark(self, kind: str, text: str, machines: Sequence[str] = (), seconds: float | None = None) -> None:
        """Add a mark to the chart for an event that happens now and lasts for `seconds`."""
        now = self.world.now
        if kind == "cut":  # the cut may end before the next observation
            self._reach = {}
        self.marks.append(Mark(kind, now, None if seconds is None else now + seconds, tuple(machines), text))

    def chart(self) -> Chart:
        """The data for the charts."""
        return self.samples.chart(self.world.machines, self.marks, self.spells)

    # Observing

    def _look(self) -> None:
        views = self.observe()
        if self.world.now >= self._sampled_at + self._sample_s:
            self._sampled_at = self.world.now
            self._sample(views)
        if not self._comparing:
            self._comparing = True
            self._compare(COMPARE_S if self._quick else self._interval_s)
        self.world.timeline.after(self._interval_s, self._look)

    def _sample(self, views: Mapping[str, View]) -> None:
        world = self.world
        self._latest |= views
        # A daemon whose commit is in progress shows what it showed before.
        shown = {
            name: self._latest.get(name) if machine.running and not machine.paused else None
            for name, machine in world.machines.items()
        }
        rings = [view.rings for view in shown.values() if view is not None and view.serving]
        # One ring is enough: there may be thousands of daemons, and their rings hardly ever differ.
        drawn = max(rings, key=lambda ring_runs: sum(map(len, ring_runs.values())), default={})
        refused = sum(world.failures.values())
        self.samples.take(world.now, shown, [drawn], world.network.sent_bytes, world.given_count, refused)

    def _reach_now(self) -> dict[str, frozenset[str]]:
        """By machine: those with which it could exchange packets both ways now, if they ran."""
        world = self.world
        names = [machine.name for machine in world.running()]
        if not world.network.is_cut:
            everybody = frozenset(names)
            return dict.fromkeys(names, everybody)
        reaches = world.network.reaches
        return {
            name: frozenset(other for other in names if reaches(name, other) and reaches(other, name))
            for name in names
        }

    def ownership_changed(self) -> None:
        """Compare rings from now on, until they are equal."""
        if self._quick and not self._comparing:
            self._comparing = True
            self._compare(COMPARE_S)

    def _compare(self, again_s: float) -> None:
        """Record when disagreement begins and ends; compare less and less often while it lasts."""
        now = self.world.now
        self._comparing = not self.agree()
        if self._comparing:
            self._spell_since = now if self._spell_since is None else self._spell_since
            self.world.timeline.after(again_s, self._compare, max(again_s, min(1.2 * again_s, COMPARE_S_MAX)))
        elif self._spell_since is not None:
            self.spells.append(now - self._spell_since)
            self._spell_since = None

    def agree(self) -> bool:
        """Whether all daemons that reach each other hold the same rings, as far as they can be asked."""
        world = self.world
        machines = [machine for machine in world.running() if world.serving(machine)]
        held = {machine.name: self._rings(machine) for machine in machines}
        if len(set(held.values())) <= 1:
            return True
        if not world.network.is_cut:
            return False
        reach = self._reach_now()
        return all(
            held[name] == held[other]
            for name in held
            for other in held
            if name < other and other in reach[name]
        )

    def _rings(self, machine: Machine) -> tuple[tuple[Run, ...], ...]:
        return tuple(runs_of(machine, ring) for ring in self.world.rings)
