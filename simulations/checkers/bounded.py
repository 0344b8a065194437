"""
Checks that the map of address ownership stays small, however long the cluster has been running.

That map is called the *ring*, and its size is its number of *runs*, which are contiguous ranges with one
owner. Transfers between daemons fragment the ring. Daemons defragment it again, by giving small isolated
runs to the owner of the adjacent addresses. Once a cluster has been idle for long enough, the size of its
ring must therefore depend only on its members, pools and allocations. Released names and their addresses must
leave the ring even if the cluster is never idle.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from simulations.simulator.facts import Fact, Observed, RecentUse, RunStarted
from simulations.simulator.pools import reported_pools
from weaveipam.core.protocol.values import NAMES, Pool, RingId
from weaveipam.core.state.nesting import nest
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.refill import REFILL_DOUBLINGS_MAX

DEFRAGMENT_PASSES = 5
"""
The number of defragmentation passes after which every isolated run has reached its final owner.

Two passes suffice unless two daemons transfer runs to each other at the same time.
"""


def quiet_s(settings: AllocationSettings) -> float:
    """
    Returns how many seconds a cluster must be idle before its ring is guaranteed to be small.

    By then all cooldowns have ended, and daemons that were short of addresses have retried and received some.
    After that, every daemon has made several defragmentation passes, and has coalesced the runs that it
    gained.
    """
    refill_s = settings.refill_pause_s * 2.0**REFILL_DOUBLINGS_MAX
    return (
        settings.cooldown_s
        + refill_s
        + 2 * DEFRAGMENT_PASSES * settings.defragment_pause_s
        + 2 * settings.coalesce_s
    )


class Bounded:
    """
    Checks the number of runs in each ring against an upper bound, once all faults are over.

    The bound allows two runs per member and pool range, and one run per allocated address. There are three
    further allowances:

    - The runs of a permanently lost daemon stay unchanged, including those that it was transferring. Each of
      them counts twice, because it can also split the run of another member.
    - In a pool with `per_node`, the block of each node counts twice for the same reason.
    - So does each boot reserve, because it never moves.
    """

    name = "bounded"

    def __init__(self) -> None:
        self._pools: tuple[Pool, ...] = ()
        """The initial pools."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        match fact:
            case RunStarted():
                self._pools = fact.pools
            case Observed(settled=True):
                yield from self._check_rings(fact)
            case Observed(recent=RecentUse() as recent):
                yield from self._check_busy_rings(fact, recent)
            case _:
                pass

    def _check_busy_rings(self, observed: Observed, recent: RecentUse) -> Iterator[str]:
        """
        Checks the rings of a busy cluster.

        Each name can split the run of another member. The names' addresses need only one run each, because
        they stay for long enough that the free ranges between them are defragmented.
        """
        for machine, view in observed.views.items():
            counts = Counter(run.start in NAMES for runs in view.rings.values() for run in runs)
            for kind, count, runs_max in (
                ("names", counts[True], 2 * (len(view.alive) + recent.names)),
                ("addresses", counts[False], 2 * len(view.alive) + recent.addresses),
            ):
                if count > runs_max:
                    yield f"{machine} has {count} runs of {kind}, but recent names need at most {runs_max}"

    def _check_rings(self, observed: Observed) -> Iterator[str]:
        pools = reported_pools(observed.views, self._pools)
        nesting = nest(pools)
        range_counts = Counter(
            RingId(pool.network, addresses.family)
            for pool in pools
            for addresses in pool.ranges
            for _ in nesting.own_ranges(pool, addresses)
        )
        blocks = Counter(RingId(pool.network, block.family) for pool in pools for block in pool.per_node)
        members = {view.identity for view in observed.views.values()}
        # An address that is in use cannot be transferred, so each one may need a run of its own.
        pinned = sum(sum(view.used.values()) + view.lent for view in observed.views.values())
        reserves = sum(view.boot_reserves for view in observed.views.values())
        for machine, view in observed.views.items():
            for ring, runs in view.rings.items():
                ranges = range_counts[ring]
                orphaned = sum(not members.issuperset((run.owner, run.author)) for run in runs)
                runs_max = 2 * len(members) * (ranges + blocks[ring]) + pinned + 2 * (orphaned + reserves)
                if len(runs) > runs_max:
                    yield (
                        f"{machine} has {len(runs)} runs in ring {ring}, but {len(members)} members, "
                        f"{ranges} ranges, {pinned} allocations and {orphaned} runs of former identities "
                        f"need at most {runs_max}"
                    )
