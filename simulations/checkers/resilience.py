"""
Checks that a cluster regains its fault tolerance after nodes have failed.

Decisions need a majority of the electors (voting members), so the cluster must replace electors that are
down. Once it has had time for that, its electors must tolerate as many further failures as those of a new
cluster of its live members.

The removal of a member also needs a response from every other member, unless a decision has *marked* that
member as absent. Every member that is down must therefore be marked. A cluster that fails either check still
works, but only until the next node fails.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.simulator.facts import ClusterAdapted, Fact


class Resilience:
    """Checks that a cluster can keep making decisions while its nodes fail one after another."""

    name = "resilience"

    def on_fact(self, fact: Fact) -> Iterator[str]:
        if isinstance(fact, ClusterAdapted):
            yield from weaknesses(fact)


def weaknesses(cluster: ClusterAdapted) -> Iterator[str]:
    """Yields a message for each way in which a cluster is less resilient than a newly formed one."""
    # The number of live electors that can fail before the quorum is lost.
    tolerated = len(cluster.live.intersection(cluster.electors)) - len(cluster.electors) // 2 - 1
    if cluster.new_electors > 2 and tolerated < cluster.new_electors // 2:  # noqa: PLR2004 - fewer tolerate nothing
        electors = ", ".join(
            peer.name + ("" if peer in cluster.live else " (down)") for peer in cluster.electors
        )
        yield (
            f"the electors {electors} tolerate {max(0, tolerated)} more failures, "
            f"but a new cluster of the live members would tolerate {cluster.new_electors // 2}"
        )
    for peer in sorted(cluster.unmarked):
        yield f"{peer.name} has been down for a long time, but is not marked as absent"
