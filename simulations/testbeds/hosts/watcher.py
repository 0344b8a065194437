"""
Observes the daemons in a run on real hosts, for the invariant checkers and for the report's charts.

Each observation has one `View` per daemon, with its rings, members and allocations. It is recorded in the
`Journal` as a fact for the checkers, and as a sample for the charts.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from simulations.simulator.facts import Observed, RunStarted, View
from simulations.simulator.outcome import Chart
from simulations.simulator.pools import rings_of
from simulations.simulator.samples import Samples
from simulations.testbeds.hosts.host import Host
from simulations.testbeds.hosts.journal import Journal
from simulations.testbeds.hosts.observe import poll_views
from weaveipam.core.protocol.values import Pool

Reach = Mapping[str, frozenset[str]]
"""Maps each host to the hosts with which it can exchange packets in both directions."""


class Watcher:
    """Collects the observations of one run, and measures how long the rings take to converge."""

    def __init__(
        self,
        hosts: Mapping[str, Host],
        pools: Sequence[Pool],
        journal: Journal,
        sent_bytes: Callable[[], Mapping[str, int]],
    ) -> None:
        """
        Records the start of the run in the journal.

        Args:
            hosts: The hosts, keyed by name. The caller may add more later.
            pools: The cluster's pools.
            journal: The journal that receives the facts.
            sent_bytes: Returns the number of bytes that each host has sent since the start of the run.
        """
        self.samples = Samples(pools)
        self.spells: list[float] = []
        """The duration, in seconds, of each period in which connected daemons had different rings."""
        self._hosts = hosts
        self._pools = tuple(pools)
        self._journal = journal
        self._sent_bytes = sent_bytes
        self._differ_since: float | None = None
        self._reach: Reach = {}
        """The connectivity that has held without interruption since the last recorded observation."""
        journal.record(partial(RunStarted, pools=tuple(pools)))

    @property
    def rings_differ(self) -> bool:
        """Whether any connected daemons had different rings at the last observation."""
        return self._differ_since is not None

    def note_connectivity(self, reach: Reach) -> None:
        """Records a change in connectivity, so that an observation only lists uninterrupted connections."""
        self._reach = {name: others & self._reach.get(name, others) for name, others in reach.items()}

    def observe(self, reach: Reach, *, settled: bool = False) -> dict[str, View]:
        """
        Polls all running daemons, and returns their views by host. `reach` is the current connectivity.

        The observation is passed to the checkers only if it is a consistent snapshot.
        """
        running = [host for host in self._hosts.values() if host.running]
        views, is_consistent = poll_views(running, rings_of(self._pools))
        for name, view in views.items():
            self._hosts[name].identity = view.identity
        if is_consistent:
            connected = {name: others & views.keys() for name, others in self._reach.items()}
            self._journal.record(partial(Observed, views=views, settled=settled, reach=connected))
            self._reach = reach
        self._compare(views, reach)
        self._sample(views)
        if settled:
            self.samples.settle(views.values())
        return views

    def chart(self) -> Chart:
        """Returns the data for the report's charts."""
        return self.samples.chart(self._hosts, self._journal.marks, self.spells)

    def _compare(self, views: Mapping[str, View], reach: Reach) -> None:
        """Starts or ends a period in which connected daemons have different rings."""
        now = self._journal.now
        if all(_agree(views[name], views[other]) for name, other in _pairs(views, reach)):
            if self._differ_since is not None:
                self.spells.append(now - self._differ_since)
                self._differ_since = None
        elif self._differ_since is None:
            self._differ_since = now

    def _sample(self, views: Mapping[str, View]) -> None:
        self.samples.take(
            self._journal.now,
            {name: views.get(name) for name in self._hosts},
            [view.rings for view in views.values()],
            self._sent_bytes(),
            self._journal.given_count,
            self._journal.failures.total(),
        )


def _agree(one: View, other: View) -> bool:
    """Returns whether two daemons have equal rings. A daemon that is not ready agrees with any other."""
    return one.rings == other.rings or not (one.serving and other.serving)


def _pairs(views: Mapping[str, View], reach: Reach) -> list[tuple[str, str]]:
    """Returns every pair of observed daemons that can reach each other."""
    return [
        (name, other)
        for name in views
        for other in views
        if name < other and other in reach.get(name, frozenset())
    ]
