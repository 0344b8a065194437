"""
Periodically queries all daemons, reports their state to the checkers, and samples it for the charts.

The observer also measures convergence: how long daemons that can reach each other have different rings (maps
of address ownership). Its queries are read-only and are not traced, so they do not affect the run.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence

from ring.address import Family, Range
from ring.ring import Run
from simulations.simulator.facts import Observed, RecentUse, RoutesObserved, View
from simulations.simulator.outcome import Chart, Mark
from simulations.simulator.phases import PhaseLog
from simulations.simulator.pools import reported_pools
from simulations.simulator.samples import Samples
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.views import runs_of, view_of
from simulations.simulator.world.world import World
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.core.protocol.requests.routing import GetRouting, RoutingView
from weaveipam.core.protocol.values import DEFAULT_NETWORK

SMALL_CLUSTER_MAX = 12
"""The largest cluster in which rings are compared whenever ownership may have changed."""
MACHINES_PER_S = 10
"""The average number of machines that are observed per virtual second in a larger cluster."""
COMPARE_S, COMPARE_S_MAX = 0.005, 0.5
"""The initial and the longest interval at which rings are compared while they differ."""
AGREEMENT_POLLS = 5
"""How many times as often the daemons are compared after a partition has healed."""
OBSERVATIONS_MAX = 10_000
"""The most observations in one run. A run that simulates a week is observed once a minute."""
SAMPLES_MAX = 600
"""The most samples in one chart."""


class Observer:
    """Takes all the measurements of a run."""

    def __init__(self, world: World, seconds: float) -> None:
        self.world = world
        self.marks: list[Mark] = []
        self.samples = Samples(world.layout.pools)
        self.divergences_s: list[float] = []
        """The duration in seconds of each completed period in which the rings differed."""
        self.phases = PhaseLog(
            lambda: world.now, lambda: world.machines, lambda: world.network.sent_bytes, self.divergences_s
        )
        self._latest: dict[str, View] = {}
        """The latest sampled state of each daemon, by machine name."""
        self._seconds = seconds
        self._is_small, self._interval_s, self._sample_s = True, 1.0, 1.0
        self._comparing = False
        self._sampled_at = -math.inf
        self._reach: dict[str, frozenset[str]] = {}
        """The result of `_reachability` at the previous observation."""
        self._diverged_since: float | None = None

    def start(self) -> None:
        """Starts the periodic observations. Their interval grows with the number of machines."""
        machine_count = len(self.world.machines)
        self._is_small = machine_count <= SMALL_CLUSTER_MAX
        base_interval_s = 1.0 if self._is_small else machine_count / MACHINES_PER_S
        self._interval_s = max(base_interval_s, self._seconds / OBSERVATIONS_MAX)
        self._sample_s = max(self._interval_s, self._seconds / SAMPLES_MAX)
        self.world.on_ownership = self.ownership_changed
        self._poll()

    def observe(
        self,
        *,
        settled: bool = False,
        gone: frozenset[str] = frozenset(),
        replicated: bool = False,
        recent: RecentUse | None = None,
    ) -> dict[str, View]:
        """Reports the current state of all daemons to the checkers, and returns it by machine name."""
        views = self.views()
        self.world.pools = reported_pools(views, self.world.pools)
        reach = self._reachability()
        stable_reach = {name: reach[name] & self._reach.get(name, frozenset()) for name in reach}
        self._reach = reach
        paused = frozenset(name for name, machine in self.world.machines.items() if machine.paused)
        self.world.emit(
            Observed(self.world.now, views, settled, gone, stable_reach, paused, replicated, recent)
        )
        if settled:
            self.samples.settle(views.values())
        if self._is_small:
            self._observe_routes([name for name, view in views.items() if view.serving], settled=settled)
        return views

    def _observe_routes(self, names: Sequence[str], *, settled: bool) -> None:
        """
        Asks daemons for their routes, and reports them if the cluster has settled.

        The earlier queries matter too, because a daemon derives each response from the previous one.
        """
        machines = {name: self.world.machines[name] for name in names}
        responses = {name: machine.show(GetRouting()) for name, machine in machines.items()}
        if not settled:
            return
        routes = {name: view for name, view in responses.items() if isinstance(view, RoutingView)}
        hosts = {name: machine.settings.endpoint.host for name, machine in machines.items()}
        self.world.emit(RoutesObserved(self.world.now, routes, hosts, _holders(machines.values())))

    def views(self) -> dict[str, View]:
        """Returns the state of each daemon that can be queried now, by machine name."""
        world = self.world
        ended = [name for name, host in world.machines.items() if not host.running or host.identity_count > 1]
        return {
            name: view_of(machine, world.rings, ended)
            for name, machine in world.machines.items()
            if world.serving(machine)
        }

    def mark(self, kind: str, text: str, machines: Sequence[str] = (), seconds: float | None = None) -> None:
        """Marks an event on the chart. The event starts now, and lasts for `seconds` if that is given."""
        now = self.world.now
        # Reset the reachability now, because the partition may heal before the next observation.
        if kind == "cut":
            self._reach = {}
        self.marks.append(Mark(kind, now, None if seconds is None else now + seconds, tuple(machines), text))
        self.phases.note_mark(self.marks[-1])

    def await_agreement(self) -> None:
        """Measures how long the daemons take to agree. Call it when a partition has healed."""
        if self.phases.awaits_agreement:
            self.phases.compare(self.views(), [machine.name for machine in self.world.running()])
            self.world.timeline.after(self._interval_s / AGREEMENT_POLLS, self.await_agreement)

    def chart(self) -> Chart:
        """Returns the data for the charts."""
        return self.samples.chart(self.world.machines, self.marks, self.divergences_s)

    # Observing

    def _poll(self) -> None:
        views = self.observe()
        if self.world.now >= self._sampled_at + self._sample_s:
            self._sampled_at = self.world.now
            self._sample(views)
        if not self._comparing:
            self._comparing = True
            self._compare(COMPARE_S if self._is_small else self._interval_s)
        self.world.timeline.after(self._interval_s, self._poll)

    def _sample(self, views: Mapping[str, View]) -> None:
        world = self.world
        self._latest |= views
        # If a daemon is in the middle of a commit, use its previous state.
        states = {
            name: self._latest.get(name) if machine.running and not machine.paused else None
            for name, machine in world.machines.items()
        }
        rings = [view.rings for view in states.values() if view is not None and view.serving]
        if self._is_small:  # each side of a partition knows only its own transfers
            drawn = [copy for index, copy in enumerate(rings) if copy not in rings[:index]]
        else:  # there can be thousands of daemons, and their rings rarely differ
            drawn = [max(rings, key=lambda ring_runs: sum(map(len, ring_runs.values())), default={})]
        refused = sum(world.failures.values())
        self.samples.take(world.now, states, drawn, world.network.sent_bytes, world.allocation_count, refused)

    def _reachability(self) -> dict[str, frozenset[str]]:
        """Returns, for each running machine, the running machines that it can reach in both directions."""
        world = self.world
        names = [machine.name for machine in world.running()]
        if not world.network.is_cut:
            all_names = frozenset(names)
            return dict.fromkeys(names, all_names)
        reaches = world.network.reaches
        return {
            name: frozenset(other for other in names if reaches(name, other) and reaches(other, name))
            for name in names
        }

    def ownership_changed(self) -> None:
        """Starts to compare the rings until they are equal, if the cluster is small."""
        if self._is_small and not self._comparing:
            self._comparing = True
            self._compare(COMPARE_S)

    def _compare(self, delay_s: float) -> None:
        """Records when the rings start and stop differing, and polls at growing intervals in between."""
        now = self.world.now
        self._comparing = not self.agree()
        if self._comparing:
            self._diverged_since = now if self._diverged_since is None else self._diverged_since
            self.world.timeline.after(delay_s, self._compare, max(delay_s, min(1.2 * delay_s, COMPARE_S_MAX)))
        elif self._diverged_since is not None:
            self.divergences_s.append(now - self._diverged_since)
            self._diverged_since = None

    def agree(self) -> bool:
        """Returns whether all daemons that can be queried and can reach each other have the same rings."""
        world = self.world
        machines = [machine for machine in world.running() if world.serving(machine)]
        rings = {machine.name: self._rings(machine) for machine in machines}
        if len(set(rings.values())) <= 1:
            return True
        if not world.network.is_cut:
            return False
        reach = self._reachability()
        return all(
            rings[name] == rings[other]
            for name in rings
            for other in rings
            if name < other and other in reach[name]
        )

    def _rings(self, machine: Machine) -> tuple[tuple[Run, ...], ...]:
        return tuple(runs_of(machine, ring) for ring in self.world.rings)


def _holders(machines: Iterable[Machine]) -> dict[tuple[Family, Range], frozenset[str]]:
    """Returns the machines at which a key uses each address or block of the default network."""
    holders: dict[tuple[Family, Range], frozenset[str]] = {}
    for machine in machines:
        listing = machine.show(GetAllocations())
        for allocation in listing.allocations if isinstance(listing, Allocations) else ():
            if allocation.network != DEFAULT_NETWORK or allocation.is_idle:
                continue
            for address in allocation.client_addresses:
                place = address.family, address.range
                holders[place] = holders.get(place, frozenset()) | {machine.name}
    return holders
