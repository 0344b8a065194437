"""
Checks that a pool with sequential allocation gives out its lowest free address, whichever daemon is asked.

This is judged in a settled cluster, and for requests without concurrent ones: otherwise owners may be out of
reach, and addresses in transfer are skipped.  The check needs no list of free addresses: an address that is
allocated later was free before, as long as none is released, and released ones cool first.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.checkers.base import Address, Questions, shown
from simulations.simulator.facts import Asked, Changing, Fact, Given, Observed, Taken
from weaveipam.core.protocol.values import Order, RingId


class Sequential:
    """The promise of the `order` setting."""

    name = "sequential"

    def __init__(self) -> None:
        self._questions = Questions()
        self._pools: frozenset[str] = frozenset()
        """Pools with sequential allocation, once the cluster has settled and until that may change."""
        self._first: dict[str, int] = {}
        """The first request of each key: a repeated request returns the earlier allocation."""
        self._alone: int | None = None
        """The open request, if no other one was open at the same time."""
        self._given: dict[tuple[str, RingId], tuple[Address, Asked]] = {}
        """By pool and ring: the last address allocated without concurrent requests, and its request."""

    def hear(self, fact: Fact) -> Iterator[str]:
        """As `Checker.hear`."""
        asked = self._questions.hear(fact)
        match fact:
            case Observed(settled=True):
                pools = next((view.pools for view in fact.views.values() if view.pools is not None), ())
                # An address that moved lately may cool at its new owner, which skips it.
                cooling = frozenset[str]().union(*(view.cooling for view in fact.views.values()))
                # With `per_node`, the order holds only within the block of each node.
                ordered = (pool for pool in pools if pool.order is Order.SEQUENTIAL and not pool.per_node)
                self._pools = frozenset(pool.name for pool in ordered) - cooling
                self._given.clear()
            case Asked():
                self._first.setdefault(fact.key, fact.request)
                self._alone = fact.request if len(list(self._questions)) == 1 else None
            case Changing() | Taken(addresses=(_, *_)):
                self._pools = frozenset()
            case Given(addresses=(first, *_)) if asked and self._first[asked.key] == asked.request:
                yield from self._judge(_any_of(asked), asked, first)
            case _:
                pass

    def _judge(self, pool: str, asked: Asked, address: Address) -> Iterator[str]:
        if pool not in self._pools:
            return
        ring, what = address
        held, before = self._given.get((pool, ring), (None, asked))
        if held is not None and what.start < held[1].start:
            yield (
                f"{before.machine} gave {shown(held)} to {before.key}, and not {shown(address)}, "
                f"which was free in pool {pool}"
            )
        elif asked.request == self._alone:
            self._given[pool, ring] = (address, asked)


def _any_of(asked: Asked) -> str:
    """The pool from which a request wants any single address, without a name; empty for other requests."""
    if asked.wish is None or asked.wish.name or len(asked.wish.wants) != 1:
        return ""
    (want,) = asked.wish.wants
    if want.within or want.index is not None or want.prefix_length is not None or want.fallback:
        return ""
    return want.pools[0] if len(want.pools) == 1 else ""
