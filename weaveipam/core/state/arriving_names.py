"""
Keeps the addresses of a sticky name from other keys while its grant is under way.

A daemon can hear from other members that it owns addresses, before it has their grant. Only the grant says
that they belong to a name. So such addresses cool for as long as their donor's grant of a name is awaited.
Other keys get them only if nothing else is free.
"""

from __future__ import annotations

from collections.abc import Iterable

from ring.address import Range, subtract, union
from ring.ring import Peer, Run
from weaveipam.core.protocol.effects import Step
from weaveipam.core.protocol.values import NAMES, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.rings import RingChange


class ArrivingNames:
    """The addresses that this daemon owns by gossip, and whose grant it has not seen."""

    def __init__(self, local: LocalState) -> None:
        self._local = local
        self._ungranted: dict[tuple[Peer, RingId], tuple[Range, ...]] = {}
        """By donor and ring. They include the addresses of names."""

    def restore(self, now: float) -> None:
        """Rebuild this state after a start. The store does not say from which donor a cooling address is."""
        local = self._local
        for ring, run in local.rings.owned():
            if run.start in NAMES and local.awaited([run]):
                self._add(run.author, ring, [run.range])
        for donor, network in self._donors():
            for pool_slice, pool_space in local.pools.spaces.items():
                if pool_slice.ring.network == network:
                    self._add(donor, pool_slice.ring, pool_space.space.cooling_ranges())
        self._cool(now)

    def heard(self, change: RingChange, now: float) -> list[Step]:
        """Note the addresses that this daemon has gained by gossip."""
        for gained in change.gained:
            for run in self._local.rings[change.ring].within(gained):
                self._add(run.author, change.ring, [run.range])
        return self.prolong(now) if change.gained else []

    def granted(self, donor: Peer, ring: RingId, runs: Iterable[Run]) -> None:
        """The grant of some runs has arrived."""
        before = self._ungranted.pop((donor, ring), ())
        if left := subtract(before, (run.range for run in runs)):
            self._ungranted[donor, ring] = left

    def prolong(self, now: float) -> list[Step]:
        """Begin the cooldown anew for addresses that may belong to a name. Call it before cooldowns end."""
        stored = self._local.record_cooldowns() if self._cool(now) else None
        return [] if stored is None else [stored]

    def _add(self, donor: Peer, ring: RingId, ranges: Iterable[Range]) -> None:
        self._ungranted[donor, ring] = union((*self._ungranted.get((donor, ring), ()), *ranges))

    def _cool(self, now: float) -> bool:
        """Restart the cooldown of addresses from donors that owe a name. Returns whether there are any."""
        donors = self._donors()
        for (donor, ring), ranges in self._ungranted.items():
            for addresses in ranges if (donor, ring.network) in donors else ():
                self._local.start_cooldown(ring, addresses, now)
        return bool(donors)

    def _donors(self) -> list[tuple[Peer, str]]:
        """The members whose grant of a name is awaited, each with the network of the name."""
        return [
            (donor, ring.network)
            for (donor, ring), ranges in self._ungranted.items()
            for addresses in ranges
            if addresses.start in NAMES and self._local.awaited(self._local.rings[ring].within(addresses))
        ]
