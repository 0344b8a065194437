"""Simulates a changed claim, so that the planner can reject it before releasing the old allocation."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import ip_network

from weaveipam.client.errors import RefusedError
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.refusals import Reason as Refusal
from weaveipam.integrations.nephio import names, placement
from weaveipam.integrations.nephio.plan import Address, InstancePlan, Ip, PlanPrefix, covers
from weaveipam.integrations.nephio.store import Listing, PlanStore
from weaveipam.integrations.nephio.values import Block, InstanceName


class Preview(PlanStore):
    """
    A read-only `PlanStore` for a dry run of `addresses.create` or `prefixes.create`.

    It behaves as if the owner's current prefix or address (`removed`) had been released, and rejects what the
    daemons would reject. It treats an unreachable daemon's addresses as free, so that such a daemon never
    blocks a change.
    """

    def __init__(
        self, daemon: InternalClient, plan: InstancePlan, removed: PlanPrefix | Address | None
    ) -> None:
        super().__init__(daemon)
        self.remaining = plan.without(removed) if isinstance(removed, PlanPrefix) else plan
        """The plan as it would be after the release."""
        self._removed = removed

    async def addresses(
        self, instance: InstanceName, block: Block, *, pool: str | None = None, label: str | None = None
    ) -> Listing:
        """Lists the allocations in a block, omitting those that would have been released."""
        listing = await super().addresses(instance, block, pool=pool, label=label)
        return listing._replace(
            allocations=[address for address in listing.allocations if not self._is_released(address)]
        )

    async def allocate(
        self,
        instance: InstanceName,
        key: str,
        labels: Mapping[str, str],
        parents: Sequence[PlanPrefix],
        address: Ip | None = None,
    ) -> Address:
        """Checks that the address is free or that a parent has room, and returns a placeholder result."""
        if address is not None:
            occupant = await self.allocation_at(instance, address, must_be_complete=False)
            if occupant is not None and occupant.key != key:
                raise RefusedError(Refusal.IN_USE, f"The {occupant} is in use.")
        elif parents and not await self._has_room(parents):
            raise RefusedError(Refusal.EXHAUSTED, f"The {parents[0]} is full.")
        return Address(key, "", names.RECORDS, labels)

    async def put(self, instance: InstanceName, prefix: PlanPrefix, *, exists: bool = False) -> None:
        """Does nothing."""

    async def release(self, instance: InstanceName, addresses: Sequence[Address]) -> None:
        """Does nothing."""

    def _is_released(self, address: Address) -> bool:
        return self._removed is not None and covers(self._removed.block, address.block)

    async def _has_room(self, parents: Sequence[PlanPrefix]) -> bool:
        for parent in parents:
            block = parent.block
            special = (block[0], block[-1], parent.own_address or block[0])
            used = [ip_network(address) for address in special if parent.reserves(address)]
            used += [inner.block for inner in self.remaining.inside(block)]
            listing = await self.addresses(self.remaining.instance, block, pool=parent.pool)
            used += [current.block for current in listing.allocations]
            if placement.best_fit(block, used, block.max_prefixlen):
                return True
        return False
