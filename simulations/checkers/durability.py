"""
Checks that a daemon does not forget an allocation that it has acknowledged to a client.

The checker detects a lost allocation when the client releases its key, because the daemon's response must
list every address that was allocated to the key. Two kinds of loss are permitted: any allocation may be lost
with a disk, and a pod's allocation may be lost in a power failure, which terminates the pod too. A *durable*
allocation, such as that of a virtual machine, must survive a power failure.

A daemon that leaves the cluster must transfer its durable allocations to another daemon, and must not leave
while a pod holds an address.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.checkers.acknowledged import Acknowledged, Holder
from simulations.checkers.base import format_address
from simulations.simulator.facts import Departed, Fact, KeyReleased, Moved, Observed, RecordsLost


class Durability:
    """Checks that no acknowledged allocation is lost when a daemon crashes, restarts or leaves."""

    name = "durability"

    def __init__(self) -> None:
        self._acknowledged = Acknowledged()
        self._awaiting_move: list[Holder] = []
        """The durable keys whose daemon has left, and which have not appeared at another daemon yet."""
        self._has_lost_disk = False
        """Whether any daemon has lost its disk."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        tracked = self._acknowledged.on_fact(fact)
        match fact:
            case Departed():
                yield from self._check_departure(fact)
            case Moved():
                self._awaiting_move = [
                    holder for holder in self._awaiting_move if holder != (fact.machine, fact.key)
                ]
            case RecordsLost():
                self._has_lost_disk = True
            case Observed(settled=True) if not self._has_lost_disk and not fact.gone:
                for machine, key in self._awaiting_move:
                    if self._acknowledged.guarantee((machine, key)) is not None:
                        yield f"{machine} has left, and no other daemon has the allocation of {key}"
            case _:
                pass
        if (
            not isinstance(fact, KeyReleased)
            or tracked is None
            or tracked.may_be_outdated
            or tracked.guarantee is None
        ):
            return
        for address in tracked.guarantee.addresses:
            if address not in fact.addresses:
                yield (
                    f"{tracked.request.machine} had allocated {format_address(address)} to "
                    f"{tracked.request.key}, but had no record of it when it was released"
                )

    def _check_departure(self, departed: Departed) -> Iterator[str]:
        """Reports pod addresses at a daemon that has left, and notes its durable keys, which must move."""
        for holder in self._acknowledged.holders(departed.machine):
            guarantee = self._acknowledged.guarantee(holder)
            if guarantee is not None and guarantee.durable:
                self._awaiting_move.append(holder)
            else:
                yield f"{departed.machine} has left while {holder[1]} held an address there"
