"""Checks that settled daemons hold the same rings, pools and profiles, see each other, and owe no grants."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from simulations.simulator.facts import Departed, Fact, Forgot, Observed, Removed, View


class Convergence:
    """Invariant 8."""

    name = "convergence"

    def __init__(self) -> None:
        self._forgetful = False
        """Whether a daemon lost its records, or left: a grant to that identity is never acknowledged."""
        self._removed: set[str] = set()
        """Machines whose daemons were removed: grants to them are not repeated."""

    def hear(self, fact: Fact) -> Iterator[str]:
        """As `Checker.hear`."""
        if isinstance(fact, Forgot):
            self._forgetful = True
        if isinstance(fact, Removed):
            self._removed.update(live.name for live in fact.lives)
        if isinstance(fact, Departed):
            self._forgetful = True
        if not isinstance(fact, Observed) or not fact.settled:
            return
        yield from disagreements(fact.views, lost=bool(fact.gone - self._removed) or self._forgetful)


def disagreements(views: Mapping[str, View], *, lost: bool = False) -> Iterator[str]:
    """
    Why these daemons do not agree, a sentence for each reason.

    Args:
        views: What they show, by machine.
        lost: Whether grants may stay open, because the daemon that should acknowledge them is gone or lost
            its records.
    """
    first = next((name for name, view in views.items() if view.serving), "")
    profiled = next((name for name, view in views.items() if view.profiles is not None), "")
    for name, view in views.items():
        if not view.serving:
            yield f"{name} runs, and does not serve"
        elif view.rings != views[first].rings:
            yield f"{name} holds another ring than {first}"
        elif view.pools != views[first].pools:
            yield f"{name} knows other pools than {first}"
        elif view.profiles is not None and view.profiles != views[profiled].profiles:
            yield f"{name} knows other profiles than {profiled}"
        if view.alive != views.keys():
            missing = sorted(views.keys() - view.alive)
            beyond = sorted(view.alive - views.keys())
            yield f"{name} does not see {missing} alive, and sees {beyond} who are not"
        if view.outgoing and not lost:
            yield f"{name} has {view.outgoing} grants that nobody has acknowledged"
