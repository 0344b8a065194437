"""
Checks that no two running daemons show the same address as their own.

In a small cluster this is checked with every change, in a large one whenever all daemons are observed. After
an old snapshot was restored without contact to up-to-date members, it is checked only once the cluster has
settled: until they meet, two daemons may claim the same range. Daemons that an operator is removing do not
count: they may not know it yet.

A decision takes two kinds of addresses without waiting until their owner knows of it: unused addresses of
names, and those that the owner withholds for a change of a pool, which a later pool may get. The owner cannot
give them out, but still shows them. So these too are checked only once the cluster has settled.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from ring.address import Range, subtract, union
from ring.ring import Peer
from simulations.checkers.base import shown
from simulations.simulator.facts import Began, Changing, Condemned, Down, Fact, Forgot, Observed, Owns, View
from simulations.simulator.pools import domains_of
from weaveipam.core.protocol.values import NAMES, Pool, RingId

Ranges = Mapping[RingId, tuple[Range, ...]]


class Ownership:
    """Invariant 2."""

    name = "ownership"

    def __init__(self) -> None:
        self._shown: dict[str, Ranges] = {}
        self._lives: dict[str, Peer] = {}
        """The identities that have shown them."""
        self._condemned: set[Peer] = set()
        self._apart = False
        """Whether a daemon may claim ranges that it owned in the past."""
        self._pools: dict[str, list[Pool]] = {}
        """Every definition that each pool may have had."""
        self._vacated: dict[RingId, tuple[Range, ...]] = {}
        """Addresses that a change may have taken from a pool."""

    def hear(self, fact: Fact) -> Iterator[str]:
        """As `Checker.hear`."""
        match fact:
            case Began() | Changing():
                self._change(fact)
            case Forgot():
                self._apart = self._apart or fact.apart
            case Condemned():
                self._condemned.update(fact.lives)
                for machine in [name for name in self._shown if self._lives[name] in fact.lives]:
                    del self._shown[machine]
            case Owns() if fact.life not in self._condemned:
                self._shown[fact.machine], self._lives[fact.machine] = self._sure(fact.ranges), fact.life
                for other, ranges in self._shown.items() if not self._apart else ():
                    if other != fact.machine:
                        yield from _common(fact.machine, self._shown[fact.machine], other, ranges)
            case Down():
                self._shown.pop(fact.machine, None)
            case Observed() if fact.settled or not self._apart:
                yield from self._look(fact)
            case _:
                pass

    def _look(self, observed: Observed) -> Iterator[str]:
        counting = {name: view for name, view in observed.views.items() if view.life not in self._condemned}
        owned = {name: _owned(view) for name, view in counting.items() if view.serving}
        return _sweep(owned if observed.settled else {name: self._sure(owned[name]) for name in owned})

    def _change(self, change: Began | Changing) -> None:
        if isinstance(change, Began):
            self._pools = {pool.name: [pool] for pool in change.pools}
            return
        before, wanted = self._pools.setdefault(change.name, []), [change.wanted] if change.wanted else []
        kept = domains_of(wanted)
        for ring, ranges in domains_of(before).items():
            self._vacated[ring] = union((*self._vacated.get(ring, ()), *subtract(ranges, kept.get(ring, ()))))
        before += wanted

    def _sure(self, owned: Ranges) -> Ranges:
        """The addresses that their owner cannot lose without knowing it."""
        return {ring: subtract(owned[ring], (*self._vacated.get(ring, ()), NAMES)) for ring in owned}


def _owned(view: View) -> Ranges:
    return {
        ring: tuple(Range(run.start, run.stop) for run in runs if run.owner == view.life)
        for ring, runs in view.rings.items()
    }


def _common(one: str, mine: Ranges, other: str, theirs: Ranges) -> Iterator[str]:
    for ring, ranges in mine.items():
        both = sorted([*((span, one) for span in ranges), *((span, other) for span in theirs.get(ring, ()))])
        yield from _overlaps(ring, both)


def _sweep(shown_by: Mapping[str, Ranges]) -> Iterator[str]:
    rings = sorted({ring for ranges in shown_by.values() for ring in ranges})
    for ring in rings:
        everybody = sorted((span, name) for name, ranges in shown_by.items() for span in ranges.get(ring, ()))
        yield from _overlaps(ring, everybody)


def _overlaps(ring: RingId, spans: list[tuple[Range, str]]) -> Iterator[str]:
    """Overlaps among sorted spans; the spans of one daemon never overlap."""
    reach, owner = -1, ""
    for span, name in spans:
        if span.start < reach:
            common = Range(span.start, min(reach, span.stop))
            yield f"both {owner} and {name} show that they own {shown((ring, common))}"
        if span.stop > reach:
            reach, owner = span.stop, name
