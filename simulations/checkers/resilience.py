"""
Checks that a quiet cluster is as resilient as one that was formed with its live members.

Its electors must tolerate as many further failures, and every member that is down must be marked as absent,
so that it blocks no later removal. A cluster that fails this still works, until the next node fails.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.simulator.facts import Fact, Quiet


class Resilience:
    """Invariant 13, for nodes that fail one after the other."""

    name = "resilience"

    def hear(self, fact: Fact) -> Iterator[str]:
        """As `Checker.hear`."""
        if isinstance(fact, Quiet):
            yield from weaknesses(fact)


def weaknesses(quiet: Quiet) -> Iterator[str]:
    """A sentence for each respect in which a cluster is worse than a new one."""
    tolerated = len(quiet.live.intersection(quiet.electors)) - len(quiet.electors) // 2 - 1
    if quiet.new_electors > 2 and tolerated < quiet.new_electors // 2:  # noqa: PLR2004 - fewer tolerate nothing
        electors = ", ".join(peer.name + ("" if peer in quiet.live else " (down)") for peer in quiet.electors)
        yield (
            f"the electors {electors} tolerate {max(0, tolerated)} more failures, "
            f"but a new cluster of the live members would tolerate {quiet.new_electors // 2}"
        )
    for peer in sorted(quiet.unmarked):
        yield f"{peer.name} has been down for long, and is not marked as absent"
