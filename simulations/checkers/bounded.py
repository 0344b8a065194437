"""Checks that the ring stays small: its size depends on members and allocations, not on past events."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from simulations.simulator.facts import Began, Fact, Observed
from simulations.simulator.pools import shown_pools
from weaveipam.core.protocol.values import Pool, RingId
from weaveipam.core.state.nesting import nest
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.refill import REFILL_DOUBLINGS_MAX

DRIFTS = 5
"""Checks for islands after which every island has its final owner; two suffice if no two grants cross."""


def quiet_s(settings: AllocationSettings) -> float:
    """
    Seconds without requests after which the ring is small.

    By then all released addresses have cooled, and daemons that lacked space have asked again and got some.
    After that every daemon has checked a few times for islands to transfer, and merged what it gained.
    """
    refill_s = settings.refill_pause_s * 2.0**REFILL_DOUBLINGS_MAX
    return settings.cooldown_s + refill_s + 2 * DRIFTS * settings.defragment_pause_s + 2 * settings.coalesce_s


class Bounded:
    """
    Invariant 9, also if some owners are lost for good.

    Their runs stay as they are, including those that they were transferring, and may separate the runs of
    others: this allows one more run for each.

    A node's block is a run of its own, and can divide the range around it: this allows two more runs.
    """

    name = "bounded"

    def __init__(self) -> None:
        self._pools: tuple[Pool, ...] = ()
        """The pools at the beginning."""

    def hear(self, fact: Fact) -> Iterator[str]:
        """As `Checker.hear`."""
        match fact:
            case Began():
                self._pools = fact.pools
            case Observed(settled=True):
                yield from self._judge(fact)
            case _:
                pass

    def _judge(self, observed: Observed) -> Iterator[str]:
        pools = shown_pools(observed.views, self._pools)
        lying = nest(pools)
        counts = Counter(
            RingId(pool.network, addresses.family)
            for pool in pools
            for addresses in pool.ranges
            for _ in lying.own_ranges(pool, addresses)
        )
        blocks = Counter(RingId(pool.network, block.family) for pool in pools for block in pool.per_node)
        lives = {view.life for view in observed.views.values()}
        pinned = sum(sum(view.used.values()) + view.lent for view in observed.views.values())
        for machine, view in observed.views.items():
            for ring, runs in view.rings.items():
                ranges = counts[ring]
                orphaned = sum(not lives.issuperset((run.owner, run.author)) for run in runs)
                most = 2 * len(lives) * (ranges + blocks[ring]) + pinned + 2 * orphaned
                if len(runs) > most:
                    yield (
                        f"{machine} holds {len(runs)} runs of {ring}, where {len(lives)} members, {ranges} "
                        f"ranges, {pinned} allocations and {orphaned} runs of lives that are over need at "
                        f"most {most}"
                    )
