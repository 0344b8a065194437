"""
Checks that members agree on the cluster configuration, which is the result of their decisions.

Once the cluster has settled, all members must have the same configuration. Before that, any two members that
know the same number of decisions must have the same configuration. That earlier check is skipped if a
majority of the electors was lost, or if a daemon with a restored disk served without waiting for its peers.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from simulations.checkers.electorate import Electorate
from simulations.simulator.facts import Configuration, Fact, Forgot, Observed, View


class SameConfiguration:
    """Checks that the configurations of members have the same content, and not only the same number."""

    name = "configuration"

    def __init__(self) -> None:
        self._electorate = Electorate()
        self._apart = False
        """Whether a daemon with a restored disk served without reaching an up-to-date member."""
        self._first: dict[int, tuple[str, Configuration]] = {}
        """For each number of decisions, the first machine that reported it, and its configuration."""

    def hear(self, fact: Fact) -> Iterator[str]:
        self._electorate.hear(fact)
        self._apart = self._apart or (isinstance(fact, Forgot) and fact.apart)
        if not isinstance(fact, Observed):
            return
        if fact.settled:
            yield from differences(fact.views)
        elif not self._apart and not self._electorate.was_broken:
            for machine, shown in _configurations(fact.views):
                # A view lists only removals of identities that had already ended when it was taken.
                mine = shown._replace(removed=())
                other, theirs = self._first.setdefault(mine.decisions, (machine, mine))
                yield from _compared(machine, mine, other, theirs)


def differences(views: Mapping[str, View]) -> Iterator[str]:
    """Yields a message for each serving daemon whose configuration differs from the first daemon's."""
    shown = list(_configurations(views))
    for machine, mine in shown[1:]:
        yield from _compared(machine, mine, *shown[0])


def _configurations(views: Mapping[str, View]) -> Iterator[tuple[str, Configuration]]:
    return ((name, view.configuration) for name, view in views.items() if view.serving and view.configuration)


def _compared(machine: str, mine: Configuration, other: str, theirs: Configuration) -> Iterator[str]:
    if mine.decisions != theirs.decisions:
        yield f"{machine} knows {mine.decisions} decisions, and {other} knows {theirs.decisions}"
    elif mine != theirs:
        parts = (part for part, one, two in zip(mine._fields, mine, theirs, strict=True) if one != two)
        yield f"after decision {mine.decisions}, {machine} has other {' and '.join(parts)} than {other}"
