"""
Checks that no address leaks: once the faults are over, every pool address has exactly one owner.

Each daemon reports its copy of the *ring*, the ownership map, as *runs* of contiguous addresses with one
owner.

The owner must also know that it owns the address. A removed daemon must own nothing, unless it has returned
and is serving, which can happen if all daemons that knew of its removal are gone. If a daemon still knows of
the removal, other checkers report the disagreement.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from ring.address import Range, format_range, subtract
from ring.invariants import violations
from ring.ring import Peer, Run
from simulations.simulator.facts import Departed, Fact, Observed, RecordsLost, Removed, RunStarted
from simulations.simulator.pools import domains_of, reported_pools
from weaveipam.core.protocol.values import Pool, RingId


class Coverage:
    """Checks that the rings cover the pools, and assign nothing to members that were removed or have left."""

    name = "coverage"

    def __init__(self) -> None:
        self._pools: tuple[Pool, ...] = ()
        """The initial pools."""
        self._removed: set[Peer] = set()
        self._departed: set[Peer] = set()
        self._has_lost_disk = False
        """Whether a daemon has lost its disk, and with it its unacknowledged grants."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        match fact:
            case RunStarted():
                self._pools = fact.pools
            case Removed():
                self._removed.update(fact.identities)
            case Departed():
                self._departed.add(fact.identity)
            case RecordsLost():
                self._has_lost_disk = True
            case Observed(settled=True):
                domains = domains_of(reported_pools(fact.views, self._pools))
                known_rings = {ring for view in fact.views.values() for ring in view.rings}
                for ring in sorted(known_rings.union(domains)):
                    yield from _check_ring(ring, domains.get(ring, ()), fact, self._removed)
                yield from self._check_departed_owners(fact)
            case _:
                pass

    def _check_departed_owners(self, observed: Observed) -> Iterator[str]:
        """
        Reports addresses that are still owned by a daemon that has left the cluster.

        The check is skipped if a grant may be unacknowledged. If the donor was unreachable when the receiver
        left, no other daemon knew of that grant. It is also skipped while a lost member has not been removed,
        because that member may have received the addresses.
        """
        unremoved = observed.gone - {peer.name for peer in self._removed}
        if any(view.outgoing for view in observed.views.values()) or unremoved or self._has_lost_disk:
            return
        for machine, view in observed.views.items():
            for ring, runs in view.rings.items():
                for run in runs:
                    if run.owner in self._departed:
                        text = format_range(ring.family, Range(run.start, run.stop))
                        yield f"{machine} believes that {text} belongs to {run.owner}, which has left"


def _check_ring(
    ring: RingId, domain: Sequence[Range], observed: Observed, removed: Collection[Peer]
) -> Iterator[str]:
    """Checks each serving daemon's copy of one ring against `domain`, the addresses of the ring's pools."""
    serving = {name: view for name, view in observed.views.items() if view.serving}
    own = {
        view.identity: _ranges_by_owner(view.rings.get(ring, ())).get(view.identity, [])
        for view in serving.values()  # daemons that are down or removed cannot be queried
    }
    checked: list[tuple[Run, ...]] = []
    for machine, view in serving.items():
        runs = view.rings.get(ring, ())
        if runs in checked:  # nearly all daemons report the same runs
            continue
        checked.append(runs)
        yield from (f"{machine}, ring {ring}: {violation}" for violation in violations(runs, domain))
        for owner, ranges in _ranges_by_owner(runs).items():
            if owner in removed and owner not in own:
                texts = ", ".join(format_range(ring.family, addresses) for addresses in ranges)
                yield f"{machine} believes that {texts} belongs to {owner}, which was removed"
            if owner not in own:
                continue
            for lost in subtract(ranges, own[owner]):
                text = format_range(ring.family, lost)
                yield (
                    f"{machine} believes that {text} belongs to {owner.name}, but that daemon does not know "
                    "it"
                )


def _ranges_by_owner(runs: Sequence[Run]) -> dict[Peer, list[Range]]:
    owned: dict[Peer, list[Range]] = {}
    for run in runs:
        owned.setdefault(run.owner, []).append(Range(run.start, run.stop))
    return owned
