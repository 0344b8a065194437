"""
Checks that a cluster regains its fault tolerance after nodes have failed.

Once the cluster has had time to adapt, its electors must tolerate as many further failures as those of a new
cluster of its live members. Every member that is down must also be marked as absent, so that it does not
block later removals. A cluster that fails this check still works, but only until the next node fails.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.simulator.facts import Fact, Quiet


class Resilience:
    """Checks that a cluster can keep making decisions while its nodes fail one after another."""

    name = "resilience"

    def on_fact(self, fact: Fact) -> Iterator[str]:
        if isinstance(fact, Quiet):
            yield from weaknesses(fact)


def weaknesses(quiet: Quiet) -> Iterator[str]:
    """Yields a message for each way in which a cluster is less resilient than a newly formed one."""
    # The live electors beyond those that a quorum needs.
    tolerated = len(quiet.live.intersection(quiet.electors)) - len(quiet.electors) // 2 - 1
    if quiet.new_electors > 2 and tolerated < quiet.new_electors // 2:  # noqa: PLR2004 - fewer tolerate nothing
        electors = ", ".join(peer.name + ("" if peer in quiet.live else " (down)") for peer in quiet.electors)
        yield (
            f"the electors {electors} tolerate {max(0, tolerated)} more failures, "
            f"but a new cluster of the live members would tolerate {quiet.new_electors // 2}"
        )
    for peer in sorted(quiet.unmarked):
        yield f"{peer.name} has been down for a long time, but is not marked as absent"
