"""
Checks that members agree on the cluster configuration, which is the result of their consensus decisions.

Once the cluster has settled (all faults are over, and it has had time to converge), all members must have the
same configuration. Before that, any two members that know the same number of decisions must have the same
configuration. That earlier check is skipped if a majority of the electors was lost, or if a daemon with a
restored disk served without waiting for its peers.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from simulations.checkers.electorate import Electorate
from simulations.simulator.facts import Configuration, Fact, Observed, RecordsLost, View


class SameConfiguration:
    """Checks that the configurations of members have the same content, and not only the same number."""

    name = "configuration"

    def __init__(self) -> None:
        self._electorate = Electorate()
        self._served_stale_state = False
        """Whether a daemon with a restored disk served without reaching an up-to-date member."""
        self._first: dict[int, tuple[str, Configuration]] = {}
        """For each number of decisions, the first machine that reported it, and its configuration."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        self._electorate.on_fact(fact)
        self._served_stale_state = self._served_stale_state or (
            isinstance(fact, RecordsLost) and fact.isolated
        )
        if not isinstance(fact, Observed):
            return
        if fact.settled:
            yield from differences(fact.views)
        elif not self._served_stale_state and not self._electorate.ever_lost_quorum:
            for machine, reported in _configurations(fact.views):
                # A view lists only removals of identities that had already ended when it was taken.
                config = reported._replace(removed=())
                other, other_config = self._first.setdefault(config.decisions, (machine, config))
                yield from _compare(machine, config, other, other_config)


def differences(views: Mapping[str, View]) -> Iterator[str]:
    """Yields a message for each serving daemon whose configuration differs from the first daemon's."""
    configs = list(_configurations(views))
    for machine, config in configs[1:]:
        yield from _compare(machine, config, *configs[0])


def _configurations(views: Mapping[str, View]) -> Iterator[tuple[str, Configuration]]:
    return ((name, view.configuration) for name, view in views.items() if view.serving and view.configuration)


def _compare(machine: str, config: Configuration, other: str, other_config: Configuration) -> Iterator[str]:
    if config.decisions != other_config.decisions:
        yield f"{machine} knows {config.decisions} decisions, and {other} knows {other_config.decisions}"
    elif config != other_config:
        parts = (
            part
            for part, value, other_value in zip(config._fields, config, other_config, strict=True)
            if value != other_value
        )
        yield (
            f"after decision {config.decisions}, {machine} has different {' and '.join(parts)} than {other}"
        )
