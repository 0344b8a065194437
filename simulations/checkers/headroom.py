"""
Checks that every daemon of a quiet cluster could fill its node during a network partition.

In each ordinary pool from which a daemon serves pods, it must own 256 addresses and have 128 free, or own
half of an even share, unless no member with more than an even share can spare any. A member can spare
addresses if half of its own are free. Pools with fewer than 64 addresses per member are exempt.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping

from ring.ring import Peer
from simulations.simulator.facts import Departed, Fact, KeyRequested, Observed, RunStarted, View
from simulations.simulator.pools import is_dual_stack, reported_pools
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Order, Pool, RingId
from weaveipam.core.state.home_ranges import only_host, selects_node
from weaveipam.core.state.pools import Pools, PoolSpace

FREE_MIN, OWNED_MIN = 128, 256
EVEN_SHARE_MIN = 64


class Headroom:
    """Checks the distribution of each pool, once all faults are over."""

    name = "headroom"

    def __init__(self) -> None:
        self._pools: tuple[Pool, ...] = ()
        """The initial pools."""
        self._departed: set[str] = set()
        """The machines that have left, and so gather nothing until a client needs them again."""
        self._with_ranges: set[str] = set()
        """The machines whose clients have specified ranges, which follow other rules."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        match fact:
            case RunStarted():
                self._pools = fact.pools
            case Departed():
                self._departed.add(fact.machine)
            case KeyRequested(body=body) if body is not None:
                if any(sum(part.size for part in want.within) > 1 for want in body.wants):
                    self._with_ranges.add(fact.machine)
            case Observed(settled=True):
                views = {name: view for name, view in fact.views.items() if view.serving}
                pools = Pools(reported_pools(views, self._pools), 0.0)
                for (name, ring, is_reserved), space in pools.spaces.items():
                    if views and not is_reserved and _is_ordinary(pools[name]):
                        yield from self._check_pool(pools[name], ring, space, views)
            case _:
                pass

    def _check_pool(
        self, pool: Pool, ring: RingId, space: PoolSpace, views: Mapping[str, View]
    ) -> Iterator[str]:
        rings = next(iter(views.values())).rings
        owned = Counter[Peer]()
        for run in rings.get(ring, ()):
            owned[run.owner] += sum(part.size for part in space.assignable_within(run.range))
        members = {run.owner for runs in rings.values() for run in runs}
        members.update(view.identity for view in views.values())
        selected = {
            name for name, view in views.items() if selects_node(pool.node_selector, dict(view.node_labels))
        }
        # A node that is not selected also needs a share if a pod there has specified the pool. So each side
        # of the comparison gets the count that demands less.
        least_share, most_share = space.size / len(members), space.size / max(1, len(selected))
        donors = [
            name
            for name, view in views.items()
            if name not in self._with_ranges and owned[view.identity] > most_share
            if 2 * view.free[pool.name] >= owned[view.identity]
        ]
        if least_share < EVEN_SHARE_MIN or not donors:
            return
        for name in sorted(selected - self._departed - self._with_ranges):
            view = views[name]
            free, own = view.free[pool.name], owned[view.identity]
            if _serves_pods(view, pool) and (free < FREE_MIN or own < OWNED_MIN) and own < least_share / 2:
                yield (
                    f"{name} has {free} free addresses in pool {pool.name}, and owns {own} where an even "
                    f"share is {least_share:.0f}, although {donors[0]} can spare some"
                )


def _is_ordinary(pool: Pool) -> bool:
    """Returns whether a pool must provide headroom, and whether its counters can show that."""
    has_own_rule = pool.per_node or pool.kind or pool.is_derived or only_host(pool.node_selector)
    is_limited = pool.disabled or pool.node_limit is not None
    is_for_pods = not (pool.holds_services or pool.holds_machines)
    return (
        is_for_pods and pool.order is Order.SPREAD and not (has_own_rule or is_limited or is_dual_stack(pool))
    )


def _serves_pods(view: View, pool: Pool) -> bool:
    if view.used[pool.name] and not view.names:  # an idle name also counts as used
        return True
    return pool.network == DEFAULT_NETWORK and not (
        pool.manual or not pool.pods or pool.namespace_selector or pool.pod_selector
    )
