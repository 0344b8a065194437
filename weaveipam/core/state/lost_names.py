"""
Remembers the sticky names and durable allocations that have lost their addresses.

This happens if another key has been allocated the addresses in the meantime, or if they are no longer in any
pool. `weaveipam check` reports the loss, and so does the response to the next client that requests the name.
If that client asks another daemon, the electors pass the loss on to that daemon.

A loss is identified by its *place*, the address under which the electors store the allocation.
"""

from __future__ import annotations

from typing import NamedTuple

from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.name_pools import describe_address_ranges
from weaveipam.core.protocol.notifications import Loss
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.replicas import record_place

LOSSES_MAX = 1024
"""The most losses to remember for the next client of their name."""


class _Loss(NamedTuple):
    """A lost allocation, and whether a client has been informed of the loss."""

    previous: Allocation
    is_reported: bool = False


class LostNames:
    """The most recent losses, which are kept only in memory."""

    def __init__(self) -> None:
        self._losses: dict[Place, _Loss] = {}
        self._new: list[Loss] = []

    def lose(self, previous: Allocation) -> Report:
        """Records and reports that an allocation's addresses are now used by another key, or in no pool."""
        self._add(_Loss(previous))
        addresses = _format_addresses(previous)
        if not previous.is_idle:
            self._new.append(Loss("allocation-lost", f"{previous.key} (had {addresses})"))
            return Report.warning("allocation-lost", key=previous.key, range=addresses)
        self._new.append(Loss("name-lost", f"{previous.name} (had {addresses})"))
        return Report.warning("name-lost", name=previous.name, range=addresses)

    def exchange(self, previous: Allocation) -> None:
        """
        Records that a name has given up its addresses because a client requested different ones.

        The next client is informed as for any loss, but `weaveipam check` reports no problem.
        """
        self._add(_Loss(previous))

    def _add(self, loss: _Loss) -> None:
        self.forget(record_place(loss.previous))
        self._losses[record_place(loss.previous)] = loss
        if len(self._losses) > LOSSES_MAX:
            del self._losses[next(iter(self._losses))]

    def forget(self, place: Place) -> None:
        """Forgets the loss of the name at `place`, if there was one."""
        self._losses.pop(place, None)

    def unreported(self, place: Place) -> Allocation | None:
        """Returns the allocation that a name has lost, or None if there is none or a client already knows."""
        loss = self._losses.get(place)
        return None if loss is None or loss.is_reported else loss.previous

    def take_lost_addresses(self, allocation: Allocation) -> tuple[Assigned, ...]:
        """
        Returns the addresses that an allocation's name had before, and no longer has.

        The loss then counts as reported, so only one client is informed.
        """
        place = allocation.name_place if allocation.name and self._losses else None
        if place is None or (previous := self.unreported(place)) is None:
            return ()
        lost = tuple(
            assigned for assigned in previous.client_addresses if assigned not in allocation.client_addresses
        )
        self._losses[place] = self._losses[place]._replace(is_reported=True)
        if not lost:
            self.forget(place)
        return lost

    def take_new(self) -> list[Loss]:
        """Returns the losses since the last call, which the daemon stores for `check`."""
        new, self._new = self._new, []
        return new


def _format_addresses(previous: Allocation) -> str:
    """Formats the addresses of an allocation, without the hidden name address."""
    return describe_address_ranges(previous.ranges[: len(previous.client_addresses)])
