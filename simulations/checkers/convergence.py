"""
Checks that all daemons converge on the same state once the faults are over and the cluster has settled.

They must have the same rings (maps of address ownership), pools and node profiles (the data that daemons
publish about their hosts). They must also see exactly the running daemons as alive, and the receivers must
have acknowledged all their grants (transfers of addresses).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from simulations.simulator.facts import Departed, Fact, Observed, RecordsLost, Removed, View


class Convergence:
    """Checks that the views of all daemons agree in a settled cluster."""

    name = "convergence"

    def __init__(self) -> None:
        self._has_lost_identity = False
        """Whether a daemon has lost its disk or has left. A grant to its identity is never acknowledged."""
        self._removed: set[str] = set()
        """The machines whose daemons were removed. Grants to them are not retransmitted."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        if isinstance(fact, RecordsLost):
            self._has_lost_identity = True
        if isinstance(fact, Removed):
            self._removed.update(peer.name for peer in fact.identities)
        if isinstance(fact, Departed):
            self._has_lost_identity = True
        if not isinstance(fact, Observed) or not fact.settled:
            return
        yield from disagreements(fact.views, lost=bool(fact.gone - self._removed) or self._has_lost_identity)


def disagreements(views: Mapping[str, View], *, lost: bool = False) -> Iterator[str]:
    """
    Yields a message for each way in which the daemons have not converged.

    Args:
        views: The state that each daemon reports, by machine name.
        lost: Whether grants may stay unacknowledged, because a receiver is gone or has lost its disk.
    """
    first = next((name for name, view in views.items() if view.serving), "")
    profiled = next((name for name, view in views.items() if view.profiles is not None), "")
    for name, view in views.items():
        if not view.serving:
            yield f"{name} is running but not serving"
        elif view.rings != views[first].rings:
            yield f"{name} has a different ring than {first}"
        elif view.pools != views[first].pools:
            yield f"{name} has different pools than {first}"
        elif view.profiles is not None and view.profiles != views[profiled].profiles:
            yield f"{name} has different node profiles than {profiled}"
        if view.alive != views.keys():
            missing = sorted(views.keys() - view.alive)
            unexpected = sorted(view.alive - views.keys())
            yield f"{name} has a wrong membership view: missing {missing}, wrongly alive {unexpected}"
        if view.outgoing and not lost:
            yield f"{name} has {view.outgoing} unacknowledged grants"
