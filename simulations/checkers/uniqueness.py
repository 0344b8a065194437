"""
Checks that no two keys hold the same address at the same time, according to the responses to clients.

The loss of a disk is no excuse, because the pods on that machine keep running with their addresses.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.checkers.acknowledged import Acknowledged, Holder
from simulations.checkers.base import Address, format_address
from simulations.checkers.spans import Spans
from simulations.simulator.facts import Fact, KeyRequested, Moved, PowerLost, RecordsLost


class Uniqueness:
    """Checks each acknowledged allocation for duplicate IPs."""

    name = "uniqueness"

    def __init__(self) -> None:
        self._acknowledged = Acknowledged()
        self._indexed: dict[Holder, tuple[Address, ...]] = {}
        """The addresses under which each key is currently entered in `_holders`."""
        self._holders: Spans[Holder] = Spans()

    def on_fact(self, fact: Fact) -> Iterator[str]:
        if isinstance(fact, RecordsLost):
            return
        tracked = self._acknowledged.on_fact(fact)
        for holder in self._acknowledged.ended:
            yield from self._update(holder)
        if isinstance(fact, KeyRequested):
            yield from self._update((fact.machine, fact.key))
        elif isinstance(fact, PowerLost):
            for holder in [holder for holder in self._indexed if holder[0] == fact.machine]:
                yield from self._update(holder)
        elif isinstance(fact, Moved):
            yield from self._update((fact.machine, fact.key))
            yield from self._update((fact.to, fact.key))
        elif tracked is not None:
            yield from self._update(tracked.holder)

    def _update(self, holder: Holder) -> Iterator[str]:
        """Records the addresses that a key holds now, and reports every other key that also holds one."""
        before, now = self._indexed.get(holder, ()), self._acknowledged.addresses(holder)
        if before == now:
            return
        for address in before:
            self._holders.remove(address, holder)
        for address in now:
            for other in self._holders.overlapping(address):
                yield (
                    f"{format_address(address)} was allocated to {_describe(holder)}, but "
                    f"{_describe(other)} has it"
                )
            self._holders.put(address, holder)
        if now:
            self._indexed[holder] = now
        else:
            del self._indexed[holder]


def _describe(holder: Holder) -> str:
    return f"{holder[1]} at {holder[0]}"
