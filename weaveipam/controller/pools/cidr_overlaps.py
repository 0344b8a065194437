"""Finds the existing pools that overlap a ServiceCIDR. The daemons reject new ranges that do."""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import suppress

from weaveipam.controller.manager import Controller, Unserved
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.kube.service_cidrs import ServiceCidr, describe_overlap, read_service_cidrs

INTERVAL_S = 15.0
"""Seconds between two looks at the cached ServiceCIDRs."""


class CidrOverlaps:
    """Keeps `messages` up to date, and calls `changed` with the names of the pools whose entry changed."""

    def __init__(self, controller: Controller, changed: Callable[[Collection[str]], None]) -> None:
        self.messages: dict[str, str] = {}
        """The warning for each overlapping pool, by name."""
        self._manager = controller.manager
        self._changed = changed
        self._cidrs: list[ServiceCidr] = []
        controller.every(INTERVAL_S, self._read, at_start=True)
        controller.unserved.append(lambda: [Unserved(POOLS.name, *entry) for entry in self.messages.items()])

    async def _read(self) -> None:
        if (cidrs := await read_service_cidrs(self._manager.cached)) != self._cidrs:
            self._cidrs = cidrs
            self.note_pools(list(self._manager.pools.tables))

    def note_pools(self, names: Collection[str]) -> None:
        """Compares these pools again, which may have been deleted."""
        for name in names:
            before = self.messages.pop(name, None)
            with suppress(ValueError):  # the pool has a setting of a later release
                pool = self._manager.pools.get(name) if self._cidrs else None
                if overlap := pool and describe_overlap(pool, self._cidrs):
                    self.messages[name] = (
                        f"{overlap}. Addresses can be duplicated, and kube-proxy's nftables mode drops their "
                        "traffic. Delete that ServiceCIDR, or move the pool to another range"
                    )
            if self.messages.get(name) != before:
                self._changed([name])
