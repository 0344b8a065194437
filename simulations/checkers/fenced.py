"""
Checks that address conflicts occur only after a daemon has lost its records.

A daemon with a lost or restored disk can end up with allocations that contradict the rest of the cluster. The
daemons detect that and contain it, and report these counts:

- *Duplicate* addresses are held by two keys. Only a restored snapshot can excuse them.
- *Foreign* addresses are in use at a daemon that does not own them. Only a lost disk or host can excuse them,
  unless they are duplicates too.
- *Lent* addresses are the same addresses as their owner sees them. The owner *withholds* them, which means
  that it does not allocate them. It must not withhold any others, unless a pool change may still be waiting
  for a lost daemon.

The counts are checked once all faults are over and the cluster has had time to converge.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.simulator.facts import Fact, Observed, PoolChangeRequested, RecordsLost


class Fenced:
    """Checks the duplicate, foreign and withheld addresses that daemons report in a settled cluster."""

    name = "fenced"

    def __init__(self) -> None:
        self._has_lost_disk = False
        """Whether a daemon has lost its disk, after which no daemon may be able to transfer its addresses."""
        self._restored = False
        """Whether a daemon was restored from a snapshot."""
        self._has_pool_changes = False
        """
        Whether a pool change was requested. Daemons withhold the addresses that a pending change removes.
        """

    def on_fact(self, fact: Fact) -> Iterator[str]:
        if isinstance(fact, RecordsLost):
            self._has_lost_disk = True
            self._restored = self._restored or fact.older
        self._has_pool_changes = self._has_pool_changes or isinstance(fact, PoolChangeRequested)
        if not isinstance(fact, Observed) or not fact.settled:
            return
        change_may_wait = self._has_pool_changes and bool(fact.gone or self._has_lost_disk)
        for name, view in fact.views.items():
            details = f": {'; '.join(view.conflicts)}" if view.conflicts else ""
            if view.duplicates and not self._restored:
                yield f"{name} has {view.duplicates} duplicate IPs{details}"
            if view.withheld > view.lent and not change_may_wait:
                yield f"{name} withholds {view.withheld} addresses, but only {view.lent} are lent{details}"
            if view.foreign > view.duplicates and not (fact.gone or self._has_lost_disk):
                yield f"{name} has {view.foreign} addresses in use that it was not granted{details}"
